//! The options that say where the keys are in a file.

use encoding_rs::Encoding;

use super::pointer::Pointer;

/// How to read the input of `dedup import` and `dedup filter`.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Input format")]
pub struct FormatArgs {
    /// Parse the input as JSON Lines and use the string or number at this JSON pointer as the key, for example `/id`. Numbers are
    /// compared as text
    #[arg(long, value_name = "POINTER", value_parser = Pointer::parse, conflicts_with = "key_column")]
    pub key: Option<Pointer>,
    /// Parse the input as CSV or TSV and use this column as the key: a name from the header, or a number from 1. Repeat the option to
    /// join several columns
    #[arg(long, value_name = "COLUMN")]
    pub key_column: Vec<String>,
    /// Text between the values of several key columns (default: `:`)
    #[arg(long, value_name = "TEXT", requires = "key_column", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub key_separator: Option<String>,
    /// Column delimiter: one character, or `tab` (default: detect comma, semicolon, tab or |)
    #[arg(long, value_name = "CHAR", requires = "key_column", value_parser = parse_delimiter)]
    pub delimiter: Option<u8>,
    /// The first row is a header. This is implied if a column is chosen by name
    #[arg(long, requires = "key_column")]
    pub header: bool,
    /// The first row is data
    #[arg(long, requires = "key_column", conflicts_with = "header")]
    pub no_header: bool,
    /// What a backslash means (default: fail where it makes a difference)
    #[arg(long, value_enum, conflicts_with = "key")]
    pub escape: Option<Escape>,
    /// Whether double quotes enclose fields (default: yes, but not in TSV with backslash escapes; fail where it is unclear)
    #[arg(long, value_enum, requires = "key_column")]
    pub quote: Option<Quote>,
    /// Text encoding, such as windows-1252 or utf-16le (default: UTF-8, or UTF-16 with a byte order mark)
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    pub encoding: Option<&'static Encoding>,
    /// Remove white space around keys and groups
    #[arg(long)]
    pub trim: bool,
    /// Use keys as written, even if they have white space around them, or look like rounded ids, screen decoration, escapes or the start of a second file
    #[arg(long)]
    pub verbatim: bool,
}

/// What a backslash means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Escape {
    /// It escapes the next character, as in MySQL's output and psql's COPY text format.
    Backslash,
    /// It is an ordinary character, as in standard CSV and spreadsheets.
    None,
}

/// What a double quote at the start of a field means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Quote {
    /// It opens a quoted field.
    Double,
    /// It is an ordinary character.
    None,
}

impl FormatArgs {
    /// Returns whether the key is only a part of each line.
    pub fn selects_field(&self) -> bool {
        self.key.is_some() || !self.key_column.is_empty()
    }
}

fn parse_delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | br"\t" => Ok(b'\t'),
        [byte] if !b"\"\\\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character, or tab".to_owned()),
    }
}

fn parse_encoding(label: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or_else(|| "expected an encoding such as utf-8, utf-16le, windows-1252, gbk or shift_jis".to_owned())
}
