//! Keys as lines of text: what `list` prints, and what `get --batch` and `del --batch` read.
//!
//! Every key is read back as itself. A key is printed as it is, unless a reader could take it for another one.
//! Then it is printed as a JSON string. Other programs print every key as it is, so such a line has two readings,
//! and the keys that exist decide.

use std::collections::HashSet;

use anyhow::{Context, bail};
use futures_util::{StreamExt, TryStreamExt};
use ringmaster_client::{Client, Error as ClientError, admin::KeyAnswer};
use ringmaster_ops::format::keys::{EXPORTED, unquoted};
use ringmaster_shared::text::BOM;

/// What a line probably is, if no key has that name.
fn other_output(line: &str) -> Option<&'static str> {
    if line.starts_with(EXPORTED) {
        Some("it is a line of `ringmaster export`; `jq .key` extracts the keys")
    } else if matches!(line, "{" | "[") {
        Some("it begins a JSON document; give one key per line")
    } else if line.contains(['\0', '\r']) {
        Some("it has a NUL or a carriage return; separate the keys with newlines")
    } else {
        None
    }
}

/// Whether the line has a blank or a control character that `list` would have quoted.
fn is_unusual(line: &str) -> bool {
    line.starts_with(char::is_whitespace) || line.contains(char::is_control)
}

#[derive(Debug)]
pub struct KeyLines<'a> {
    text: &'a str,
    /// With their numbers.
    lines: Vec<(&'a str, u64)>,
}

impl<'a> KeyLines<'a> {
    /// Skips empty lines, and the trailing blanks and byte-order marks that editors add.
    pub fn parse(text: &'a str) -> Self {
        let lines = text.lines();
        let lines = lines.map(|line| line.trim_start_matches(BOM).trim_end());
        let lines = lines.zip(1..).filter(|(line, _)| !line.is_empty());
        Self {
            text,
            lines: lines.collect(),
        }
    }

    /// The key of each line. It reads only the keys of lines that leave a doubt.
    pub async fn keys(&self, client: &Client) -> anyhow::Result<Vec<String>> {
        let mut readings = Vec::new();
        for (line, _) in &self.lines {
            let key = unquoted(line);
            if key.is_some() || other_output(line).is_some() || is_unusual(line) {
                readings.push((*line).to_owned());
                readings.extend(key);
            }
        }
        let mut existing = HashSet::new();
        for (key, answer) in readings.iter().zip(client.read_batch(&readings).await) {
            match answer {
                KeyAnswer::Answered(Ok(_)) => drop(existing.insert(key.as_str())),
                // it is absent, invalid, or outside the token's prefixes
                KeyAnswer::Answered(Err(error)) if !error.is_temporary() => {}
                KeyAnswer::Answered(Err(error))
                | KeyAnswer::RequestFailed(error)
                | KeyAnswer::NotSent(error) => {
                    return Err(error).with_context(|| format!("cannot read {key:?}"));
                }
            }
        }
        self.choose(|key| existing.contains(key))
    }

    fn choose(&self, exists: impl Fn(&str) -> bool) -> anyhow::Result<Vec<String>> {
        let key_of = |&(line, number): &(&str, u64)| match (unquoted(line), exists(line)) {
            (Some(key), true) if exists(&key) => bail!(
                "line {number}: the key {line} exists both with and without its quotes; give it as an argument"
            ),
            (_, true) => Ok(line.to_owned()),
            (Some(key), false) => Ok(key),
            (None, false) => {
                if let Some(why) = other_output(line) {
                    bail!("line {number} names no key: {why}");
                }
                if is_unusual(line) {
                    bail!(
                        "line {number} has a leading blank or a control character, and the key {line:?} does not exist; \
                         correct the line, or write it as a JSON string"
                    );
                }
                Ok(line.to_owned())
            }
        };
        self.lines.iter().map(key_of).collect()
    }

    /// The last line, if it has neither a newline nor a closing quote.
    fn open_line(&self) -> Option<&'a str> {
        let (last, _) = self.lines.last()?;
        let after = &self.text[self.text.trim_end().len()..];
        (!after.contains('\n') && unquoted(last).is_none()).then_some(last)
    }

    /// The key in which the input may have been cut off: the last line is open, and names both a key and its beginning.
    pub async fn open_end(&self, client: &Client) -> Result<Option<String>, ClientError> {
        let Some(last) = self.open_line() else {
            return Ok(None);
        };
        let first: Vec<String> = client.list(last).take(2).try_collect().await?;
        let pair = <[String; 2]>::try_from(first).ok();
        Ok(pair.and_then(|[shortest, longer]| (shortest == last).then_some(longer)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use ringmaster_ops::format::key_line;

    /// Keys that are often prefixes of each other, with all that lines and shells treat specially.
    fn any_key() -> impl Strategy<Value = String> {
        prop_oneof![
            4 => "[ab\n\r\t \"'\\\\#*%/.\u{0}\u{1b}\u{85}\u{a0}\u{2028}\u{feff}é-]{1,4}",
            1 => "(?s).{1,12}",
            1 => "\\{\"key\":.{0,3}",
        ]
    }

    fn printed(keys: &[String]) -> String {
        keys.iter().map(|key| key_line(key) + "\n").collect()
    }

    fn read(text: &str, existing: &[&str]) -> anyhow::Result<Vec<String>> {
        KeyLines::parse(text).choose(|key| existing.contains(&key))
    }

    proptest! {
        #[test]
        fn every_key_is_read_back_as_itself(key in any_key()) {
            let text = printed(std::slice::from_ref(&key));
            let from_windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            for text in [text, from_windows] {
                prop_assert_eq!(read(&text, &[&key]).expect("its own line"), [key.as_str()]);
                prop_assert_eq!(KeyLines::parse(&text).open_line(), None);
            }
        }

        #[test]
        fn a_cut_line_is_open_or_names_its_key(key in any_key()) {
            let text = printed(std::slice::from_ref(&key));
            for (cut, _) in text.char_indices().skip(1) {
                let cut = &text[..cut];
                let is_open = KeyLines::parse(cut).open_line().is_some();
                // a key such as `"a" b` begins with a JSON string
                let is_quoted_part = key.starts_with(cut);
                prop_assert!(is_open || is_quoted_part || read(cut, &[&key]).expect("a key") == [key.as_str()]);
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
            r#""Dune" review"#,
        ] {
            assert_eq!(key_line(key), key);
        }
        assert_eq!(key_line("upload:b\nsettings"), r#""upload:b\nsettings""#);
    }

    #[test]
    fn the_keys_that_exist_decide_between_two_readings() {
        let (quoted, review) = (r#""abc""#, r#""Dune" review"#);
        for (text, existing, want) in [
            (review, &[][..], review),
            (" a\tb", &[" a\tb"], " a\tb"),
            (quoted, &[quoted], quoted),
            (quoted, &["abc"], "abc"),
            (quoted, &[], "abc"),
            (r#"{"key":1}"#, &[r#"{"key":1}"#], r#"{"key":1}"#),
        ] {
            assert_eq!(read(text, existing).expect(text), [want]);
        }
        let why = read(quoted, &["abc", quoted]).expect_err("both");
        assert!(why.to_string().contains("with and without"), "{why}");
    }

    #[test]
    fn other_output_is_refused_with_its_line() {
        for (text, cause) in [
            (
                "\n{\n  \"keys\": [\n",
                "line 2 names no key: it begins a JSON",
            ),
            ("a\rb\r", "carriage return"),
            ("a\0b\0", "NUL"),
            ("{\"key\":\"a\",\"value\":1}\n", "jq .key"),
        ] {
            let why = read(text, &[]).expect_err(text).to_string();
            assert!(why.contains(cause), "{text:?}: {why}");
        }
    }
}
