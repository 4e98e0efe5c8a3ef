//! The shape of a load and the keys that it sends.

/// What is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    /// Keys never asked before: every answer must be `first`.
    New,
    /// One of a known set of done keys: every answer must be `duplicate`.
    Known,
    /// Keys never asked before, claimed and then completed.
    Pairs,
    /// New events of entities that are there.
    Events,
}

/// How the load looks.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// What is asked.
    pub keys: Keys,
    /// Keys of one request; 1: the single call.
    pub batch: usize,
    /// Connections.
    pub connections: usize,
}

/// An item that asks about a key.
pub fn key(body: &mut Vec<u8>, home: &str, salt: u64, c: u64, n: u64) {
    use std::io::Write;
    write!(body, "{{\"key\":\"{home}:order-{salt:x}-{c}-{n}\"}}").expect("a vector takes all that is written");
}
