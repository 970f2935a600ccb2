//! Creates tokens. The tokens file gets the hash of a token, and keeps all else that is in it, byte for byte.

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::civil::Date;
use ringmaster_shared::{id::NodeId, text};
use serde::{Deserialize, Serialize};

use super::{read, refuse, sha256};
use crate::staged::{self, Rights};

/// It lets people and scanners recognise a token.
const PREFIX: &str = "ringmaster_";
/// The file holds only hashes.
pub(super) const RIGHTS: Rights = Rights::AtMost(0o644);

/// The name of a token, and what it may do.
#[derive(Debug, Clone, Default)]
pub struct Grant {
    pub name: String,
    pub operate: bool,
    /// Prefixes of keys.
    pub read: Vec<String>,
    pub write: Vec<String>,
    /// The last day, UTC.
    pub expires: Option<Date>,
}

/// A token as the file describes it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Entry {
    sha256: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    operate: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    read: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    write: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<toml::Value>,
}

/// Adds a new token to a tokens file, and returns the token.
pub fn create(file: &Path, grant: &Grant) -> anyhow::Result<String> {
    let _lock = staged::lock(staged::parent(&staged::target_of(file)?))?;
    let old = read(file)?.unwrap_or_default();
    let (shown, name) = (file.display(), &grant.name);
    if parse::<toml::Table>(&old)
        .with_context(|| shown.to_string())?
        .contains_key(name)
    {
        return refuse(format!(
            "{shown} already has the token {name}. To replace it, create another one under a new name, and \
             remove the table of {name} when no client uses it"
        ));
    }
    let token = generate();
    staged::replace(file, &with_entry(&old, &token, grant)?, RIGHTS)?;
    Ok(token)
}

pub(super) fn generate() -> String {
    token(rand::random())
}

fn token(random: [u8; 32]) -> String {
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random))
}

fn parse<T: serde::de::DeserializeOwned>(file: &[u8]) -> anyhow::Result<T> {
    let text = text::decode(file)?;
    // the library quotes the file, which may hold a token or a key by mistake
    toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        anyhow::anyhow!(
            "line {line} does not belong in a tokens file: TOML with a table for each client, which has sha256, \
             operate, read, write and expires"
        )
    })
}

/// The tokens of a file by their names, or why a node would refuse the file. Errors show no token.
pub(super) fn entries(file: &[u8]) -> anyhow::Result<BTreeMap<String, Entry>> {
    let entries: BTreeMap<String, Entry> = parse(file)?;
    let mut names = BTreeMap::new();
    for (name, entry) in &entries {
        ensure!(
            NodeId::new(name).is_ok() && !name.starts_with(PREFIX),
            "the name of a client is 1 to 64 letters, digits, '-', '_' or '.', and not its token"
        );
        let hash = entry.sha256.to_ascii_lowercase();
        let is_hash = hash.len() == 64 && hash.bytes().all(|digit| digit.is_ascii_hexdigit());
        ensure!(is_hash, "[{name}]: sha256 needs 64 hexadecimal digits");
        let is_day = |day: &toml::Value| {
            day.as_datetime()
                .is_some_and(|day| day.date.is_some() && day.time.is_none())
        };
        ensure!(
            entry.expires.as_ref().is_none_or(is_day),
            "[{name}]: expires is a day without quotes, such as 2027-06-30"
        );
        if let Some(other) = names.insert(hash, name) {
            anyhow::bail!("{other} and {name} have the same token");
        }
    }
    Ok(entries)
}

pub(super) fn accepts(entries: &BTreeMap<String, Entry>, token: &str) -> bool {
    let hash = sha256(token.as_bytes());
    entries
        .values()
        .any(|entry| entry.sha256.eq_ignore_ascii_case(&hash))
}

/// The file with one more table at its end.
pub(super) fn with_entry(old: &[u8], token: &str, grant: &Grant) -> anyhow::Result<Vec<u8>> {
    let text = text::decode(old)?;
    let expires = grant.expires.map(|day| day.to_string().parse());
    let entry = Entry {
        sha256: sha256(token.as_bytes()),
        operate: grant.operate,
        read: grant.read.clone(),
        write: grant.write.clone(),
        expires: expires.transpose()?.map(toml::Value::Datetime),
    };
    let mut added = toml::to_string(&BTreeMap::from([(&grant.name, entry)]))?;
    if !text.is_empty() {
        added.insert(0, '\n');
    }
    if !text.is_empty() && !text.ends_with('\n') {
        added.insert(0, '\n');
    }
    if text.contains("\r\n") {
        added = added.replace('\n', "\r\n");
    }
    Ok([old, added.as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(old: &str, grant: &Grant) -> String {
        let new = with_entry(old.as_bytes(), "ringmaster_x", grant);
        String::from_utf8(new.expect("a valid file")).expect("UTF-8")
    }

    #[test]
    fn a_token_has_256_random_bits_and_only_its_hash_is_stored() {
        let token = token([0xff; 32]);
        assert_eq!(
            token,
            "ringmaster___________________________________________8"
        );
        // printf ringmaster_x | sha256sum
        let hash = "b93c80562411dbed9008b173f0330d87e34c48902c016b20e143f86c0151b4ff";
        let grant = Grant {
            name: "alice".to_owned(),
            operate: true,
            ..Grant::default()
        };
        let file = added("", &grant);
        assert_eq!(
            file,
            format!("[alice]\nsha256 = \"{hash}\"\noperate = true\n")
        );
    }

    #[test]
    fn the_rest_of_the_file_stays_byte_for_byte() {
        let grant = Grant {
            name: "a.b".to_owned(),
            operate: false,
            read: vec![String::new()],
            write: vec!["it's \"x\"".to_owned(), "y".to_owned()],
            expires: Some(jiff::civil::date(2027, 6, 30)),
        };
        for old in [
            "",
            "# ours",
            "# ours\n[c]  # old\nsha256 = 'x'\n\n\n",
            "\u{feff}[c]\r\nsha256 = 'x'\r\n",
            "c = { sha256 = 'x' }",
        ] {
            let new = added(old, &grant);
            assert!(new.starts_with(old), "{new}");
            assert_eq!(
                new.contains("\r\n"),
                new.matches('\n').count() == new.matches("\r\n").count()
            );
            let read: toml::Table = new.trim_start_matches('\u{feff}').parse().expect("valid");
            let entry = read["a.b"].as_table().expect("a table");
            assert_eq!(entry["read"].to_string(), "[\"\"]");
            assert_eq!(entry["write"][0].as_str(), Some("it's \"x\""));
            assert_eq!(entry["expires"].to_string(), "2027-06-30");
            assert!(!entry.contains_key("operate"));
            assert_eq!(read.contains_key("c"), old.contains('c'));
        }
        assert!(parse::<toml::Table>(b"[a").is_err());
    }
}
