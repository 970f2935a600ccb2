//! Numbers as C reads and prints them.

use crate::error::{Error, Result, shown};

/// Enough to read the same number again. Redis 7.0 prints scores and the arguments of scripts with them.
pub const EXACT_DIGITS: i32 = 17;

/// Only the canonical spelling counts: no plus sign, spaces or leading zeros.
pub fn integer(word: &[u8]) -> Result<i64> {
    const DIGITS_MAX: usize = 20;
    let is_canonical = matches!(word, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let number = (is_canonical && word.len() <= DIGITS_MAX).then(|| shown(word).parse().ok());
    number
        .flatten()
        .ok_or_else(|| Error::invalid("value is not an integer or out of range"))
}

/// Without spaces, and infinite only if it says so.
pub fn float(word: &[u8]) -> Result<f64> {
    // room for every digit of the largest and the smallest number
    const DIGITS_MAX: usize = 400;
    let has_overflowed = |number: &f64| number.is_infinite() && word.iter().any(u8::is_ascii_digit);
    Some(word)
        .filter(|word| word.len() <= DIGITS_MAX)
        .and_then(parse_number)
        .filter(|number| word.trim_ascii() == word && !number.is_nan() && !has_overflowed(number))
        .ok_or_else(|| Error::invalid("value is not a valid float"))
}

/// As Lua converts a string.
pub fn parse_number(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text.trim_ascii()).ok()?;
    match text.split_once(['x', 'X']) {
        Some((zero @ ("0" | "+0" | "-0"), hex)) if !hex.starts_with('+') => {
            let magnitude = u128::from_str_radix(hex, 16).ok()? as f64;
            Some(if zero == "-0" { -magnitude } else { magnitude })
        }
        _ => text.parse().ok(),
    }
}

/// What `INCRBY` and `INCRBYFLOAT` add, also to a field.
#[derive(Debug, Clone, Copy)]
pub enum Amount {
    Integer(i64),
    Float(f64),
}

impl Amount {
    /// The digits of the sum. `not_a_number` replaces the error for a text that is none.
    pub fn add_to(self, text: &[u8], not_a_number: impl Fn(Error) -> Error) -> Result<String> {
        match self {
            Self::Integer(amount) => {
                let sum = integer(text).map_err(not_a_number)?.checked_add(amount);
                sum.map(|sum| sum.to_string())
                    .ok_or_else(|| Error::invalid("increment or decrement would overflow"))
            }
            Self::Float(amount) => {
                let sum = float(text).map_err(not_a_number)? + amount;
                if !sum.is_finite() {
                    return Err(Error::invalid("increment would produce NaN or Infinity"));
                }
                // Redis computes with more digits than it prints, so that 0.1 + 0.2 is 0.3
                let rounded = format!("{sum:.14e}").parse::<f64>().ok();
                let is_near = |rounded: &f64| rounded.to_bits().abs_diff(sum.to_bits()) <= 1;
                let is_whole = sum.fract() == 0.0;
                Ok(rounded
                    .filter(|r| is_near(r) && !is_whole)
                    .unwrap_or(sum)
                    .to_string())
            }
        }
    }
}

/// As `%g` of C does with this precision.
pub fn format_number(number: f64, digits: i32) -> String {
    if number.fract() == 0.0 && number != 0.0 && number.abs() < 10_f64.powi(digits.min(18)) {
        return (number as i64).to_string();
    }
    let decimals = |exponent: i32| (digits - 1 - exponent).unsigned_abs() as usize;
    let scientific = scientific(number, decimals(0));
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific;
    };
    match exponent.parse().unwrap_or_default() {
        power if (-4..digits).contains(&power) => {
            without_trailing_zeros(&format!("{number:.*}", decimals(power))).to_owned()
        }
        _ => format!("{}e{exponent}", without_trailing_zeros(mantissa)),
    }
}

/// As `%e` of C.
pub fn scientific(number: f64, decimals: usize) -> String {
    let text = format!("{number:.decimals$e}");
    match text.split_once('e') {
        Some((mantissa, power)) => format!("{mantissa}e{:+03}", power.parse().unwrap_or(0)),
        None => text.to_ascii_lowercase(),
    }
}

fn without_trailing_zeros(decimal: &str) -> &str {
    if decimal.contains('.') {
        decimal.trim_end_matches('0').trim_end_matches('.')
    } else {
        decimal
    }
}
