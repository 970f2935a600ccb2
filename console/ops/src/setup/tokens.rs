//! Creates tokens. The tokens file gets the hash of a token, and keeps all else that is in it, byte for byte.

use std::{collections::BTreeMap, path::Path};

use anyhow::Context;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::civil::Date;
use ring::digest::{SHA256, digest};
use ringmaster_shared::{
    text,
    tokens_file::{self, Entry, PREFIX},
};
use serde::Serialize;

use super::{read, refuse, sha256};
use crate::staged::{self, Rights};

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

impl Grant {
    /// One of the tokens that a new cluster gets.
    pub(super) fn standard(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            operate: matches!(name, "admin" | "console"),
            read: Vec::from_iter((name == "backup").then(String::new)),
            ..Self::default()
        }
    }
}

/// A token as the file describes it.
#[derive(Serialize)]
struct Table {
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
    let text = text::decode(&old).with_context(|| shown.to_string())?;
    let tables = tokens_file::tables(text).with_context(|| shown.to_string())?;
    if tables.contains_key(name) {
        return refuse(format!(
            "{shown} already has the token {name}. To replace it, create another one under a new name, and \
             remove the table of {name} when no client uses it"
        ));
    }
    let token = generate();
    staged::replace(file, &with_entry(&old, &token, grant)?, RIGHTS)?;
    Ok(token)
}

pub(crate) fn generate() -> String {
    token(rand::random())
}

fn token(random: [u8; 32]) -> String {
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random))
}

/// The tokens of a file, or why a node would refuse it. Errors show no token.
pub(super) fn entries(file: &[u8]) -> anyhow::Result<Vec<Entry>> {
    Ok(tokens_file::parse(text::decode(file)?)?)
}

pub(super) fn accepts(entries: &[Entry], token: &str) -> bool {
    let hash = digest(&SHA256, token.as_bytes());
    entries.iter().any(|entry| entry.hash == hash.as_ref())
}

/// The file with one more table at its end.
pub(crate) fn with_entry(old: &[u8], token: &str, grant: &Grant) -> anyhow::Result<Vec<u8>> {
    let text = text::decode(old)?;
    let expires = grant.expires.map(|day| day.to_string().parse());
    let entry = Table {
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
        assert!(entries(b"[a").is_err());
    }
}
