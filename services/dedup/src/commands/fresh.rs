//! Secrets that nobody had before.

use std::fmt::Write;

use anyhow::Context;
use rand::TryRng;
use rand::rngs::SysRng;

/// 32 random bytes as 64 hexadecimal digits.
///
/// # Errors
/// The operating system gives none.
pub fn hex() -> anyhow::Result<String> {
    Ok(hex_of(&bytes()?))
}

/// 32 random bytes.
///
/// # Errors
/// The operating system gives none.
pub fn bytes() -> anyhow::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    SysRng.try_fill_bytes(&mut bytes).context("cannot get random bytes from the operating system")?;
    Ok(bytes)
}

/// Bytes as hexadecimal digits.
pub fn hex_of(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut hex, byte| {
        write!(hex, "{byte:02x}").expect("a string takes all that is written");
        hex
    })
}
