//! Asks `ringd --check` whether a node could start with the planned files, before any of them is written.
//!
//! Only the daemon knows its settings. It gets a private copy of the files, a new data directory and a local address.

use std::{
    env,
    net::IpAddr,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::Context;

use super::{
    certificates::PRIVATE_DIR,
    layout::{KEYRING, OF_RINGD, PRIVATE, SETTINGS, TLS, TOKENS},
    refuse,
    settings::Settings,
};
use crate::staged::{self, cannot};

const ETC: &str = "/etc/ringd";
/// The exit code of `ringd` for what no restart can cure.
const MISUSE: i32 = 2;

pub struct Trial<'a> {
    pub ringd: &'a Path,
    /// A directory that may hold secrets.
    pub scratch: &'a Path,
    /// Where the files will be written.
    pub dir: &'a Path,
    /// `dir` is the machine's own, and so has the further files that the settings name there.
    pub is_on_machine: bool,
}

impl Trial<'_> {
    /// `planned` returns the content that a file will have. A `ringd` that cannot check refuses nothing.
    pub fn ensure_starts(
        &self,
        planned: impl Fn(&str) -> anyhow::Result<Vec<u8>>,
    ) -> anyhow::Result<()> {
        let copy = tempfile::tempdir_in(self.scratch);
        let copy = copy.with_context(|| cannot("write", self.scratch))?;
        let copy = copy.path();
        PRIVATE_DIR.create_dir(&copy.join(TLS))?;
        for name in OF_RINGD.into_iter().chain([SETTINGS]) {
            staged::replace(&copy.join(name), &planned(name)?, PRIVATE)?;
        }
        let mut check = Command::new(self.ringd);
        // the service has none of the operator's variables
        for (name, _) in
            env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"RINGD_"))
        {
            check.env_remove(name);
        }
        check.args(["--check", "--config"]).arg(copy.join(SETTINGS));
        self.redirect(&mut check, &Settings::parse(&planned(SETTINGS)?)?, copy);
        let Ok(ended) = check.stdin(Stdio::null()).output() else {
            return Ok(());
        };
        let why = String::from_utf8_lossy(&ended.stderr);
        if ended.status.code() != Some(MISUSE) {
            return Ok(());
        }
        let why = why.trim().trim_start_matches("ringd: ");
        let why = why.replace(&*copy.to_string_lossy(), &self.dir.to_string_lossy());
        let origin = if self.is_on_machine {
            ", merged from this machine's and the copied ones"
        } else {
            ", including the values of settings.toml"
        };
        refuse(format!(
            "the node could not start with its files{origin}. {} reports: {why}",
            self.ringd.display()
        ))
    }

    /// Overrides the settings that are valid only on the running machine. A malformed value stays, and is refused.
    fn redirect(&self, check: &mut Command, settings: &Settings, copy: &Path) {
        let text = |name: &str| {
            let key: Vec<String> = name.split('.').map(str::to_owned).collect();
            settings.values.get(&key)?.as_str()
        };
        let bind = text("bind").and_then(|text| text.parse::<IpAddr>().ok());
        if bind.is_some_and(|address| !address.is_unspecified()) {
            check.arg("--bind=127.0.0.1");
        }
        check.arg("--data-dir").arg(copy.join("data"));
        for (name, usual) in [
            ("tls_dir", TLS),
            ("tokens_file", TOKENS),
            ("gossip.keyring_file", KEYRING),
        ] {
            let Some(path) = text(name) else { continue };
            let path = match Path::new(path).strip_prefix(ETC) {
                Ok(other) if self.is_on_machine && other != Path::new(usual) => {
                    self.dir.join(other)
                }
                // a file elsewhere may exist only while the service runs
                _ => copy.join(usual),
            };
            let flag = format!("--{}", name.replace(['.', '_'], "-"));
            check.arg(flag).arg(path);
        }
    }
}
