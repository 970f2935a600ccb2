//! The secrets at the top of the directory of `init`. One that exists is used, and never replaced.

use std::{fs, io::ErrorKind, path::Path};

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_shared::text;

use crate::{
    operations::keyring,
    setup::{
        Refused,
        certificates::{self, CA, CA_KEY},
        layout::{
            ADMIN_TOKEN, BACKUP_TOKEN, CONSOLE_TOKEN, KEYRING, OF_CONSOLES, PRIVATE,
            SHARED_SETTINGS, TOKENS,
        },
        read, refuse,
        revoked::Revoked,
        tokens::{self, Grant},
    },
    staged::{self, cannot},
};

const METRICS_TOKEN: &str = "metrics.token";
/// What a directory may hold before its first run: the secrets of a company or of a cluster that exists, and settings.
const BROUGHT: [&str; 9] = [
    CA,
    CA_KEY,
    KEYRING,
    TOKENS,
    ADMIN_TOKEN,
    CONSOLE_TOKEN,
    BACKUP_TOKEN,
    METRICS_TOKEN,
    SHARED_SETTINGS,
];

/// What the machines get copies of.
pub struct Secrets {
    pub ca: Vec<u8>,
    pub keyring: Vec<u8>,
    pub tokens: Vec<u8>,
    /// The names of the revoked tokens that were removed from `tokens`.
    pub revived: Vec<String>,
    pub console_token: Vec<u8>,
    pub backup_token: Vec<u8>,
}

impl Secrets {
    /// A missing one is not created again: the running nodes would refuse it. `tokens` stands in for that file.
    pub fn read(dir: &Path, tokens: Option<&[u8]>, revoked: &Revoked) -> anyhow::Result<Self> {
        let file = |name: &str| {
            let path = dir.join(name);
            match read(&path)? {
                Some(content) if !content.is_empty() => Ok(content),
                _ => refuse(format!(
                    "{} is missing or empty. Copy it back from any node, where it has the same name",
                    path.display()
                )),
            }
        };
        let mut secrets = Self {
            ca: file(CA)?,
            keyring: file(KEYRING)?,
            tokens: tokens.map_or_else(|| file(TOKENS), |new| Ok(new.to_vec()))?,
            revived: Vec::new(),
            console_token: file(CONSOLE_TOKEN)?,
            backup_token: file(BACKUP_TOKEN)?,
        };
        secrets.revived = revoked.remove_from(&mut secrets.tokens)?;
        let list = dir.join(TOKENS);
        let unusable = |name: &str, why: anyhow::Error| {
            Refused(format!(
                "no node could start with {}: {why:#}",
                dir.join(name).display()
            ))
        };
        let known = tokens::entries(&secrets.tokens).map_err(|why| unusable(TOKENS, why))?;
        keyring::check_file(&secrets.keyring).map_err(|why| unusable(KEYRING, why))?;
        for name in OF_CONSOLES {
            let path = dir.join(name);
            let Some(token) = read(&path)? else { continue };
            if revoked.has_token(&token) {
                return refuse(format!(
                    "{} holds a revoked token. Get the current copy of {}, or write a token of `ringmaster token \
                     create --file {}` into it",
                    path.display(),
                    dir.display(),
                    list.display()
                ));
            }
            let token = text::decode(&token).with_context(|| cannot("read", &path))?;
            if !tokens::accepts(&known, token.trim()) {
                return refuse(format!(
                    "the nodes would refuse {0}, because {1} does not have its hash. Write a token of `ringmaster \
                     token create --file {1}` into it",
                    path.display(),
                    list.display()
                ));
            }
        }
        Ok(secrets)
    }

    /// The names of the tokens that every machine has.
    pub fn tokens_of_machines(&self) -> Vec<String> {
        let held =
            [&self.console_token, &self.backup_token].map(|held| tokens::hash_of_token(held));
        let all = tokens::hashes(&self.tokens).into_iter();
        all.filter_map(|(name, hash)| held.contains(&hash).then_some(name))
            .collect()
    }
}

/// A directory with other files is probably not meant.
pub fn ensure_nothing_else(dir: &Path) -> anyhow::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(|| cannot("read", dir))?,
    };
    for entry in entries {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        if !name.starts_with('.') && name != "lost+found" && !BROUGHT.contains(&name.as_ref()) {
            return refuse(format!(
                "{} has no cluster, but other files, such as {name}; name a new directory with --dir",
                dir.display()
            ));
        }
    }
    Ok(())
}

pub fn create_missing(dir: &Path, now: Timestamp) -> anyhow::Result<()> {
    certificates::authority(dir, now)?;
    if read(&dir.join(KEYRING))?.is_none() {
        staged::replace(
            &dir.join(KEYRING),
            format!("{}\n", keyring::generate()).as_bytes(),
            PRIVATE,
        )?;
    }
    for file in [ADMIN_TOKEN, CONSOLE_TOKEN, BACKUP_TOKEN, METRICS_TOKEN] {
        create_token(dir, file, &Grant::standard(file.trim_end_matches(".token")))?;
    }
    Ok(())
}

/// The token is written before its hash, so that an interruption leaves no hash without a token.
fn create_token(dir: &Path, file: &str, grant: &Grant) -> anyhow::Result<()> {
    let (path, list) = (dir.join(file), dir.join(TOKENS));
    let known = read(&list)?.unwrap_or_default();
    let entries = tokens::entries(&known).with_context(|| cannot("read", &list))?;
    let has_name = entries.iter().any(|entry| entry.name == grant.name);
    let token = match read(&path)? {
        Some(token) => text::decode(&token)
            .with_context(|| cannot("read", &path))?
            .trim()
            .to_owned(),
        None if has_name => {
            return refuse(format!(
                "{} has a token {}; put that token into {}",
                list.display(),
                grant.name,
                path.display()
            ));
        }
        None => {
            let token = tokens::generate();
            staged::replace(&path, format!("{token}\n").as_bytes(), PRIVATE)?;
            token
        }
    };
    if !has_name && !tokens::accepts(&entries, &token) {
        staged::replace(
            &list,
            &tokens::with_entry(&known, &token, grant)?,
            tokens::RIGHTS,
        )?;
    }
    Ok(())
}
