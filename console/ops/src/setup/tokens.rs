//! Creates and revokes tokens. The tokens file gets or loses the hash of a token, and keeps all else that is in it, byte for byte.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::Context;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::civil::Date;
use ring::digest::{SHA256, digest};
use ringmaster_shared::{
    text,
    tokens_file::{self, Entry, PREFIX},
    variables::nearest,
};
use serde::Serialize;

use super::{
    layout::{CLUSTER, LAST_MANIFEST, OF_CONSOLES, RINGD, RINGMASTER, TOKENS},
    read, refuse,
    revoked::Revoked,
    sha256,
};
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

/// One edit of a tokens file.
#[derive(Clone, Copy)]
pub enum Edit<'a> {
    Add {
        token: &'a str,
        grant: &'a Grant,
    },
    /// By its name.
    Remove(&'a str),
}

impl Edit<'_> {
    /// In the directory of `init` and on its machines, it also lists a removed token as revoked.
    pub fn apply(self, file: &Path) -> anyhow::Result<()> {
        let target = staged::target_of(file)?;
        let _lock = staged::lock(staged::parent(&target))?;
        let new = self.planned(file)?;
        if let (Self::Remove(name), Some(dir)) = (self, dir_of_revoked(file)) {
            let mut revoked = Revoked::read(&dir)?;
            revoked.add(name, &read(file)?.unwrap_or_default());
            revoked.write(&dir)?;
        }
        staged::replace(file, &new, RIGHTS)
    }

    /// The content of the file after this edit.
    pub fn planned(self, file: &Path) -> anyhow::Result<Vec<u8>> {
        let (old, shown) = (read(file)?.unwrap_or_default(), file.display());
        let text = text::decode(&old).with_context(|| shown.to_string())?;
        let tables = tokens_file::tables(text).with_context(|| shown.to_string())?;
        match self {
            Self::Add {
                grant: Grant { name, .. },
                ..
            } if tables.contains_key(name) => refuse(format!(
                "{shown} already has the token {name}. To replace it, create another one under a new name, and \
                 revoke {name} when no client uses it"
            )),
            Self::Add { token, grant } => with_entry(&old, token, grant),
            Self::Remove(name) if !tables.contains_key(name) => {
                let similar = nearest(name, tables.keys());
                let hint =
                    similar.map_or(String::new(), |other| format!("; did you mean {other}?"));
                refuse(format!("{shown} has no token {name}{hint}"))
            }
            Self::Remove(name) if tables.len() == 1 => refuse(format!(
                "{name} is the last token of {shown}, and a node ignores a file without one; create another first"
            )),
            Self::Remove(name) => {
                let new = without_entry(&old, name)?;
                ensure_consoles_keep_access(file, &old, &new)?;
                Ok(new)
            }
        }
    }
}

/// The directory that lists the revoked tokens of this tokens file, if `init` or `install` has written it.
pub fn dir_of_revoked(file: &Path) -> Option<PathBuf> {
    let paths = [std::path::absolute(file).ok(), file.canonicalize().ok()];
    paths.into_iter().flatten().find_map(|path| {
        let dir = staged::parent(&path);
        let of_console = dir.with_file_name(RINGMASTER);
        if !path.ends_with(TOKENS) {
            None
        } else if dir.join(CLUSTER).exists() {
            Some(dir.to_owned())
        } else {
            (dir.ends_with(RINGD) && of_console.join(LAST_MANIFEST).exists()).then_some(of_console)
        }
    })
}

/// Adds a new token to a tokens file, and returns the token.
pub fn create(file: &Path, grant: &Grant) -> anyhow::Result<String> {
    let token = generate();
    Edit::Add {
        token: &token,
        grant,
    }
    .apply(file)?;
    Ok(token)
}

/// Refuses to revoke a token that `init` gives to the consoles, if the file is in its directory.
fn ensure_consoles_keep_access(file: &Path, old: &[u8], new: &[u8]) -> anyhow::Result<()> {
    let dir = staged::parent(file);
    if !dir.join(CLUSTER).exists() {
        return Ok(());
    }
    // an invalid file may become valid by this edit
    let [old, new] = [old, new].map(|content| entries(content).unwrap_or_default());
    for path in OF_CONSOLES.map(|name| dir.join(name)) {
        let held = read(&path)?.unwrap_or_default();
        let held = text::decode(&held).unwrap_or_default().trim();
        if accepts(&old, held) && !accepts(&new, held) {
            return refuse(format!(
                "{} holds that token; replace it there first, as \"New secrets\" in docs/operations/deploy.md describes",
                path.display()
            ));
        }
    }
    Ok(())
}

pub fn generate() -> String {
    token(rand::random())
}

fn token(random: [u8; 32]) -> String {
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random))
}

/// The tokens of a file, or why a node would refuse it. Errors show no token.
pub(super) fn entries(file: &[u8]) -> anyhow::Result<Vec<Entry>> {
    Ok(tokens_file::parse(text::decode(file)?)?)
}

/// The hash of each token in a tokens file, by its name. Other mistakes in the file do not matter.
pub(super) fn hashes(file: &[u8]) -> BTreeMap<String, String> {
    let tables = text::decode(file).ok().map(tokens_file::tables);
    let tables = tables.into_iter().flatten().flatten();
    let hash = |table: &toml::Value| Some(table.get("sha256")?.as_str()?.to_ascii_lowercase());
    tables
        .filter_map(|(name, table)| Some((name, hash(&table)?)))
        .collect()
}

/// `held` is the content of a file with one token.
pub(super) fn hash_of_token(held: &[u8]) -> String {
    sha256(text::strip_bom(held).trim_ascii())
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
    Ok([old, text::with_line_ends_of(text, &added).as_bytes()].concat())
}

/// The file without the lines of one token, and the blank line before them. Lines with only a comment stay.
pub(super) fn without_entry(old: &[u8], name: &str) -> anyhow::Result<Vec<u8>> {
    let text = text::decode(old)?;
    // the message of the parser would quote the file
    let document = toml_edit::Document::parse(text).ok();
    let entry = document.as_ref().and_then(|all| all.get_key_value(name));
    let (key, table) = entry.with_context(|| format!("cannot find the lines of {name}"))?;
    let fields = table.as_table().into_iter().flatten();
    let spans = fields.map(|(_, value)| value.span());
    let inline = table.as_value().and_then(toml_edit::Value::span);
    let spans: Vec<_> = spans.chain([key.span(), inline]).flatten().collect();
    let (mut kept, mut start) = (Vec::<&str>::new(), 0);
    for line in text.split_inclusive('\n') {
        let end = start + line.len();
        if spans
            .iter()
            .any(|span| span.start < end && start < span.end)
        {
            kept.pop_if(|before| before.trim().is_empty());
        } else {
            kept.push(line);
        }
        start = end;
    }
    let byte_order_mark = &old[..old.len() - text.len()];
    Ok([byte_order_mark, kept.concat().as_bytes()].concat())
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
    fn a_removal_takes_only_the_lines_of_that_token_however_it_is_written() {
        for (old, new) in [
            ("[a]\nx = 1\n\n[shop]\nx = 2\n", "[a]\nx = 1\n"),
            (
                "# ours\n[shop]  # web\nread = [\n  'a',\n\n  'b',\n]\nx = 2\n\n# [shop]\n[shop-2]\nx = 1",
                "# ours\n\n# [shop]\n[shop-2]\nx = 1",
            ),
            (
                "\u{feff}['shop']\r\nx = 2\r\n[a]\r\nx = '[shop]'\r\n",
                "\u{feff}[a]\r\nx = '[shop]'\r\n",
            ),
            ("shop = { x = [\n2] }\na = { x = 1 }\n", "a = { x = 1 }\n"),
            ("shop.x = 2\na.x = 1\nshop.y = 3\n", "a.x = 1\n"),
        ] {
            let removed = without_entry(old.as_bytes(), "shop").expect(old);
            assert_eq!(String::from_utf8_lossy(&removed), new);
        }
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
