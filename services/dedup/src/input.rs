//! Input as commands take it: a file, whatever kind of file it is, or standard input.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::{Context, ensure};

/// The byte order mark, which some editors put in front of UTF-8. It is no part of the data.
pub const MARK: &[u8] = "\u{feff}".as_bytes();

/// Opens it, and names it for messages. `None` and `-` are standard input.
///
/// # Errors
/// It cannot be read, or is a folder, or standard input was closed by whoever started this.
pub fn open(path: Option<&Path>) -> anyhow::Result<(String, File)> {
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        ensure!(!dedup_stdio::stdin_was_closed(), "standard input is closed; pass a file, or pipe the input in");
        return Ok(("standard input".to_owned(), File::from(std::io::stdin().as_fd().try_clone_to_owned()?)));
    };
    let name = path.display().to_string();
    let cannot = || format!("cannot read {name}");
    let file = File::open(path).with_context(cannot)?;
    ensure!(!file.metadata().with_context(cannot)?.is_dir(), "{name} is a directory; pass a file");
    Ok((name, file))
}

/// All of it as text, and its name for messages.
///
/// # Errors
/// As [`open`], or it is no text.
pub fn text(path: &Path) -> anyhow::Result<(String, String)> {
    let (name, mut input) = open(Some(path))?;
    let mut text = String::new();
    input.read_to_string(&mut text).with_context(|| format!("cannot read {name}"))?;
    Ok((name, text))
}

/// Why an input that begins like this cannot be read as lines: it is compressed, and by what it is unpacked.
pub fn compressed(start: &[u8]) -> Option<String> {
    let known: [(&[u8], &str, &str); 4] = [
        (&[0x1f, 0x8b], "gzip", "zcat"),
        (&[0x28, 0xb5, 0x2f, 0xfd], "zstd", "zstdcat"),
        (&[0xfd, b'7', b'z', b'X', b'Z', 0], "xz", "xzcat"),
        (b"BZh91AY&SY", "bzip2", "bzcat"),
    ];
    let (_, name, tool) = known.into_iter().find(|(magic, ..)| start.starts_with(magic))?;
    Some(format!("the input is compressed ({name}); decompress it first: {tool} FILE | dedup … -"))
}

/// The beginning of an input without the byte order mark.
pub fn without_mark(start: &[u8]) -> &[u8] {
    start.strip_prefix(MARK).unwrap_or(start)
}
