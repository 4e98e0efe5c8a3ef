//! Recognizes ids that a spreadsheet has damaged, so that different rows may have the same key.

use super::{LineError, quoted};

/// The significant digits that spreadsheets keep.
const PRECISION: usize = 15;
const ADVICE: &str = "export the ids as text, or pass --verbatim if it is the real key";
/// The error values of Excel, LibreOffice and Google Sheets. Each language lists only those that no earlier one has.
const ERROR_VALUES: [&str; 16] = [
    "#N/A #VALUE! #REF! #NAME? #NUM! #DIV/0! #NULL! #ERROR! #SPILL! #CALC! #FIELD! #GETTING_DATA",
    "#BLOCKED! #BUSY! #CONNECT! #EXTERNAL! #PYTHON! #TIMEOUT! #UNKNOWN!",
    "#NV #WERT! #BEZUG! #ZAHL! #ÜBERLAUF! #KALK!",                              // German
    "#VALEUR! #NOM? #NOMBRE! #NUL! #EPARS! #PROPAGATION!",                      // French
    "#N/D #¡VALOR! #¡REF! #¿NOMBRE? #¡NUM! #¡DIV/0! #¡NULO! #¡DESBORDAMIENTO!", // Spanish
    "#VALOR! #NOME? #NÚM! #NULO! #DESPEJAR!",                                   // Portuguese
    "#VALORE! #RIF! #NULLO! #ESPANSIONE!",                                      // Italian
    "#N/B #WAARDE! #VERW! #NAAM? #GETAL! #DEEL/0! #LEEG! #OVERLOOP!",           // Dutch
    "#N/D! #ARG! #ADR! #NAZWA? #LICZBA! #DZIEL/0! #ZERO!",                      // Polish
    "#Н/Д #ЗНАЧ! #ССЫЛКА! #ИМЯ? #ЧИСЛО! #ДЕЛ/0! #ПУСТО!",                       // Russian
    "#SAKNAS! #VÄRDEFEL! #REFERENS! #NAMN? #OGILTIGT! #DIVISION/0! #SKÄRNING!", // Swedish
    "#I/T #VÆRDI! #VERDI! #REFERENCE! #NAVN?",                                  // Danish and Norwegian
    "#PUUTTUU! #ARVO! #VIITTAUS! #NIMI? #LUKU! #JAKO/0! #TYHJÄ!",               // Finnish
    "#NENÍ_K_DISPOZICI #HODNOTA! #ODKAZ! #NÁZEV? #ČÍSLO! #DĚLENÍ_NULOU!",       // Czech
    "#HIÁNYZIK #ÉRTÉK! #HIV! #NÉV? #SZÁM! #ZÉRÓOSZTÓ! #NULLA!",                 // Hungarian
    "#YOK #DEĞER! #BAŞV! #AD? #SAYI! #SAYI/0! #BÖL/0! #BOŞ!",                   // Turkish
];

/// The evidence of rounding in the keys of one input.
#[derive(Debug, Default)]
pub struct RoundingEvidence {
    /// Clearly damaged keys that `--verbatim` let through.
    pub damaged: u64,
    /// Numeric keys with only zeros beyond the precision, and the number of those zeros.
    round_numbers: u64,
    zeros: usize,
    /// Numeric keys with another digit beyond the precision.
    exact_numbers: u64,
}

impl RoundingEvidence {
    /// Rejects a value that looks damaged, and keeps the evidence for [`RoundingEvidence::warning`].
    pub fn check(&mut self, value: &[u8]) -> Result<(), LineError> {
        let id = without_region(value.trim_ascii());
        if is_scientific(id) {
            return Err(LineError::ambiguous(format!("{} looks like an id that a spreadsheet has rounded; {ADVICE}", quoted(value))));
        }
        if is_error_value(id) || is_error_value(value) {
            return Err(LineError::ambiguous(format!("{} looks like a spreadsheet's error value; {ADVICE}", quoted(value))));
        }
        if id.len() > PRECISION && id.iter().all(|byte| byte.is_ascii_digit() || b",. '".contains(byte)) {
            let excess = || id.iter().filter(|byte| byte.is_ascii_digit()).skip(PRECISION);
            if excess().any(|digit| *digit != b'0') {
                self.exact_numbers += 1;
            } else if excess().next().is_some() {
                self.round_numbers += 1;
                self.zeros += excess().count();
            }
        }
        Ok(())
    }

    /// Returns a warning if the keys seem rounded. Real ids can end in zeros too, so only the whole input is evidence.
    pub fn warning(&self) -> Option<String> {
        if self.damaged > 0 {
            return Some(format!("warning: a spreadsheet may have rounded or replaced {} of the keys", self.damaged));
        }
        (self.zeros > 2 && self.round_numbers > self.exact_numbers).then(|| {
            format!("warning: most long numeric keys have only zeros after digit {PRECISION}; a spreadsheet may have rounded them")
        })
    }
}

fn without_region(key: &[u8]) -> &[u8] {
    let name = key.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte)).count();
    key[name..].strip_prefix(b":").unwrap_or(key)
}

/// Matches `#N/A`, `#VALUE!` and their translations, and LibreOffice's `Err:502`.
fn is_error_value(value: &[u8]) -> bool {
    match value {
        [b'#', ..] => ERROR_VALUES.iter().flat_map(|values| values.split(' ')).any(|error| error.as_bytes() == value),
        [b'E', b'r', b'r', b':', b'5', b'0'..=b'4', b'0'..=b'9'] => true,
        _ => false,
    }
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
