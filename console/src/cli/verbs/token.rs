//! `ringmaster token`: creates the tokens of clients.
//!
//! A token is printed once and stored nowhere. The tokens file gets its hash, and keeps all else that is in it, byte
//! for byte.

use std::{
    fs::{self, Permissions},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::Context;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::{Timestamp, tz::TimeZone};
use ring::digest::{SHA256, digest};
use ringmaster_ops::{format::hex, staged::staged};
use ringmaster_shared::text;
use serde::Serialize;
use toml::value::Datetime;

use crate::{
    cli::{
        args::{TokenArgs, TokenVerb},
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::{self, print_lines, report},
};

/// It lets people and scanners recognise a token.
const PREFIX: &str = "ringmaster_";
/// It holds only hashes.
const MODE: u32 = 0o644;

/// A token as the file describes it.
#[derive(Debug, Serialize)]
struct Entry<'a> {
    sha256: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    operate: bool,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    read: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    write: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<Datetime>,
}

pub fn run(verb: &TokenVerb) -> Result<Exit> {
    let TokenVerb::Create(args) = verb;
    let today = Timestamp::now().to_zoned(TimeZone::UTC).date();
    if let Some(expires) = args.expires.filter(|day| *day < today) {
        let why = format!("--expires {expires} is in the past; today is {today} in UTC");
        return Err(CliError::usage(why));
    }
    let (file, name) = (args.file.display(), &args.name);
    let token = token(rand::random());
    let old = read(&args.file).with_context(|| format!("cannot read {file}"))?;
    let Some(new) = with_entry(&old, &token, args).with_context(|| file.to_string())? else {
        return Err(CliError::refused(format!(
            "{file} already has the token {name}. To replace it, create another one under a new name, and \
             remove the table of {name} when no client uses it"
        )));
    };
    replace(&args.file, &new).with_context(|| format!("cannot write {file}"))?;
    print_lines([token]);
    if output::cut_off().is_some() || output::is_closed() {
        return Err(CliError::failed(format!(
            "the token was not printed; remove the table of {name} from {file}, and create it again"
        )));
    }
    report!("added {name} to {file}; copy the file to all nodes. The token is not shown again");
    Ok(exit::OK)
}

fn token(random: [u8; 32]) -> String {
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random))
}

/// The file with one more table at its end; `None` if there is one of this name.
fn with_entry(old: &[u8], token: &str, args: &TokenArgs) -> anyhow::Result<Option<Vec<u8>>> {
    let text = text::decode(old)?;
    // the library quotes the file, which may hold a token or a key by mistake
    let known: toml::Table = text
        .parse()
        .map_err(|_| anyhow::anyhow!("it is no tokens file (TOML with a table for each client)"))?;
    if known.contains_key(&args.name) {
        return Ok(None);
    }
    let hash = digest(&SHA256, token.as_bytes());
    let expires = args.expires.map(|day| day.to_string().parse());
    let entry = Entry {
        sha256: hex(hash.as_ref()),
        operate: args.operate,
        read: &args.read,
        write: &args.write,
        expires: expires.transpose()?,
    };
    let mut added = toml::to_string(&std::collections::BTreeMap::from([(&args.name, entry)]))?;
    if !text.is_empty() {
        added.insert(0, '\n');
    }
    if !text.is_empty() && !text.ends_with('\n') {
        added.insert(0, '\n');
    }
    if text.contains("\r\n") {
        added = added.replace('\n', "\r\n");
    }
    Ok(Some([old, added.as_bytes()].concat()))
}

/// Empty if there is no file.
fn read(file: &Path) -> std::io::Result<Vec<u8>> {
    match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}

/// The file keeps its mode, and a link to it stays.
fn replace(file: &Path, content: &[u8]) -> anyhow::Result<()> {
    let mode: Option<Permissions> = fs::metadata(file).ok().map(|found| found.permissions());
    let file = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = dir.map_or_else(|| PathBuf::from("."), Path::to_owned);
    let staged = staged(&dir, content, MODE)?;
    if let Some(mode) = mode {
        staged.as_file().set_permissions(mode)?;
    }
    staged.persist(&file)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::args::{Cli, Verb};

    fn args(words: &[&str]) -> Result<TokenArgs, clap::Error> {
        let line = ["ringmaster", "token", "create", "--file", "t"];
        match Cli::try_parse_from(line.iter().chain(words))?.verb {
            Some(Verb::Token(TokenVerb::Create(args))) => Ok(args),
            other => panic!("{other:?}"),
        }
    }

    fn added(old: &str, words: &[&str]) -> Option<String> {
        let new = with_entry(old.as_bytes(), "ringmaster_x", &args(words).expect("valid"));
        let new = new.expect("a valid file")?;
        Some(String::from_utf8(new).expect("UTF-8"))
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
        let file = added("", &["alice", "--operate"]).expect("added");
        assert_eq!(
            file,
            format!("[alice]\nsha256 = \"{hash}\"\noperate = true\n")
        );
    }

    #[test]
    fn the_rest_of_the_file_stays_byte_for_byte() {
        let words = [
            "a.b",
            "--read",
            "",
            "--write=it's \"x\"",
            "--write=y",
            "--expires=2027-06-30",
        ];
        for old in [
            "",
            "# ours",
            "# ours\n[c]  # old\nsha256 = 'x'\n\n\n",
            "\u{feff}[c]\r\nsha256 = 'x'\r\n",
            "c = { sha256 = 'x' }",
        ] {
            let new = added(old, &words).expect("added");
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
            assert_eq!(added(&new, &words), None, "the name is taken");
        }
        let broken = with_entry(b"[a", "t", &args(&["b"]).expect("valid"));
        assert!(broken.is_err());
    }

    #[test]
    fn names_and_dates_are_checked() {
        let long = "a".repeat(65);
        for bad in [
            &["a b"][..],
            &[""],
            &["\u{e4}"],
            &[&long],
            &["a", "--expires=2027-02-30"],
            &["a", "--expires=tomorrow"],
            &["a", "--expires=2027-06-30T12:00"],
        ] {
            let error = args(bad).expect_err("refused");
            assert_eq!(error.exit_code(), 2, "{bad:?}");
        }
    }

    #[test]
    fn a_file_keeps_its_mode_and_a_link_to_it_stays() {
        use std::os::unix::fs::{PermissionsExt, symlink};
        let dir = tempfile::tempdir().expect("a directory");
        let (file, link) = (dir.path().join("a"), dir.path().join("b"));
        replace(&file, b"1").expect("created");
        fs::set_permissions(&file, Permissions::from_mode(0o640)).expect("set");
        symlink("a", &link).expect("linked");
        replace(&link, b"2").expect("replaced");
        assert!(fs::symlink_metadata(&link).expect("it exists").is_symlink());
        assert_eq!(fs::read(&file).expect("readable"), b"2");
        let mode = fs::metadata(&file).expect("it exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o640);
    }
}
