//! Recognizes ids that a spreadsheet has damaged, so that different rows may have the same key.

use super::{Bad, quoted};

/// The significant digits that spreadsheets keep.
const PRECISION: usize = 15;
const ERROR_VALUES: [&[u8]; 6] = [b"#N/A", b"#VALUE!", b"#REF!", b"#NAME?", b"#NUM!", b"#DIV/0!"];
const ADVICE: &str = "export the ids as text, or pass --verbatim if it is the real key";

/// What the keys of one input show of rounding.
#[derive(Debug, Default)]
pub struct Rounding {
    /// Digits beyond the precision, over all numeric keys.
    zeros: usize,
    has_exact_number: bool,
}

impl Rounding {
    /// Rejects a value that is clearly damaged, and keeps the evidence for [`Rounding::warning`].
    pub fn check(&mut self, value: &[u8]) -> Result<(), Bad> {
        let id = without_region(value.trim_ascii());
        if is_scientific(id) {
            return Err(Bad::ambiguous(format!("{} looks like an id that a spreadsheet has rounded; {ADVICE}", quoted(value))));
        }
        if ERROR_VALUES.contains(&id) {
            return Err(Bad::ambiguous(format!("{} is a spreadsheet's error value; {ADVICE}", quoted(value))));
        }
        if !self.has_exact_number && id.iter().all(|byte| byte.is_ascii_digit() || b",. '".contains(byte)) {
            for digit in id.iter().filter(|byte| byte.is_ascii_digit()).skip(PRECISION) {
                self.zeros += 1;
                self.has_exact_number |= *digit != b'0';
            }
        }
        Ok(())
    }

    /// Real ids can end in zeros too, so this is only a warning.
    pub fn warning(&self) -> Option<String> {
        (self.zeros > 2 && !self.has_exact_number)
            .then(|| format!("warning: all long numeric keys have only zeros after digit {PRECISION}; a spreadsheet may have rounded them"))
    }
}

fn without_region(key: &[u8]) -> &[u8] {
    let name = key.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte)).count();
    key[name..].strip_prefix(b":").unwrap_or(key)
}

/// Matches `1.23457E+18`, `1,23457E+018`, `1.2e18` and `1E+18`, but not `1e18`, which can be hexadecimal.
fn is_scientific(value: &[u8]) -> bool {
    let [b'1'..=b'9', rest @ ..] = value.strip_prefix(b"-").unwrap_or(value) else { return false };
    let exponent = match rest {
        [b'e' | b'E', b'+', exponent @ ..] => exponent,
        [b'.' | b',', fraction @ ..] => match &fraction[fraction.iter().take_while(|byte| byte.is_ascii_digit()).count()..] {
            [b'e' | b'E', b'+', exponent @ ..] | [b'e' | b'E', exponent @ ..] => exponent,
            _ => return false,
        },
        _ => return false,
    };
    // No program abbreviates numbers below 100,000.
    exponent.len() <= 3 && String::from_utf8_lossy(exponent).parse().is_ok_and(|power: u16| power >= 5)
}
