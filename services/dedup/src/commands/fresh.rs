//! Secrets that nobody had before.

use anyhow::Context;
use rand::TryRng;
use rand::rngs::SysRng;

/// 32 random bytes as 64 hexadecimal digits.
///
/// # Errors
/// The operating system gives none.
pub fn hex() -> anyhow::Result<String> {
    Ok(dedup_core::hex(&bytes()?))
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
