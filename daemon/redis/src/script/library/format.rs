//! `string.format`, with the conversions of C but `%q`, and without the flag `#`.

use super::{Arguments, Values};
use crate::{
    error::{Error, Result, shown},
    number::{format_number, scientific},
    script::{interpreter::Interpreter, value::Lua},
};

pub fn format(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    let template = given.string(0)?;
    let (mut rest, mut result, mut argument) = (&template[..], Vec::new(), 0);
    while let Some(&byte) = rest.split_off_first() {
        if byte != b'%' || rest.first() == Some(&b'%') {
            result.push(byte);
            rest = &rest[usize::from(byte == b'%')..];
            continue;
        }
        argument += 1;
        let conversion = Conversion::parse(&mut rest)?;
        let converted = conversion.apply(given, argument)?;
        lua.environment.count_bytes(converted.len())?;
        if b"eEfgG".contains(&conversion.letter) {
            // exact digits need long arithmetic
            let digits = conversion.precision.unwrap_or(0).max(converted.len());
            lua.environment.count_steps(4 * digits)?;
        }
        result.extend(converted);
    }
    Ok(vec![Lua::text(result)])
}

struct Conversion<'a> {
    flags: &'a [u8],
    width: usize,
    precision: Option<usize>,
    letter: u8,
}

fn take<'a>(rest: &mut &'a [u8], most: usize, choices: &[u8]) -> &'a [u8] {
    let length = rest
        .iter()
        .take(most)
        .take_while(|byte| choices.contains(byte))
        .count();
    rest.split_off(..length).unwrap_or_default()
}

impl<'a> Conversion<'a> {
    /// From after its `%`.
    fn parse(rest: &mut &'a [u8]) -> Result<Self> {
        let number = |rest: &mut &[u8]| shown(take(rest, 2, b"0123456789")).parse().unwrap_or(0);
        let (flags, width) = (take(rest, 5, b"-+ 0"), number(rest));
        let precision = (!take(rest, 1, b".").is_empty()).then(|| number(rest));
        match rest.split_off_first() {
            Some(&letter) if b"diuoxXceEfgGs".contains(&letter) => Ok(Self {
                flags,
                width,
                precision,
                letter,
            }),
            Some(&letter @ (b'q' | b'#')) => Err(Error::lacking(format!(
                "'%{}' in string.format",
                char::from(letter)
            ))),
            _ => Err(Error::invalid("script: invalid option to 'format'")),
        }
    }

    fn apply(&self, given: &Arguments, at: usize) -> Result<Vec<u8>> {
        let text = match self.letter {
            b's' => {
                let string = given.string(at)?;
                string[..string.len().min(self.precision.unwrap_or(usize::MAX))].to_vec()
            }
            b'c' => vec![given.integer(at)?.to_le_bytes()[0]],
            _ => self.number(given.number(at)?).into(),
        };
        let padding = vec![b' '; self.width.saturating_sub(text.len())];
        Ok(if self.flags.contains(&b'-') {
            [text, padding]
        } else {
            [padding, text]
        }
        .concat())
    }

    fn number(&self, number: f64) -> String {
        let (whole, decimals, least) = (
            number as i64,
            self.precision.unwrap_or(6),
            self.precision.unwrap_or(1),
        );
        let mut text = match self.letter.to_ascii_lowercase() {
            b'd' | b'i' => format!(
                "{}{:0least$}",
                if whole < 0 { "-" } else { "" },
                whole.unsigned_abs()
            ),
            b'u' => format!("{:0least$}", whole.cast_unsigned()),
            b'o' => format!("{whole:0least$o}"),
            b'x' => format!("{whole:0least$x}"),
            b'e' => scientific(number, decimals),
            b'f' => format!("{number:.decimals$}").to_ascii_lowercase(),
            _ => format_number(number, i32::from(decimals.max(1) as u8)),
        };
        if self.letter.is_ascii_uppercase() {
            text.make_ascii_uppercase();
        }
        let is_signed = !b"uoxX".contains(&self.letter);
        let plus = ["+", " "]
            .into_iter()
            .find(|sign| is_signed && self.flags.contains(&sign.as_bytes()[0]));
        let (sign, digits) = text
            .strip_prefix('-')
            .map_or((plus.unwrap_or(""), &text[..]), |digits| ("-", digits));
        let has_least_digits = b"diuoxX".contains(&self.letter) && self.precision.is_some();
        let has_zeros =
            self.flags.contains(&b'0') && !self.flags.contains(&b'-') && !has_least_digits;
        let width = if has_zeros && number.is_finite() {
            self.width.saturating_sub(sign.len())
        } else {
            0
        };
        format!("{sign}{digits:0>width$}")
    }
}
