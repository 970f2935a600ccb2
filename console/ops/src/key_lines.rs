//! Keys as lines of text: what `list` prints, and what `get --batch` and `del --batch` read.
//!
//! Every key is read back as itself. A key is printed as it is, unless a reader could take it for another one.
//! Then it is printed as a JSON string, which is why a line that begins with `"` is read as one.

use std::borrow::Cow;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, TryStreamExt};
use ringmaster_client::{Client, Error as ClientError};

use crate::format::{is_unsafe_for_terminal, printable};

const BYTE_ORDER_MARK: char = '\u{feff}';
const EXPORTED: &str = r#"{"key":"#;

/// The line of a key, without its end.
pub fn line(key: &str) -> Cow<'_, str> {
    let is_plain = key.trim() == key
        && !key.starts_with(['"', BYTE_ORDER_MARK])
        && !key.starts_with(EXPORTED)
        && !key.contains(is_unsafe_for_terminal);
    if is_plain {
        return key.into();
    }
    let escaped = key.replace('\\', r"\\").replace('"', r#"\""#);
    format!("\"{}\"", printable(&escaped)).into()
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct KeyLines {
    pub keys: Vec<String>,
    /// The last key has neither a line end nor a closing quote.
    is_open_ended: bool,
}

impl KeyLines {
    /// Skips empty lines, and the blanks and byte-order marks that editors add.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let mut parsed = Self::default();
        for (whole, number) in text.split_inclusive('\n').zip(1_u64..) {
            let line = whole.trim_start_matches(BYTE_ORDER_MARK).trim_end();
            if !line.is_empty() {
                let key = key_of(line).with_context(|| format!("line {number}"))?;
                parsed.keys.push(key);
                parsed.is_open_ended = !whole.ends_with('\n') && !line.starts_with('"');
            }
        }
        Ok(parsed)
    }

    /// The last key and a longer one, if the text may have been cut off in the longer one and so names the wrong key.
    ///
    /// Many scripts and editors omit the last line end, so that alone is no sign of a cut.
    pub async fn ambiguous_end(&self, client: &Client) -> Result<Option<[String; 2]>, ClientError> {
        let Some(last) = self.keys.last().filter(|_| self.is_open_ended) else {
            return Ok(None);
        };
        let first: Vec<String> = client.list(last).take(2).try_collect().await?;
        let pair = <[String; 2]>::try_from(first).ok();
        Ok(pair.filter(|[shortest, _]| shortest == last))
    }
}

fn key_of(line: &str) -> anyhow::Result<String> {
    if line.starts_with('"') {
        let key = serde_json::from_str(line).ok();
        return key.context("it begins with a quote, but is not one complete JSON string");
    }
    ensure!(
        !line.starts_with(EXPORTED),
        "it is a line of `ringmaster export`; `jq .key` extracts the keys"
    );
    ensure!(
        !line.starts_with(char::is_whitespace) && !line.contains(char::is_control),
        "it begins with a blank or has a control character; if that belongs to the key, write {}",
        self::line(line)
    );
    Ok(line.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Keys that are often prefixes of each other, with all that lines and shells treat specially.
    fn any_key() -> impl Strategy<Value = String> {
        prop_oneof![
            4 => "[ab\n\r\t \"'\\\\#*%/.\u{0}\u{1b}\u{85}\u{a0}\u{2028}\u{feff}é-]{1,4}",
            1 => "(?s).{1,12}",
            1 => "\\{\"key\":.{0,3}",
        ]
    }

    fn printed(keys: &[String]) -> String {
        keys.iter().map(|key| line(key) + "\n").collect()
    }

    proptest! {
        #[test]
        fn every_key_is_read_back_as_itself(keys in prop::collection::vec(any_key(), 0..8)) {
            let text = printed(&keys);
            let from_windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            for text in [text, from_windows] {
                let want = KeyLines { keys: keys.clone(), is_open_ended: false };
                prop_assert_eq!(KeyLines::parse(&text).expect("its own lines"), want);
            }
        }

        #[test]
        fn a_cut_line_is_refused_or_marked(keys in prop::collection::vec(any_key(), 1..4)) {
            let text = printed(&keys);
            for (cut, _) in text.char_indices() {
                let Ok(mut read) = KeyLines::parse(&text[..cut]) else { continue };
                if read.is_open_ended {
                    let last = read.keys.pop().expect("a key");
                    prop_assert!(keys[read.keys.len()].starts_with(&last));
                }
                prop_assert!(keys.starts_with(&read.keys));
            }
        }
    }

    #[test]
    fn ordinary_keys_are_not_quoted() {
        for key in [
            "user:1",
            "a b",
            "-x",
            "#1",
            r"C:\new",
            "it's \"so\"",
            "{a}:é",
        ] {
            assert_eq!(line(key), key);
        }
        assert_eq!(line("upload:b\nsettings"), r#""upload:b\nsettings""#);
    }

    #[test]
    fn other_output_is_refused_with_its_line() {
        for (text, cause) in [
            ("a\nfolder/\t12\n", "line 2: it begins with a blank or has"),
            ("{\n  \"keys\": [\n", "line 2: it begins with a blank"),
            ("a\rb\r", r#"write "a\rb""#),
            ("a\0b\0", "control character"),
            ("\"a\",\"b\"\n", "not one complete JSON string"),
            ("{\"key\":\"a\",\"value\":1}\n", "jq .key"),
        ] {
            let why = format!("{:#}", KeyLines::parse(text).expect_err(text));
            assert!(why.contains(cause), "{text:?}: {why}");
        }
    }
}
