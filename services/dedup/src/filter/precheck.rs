//! Reads the input file of `dedup filter` once before any key is recorded, so that a run with the wrong options changes nothing.

use std::fs::File;
use std::io::{Seek, SeekFrom};

use anyhow::bail;

use crate::reader::{ExtraColumns, FormatArgs, LineError, RECORD_BYTES_MAX, Reader, RecordKind, decode};

/// Fails if the file cannot be read to its end, or needs another option. Otherwise restores its position. `passes_bad_lines` stands for
/// `--on-bad-line pass`, which tolerates ambiguous keys.
pub fn check(mut file: &File, format: &FormatArgs, passes_bad_lines: bool) -> anyhow::Result<()> {
    let start = file.stream_position()?;
    let mut reader = Reader::new(decode(file.try_clone()?, format.encoding)?.stream, format, &ExtraColumns::default(), RECORD_BYTES_MAX);
    while let Some(content) = reader.advance()? {
        if let RecordKind::Bad(LineError::Ambiguous(cause)) = content
            && !passes_bad_lines
        {
            bail!("line {}: {cause}", reader.line);
        }
    }
    if format.selects_field() && !passes_bad_lines {
        reader.finish()?;
    }
    file.seek(SeekFrom::Start(start))?;
    Ok(())
}
