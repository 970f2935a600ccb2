//! The flags that start this node again with the same settings.

use std::path::Path;

use ringd_base::duration::{self, in_words};

use super::{
    Config,
    layers::{Given, Layers, Origin},
    service::Service,
    settings::{SETTINGS, Setting},
    spelling::{boolean, size},
};

/// The config file, and settings from all other sources: a flag would win over later changes of the file. Paths are
/// absolute, so that the flags work in any directory. Seeds and `--adopt` are left out: the node knows its members by
/// now, and the operator names a seed that runs.
pub fn of(layers: &Layers, resolved: &Config) -> Vec<String> {
    let config = layers.file.as_ref().map(|file| &*file.path);
    let config = config.map(|file| format!("--config={}", absolute(file)));
    let left_out = ["seed_node", "seed_nodes", "adopt"];
    let settings = SETTINGS.iter();
    let settings = settings.filter(|s| !left_out.contains(&s.key));
    let flag = |s: &Setting| {
        let given = layers.all(&[s.key]).pop();
        let is_left_to_file = match (s.key, &given) {
            ("node_id", _) => false,
            ("data_dir", _) => resolved.location.is_in_file,
            (_, given) => given.as_ref().is_none_or(is_in_file),
        };
        if layers.file.is_some() && is_left_to_file {
            return None;
        }
        let given = given.map(|g| g.text.trim().to_owned());
        let text = match s.key {
            "data_dir" => absolute(&resolved.data_dir),
            "gossip.keyring_file" => absolute(resolved.encryption.keyring_file.as_deref()?),
            "tls_dir" => absolute(resolved.access.tls_dir.as_deref()?),
            "tokens_file" => absolute(resolved.access.tokens_file.as_deref()?),
            // the form that needs no quotes in a shell
            "discovery_service" => given?.parse::<Service>().ok()?.to_string(),
            "allowed_hosts" | "history.prefixes" => {
                let all = layers.all(&[s.key]).into_iter().map(|g| g.text);
                given.and(Some(all.collect::<Vec<_>>().join(",")))?
            }
            // given even at their default
            "node_id" | "port" => given.or(s.default.map(str::to_owned))?,
            _ => given
                .map(|text| plain(s, text))
                .filter(|text| Some(text.as_str()) != s.default)?,
        };
        Some(format!("--{}={text}", s.flag()))
    };
    config
        .into_iter()
        .chain(settings.filter_map(flag))
        .collect()
}

/// Whether the config file sets it, in a way that works in any directory.
fn is_in_file(given: &Given) -> bool {
    let Origin::File { key, .. } = &given.origin else {
        return false;
    };
    let is_path = ["gossip.keyring_file", "tls_dir", "tokens_file"].contains(&key.as_str());
    !is_path || given.text.trim().starts_with(['/', '~'])
}

/// A spelling of the checked value that needs no quotes in a shell and that every version accepts.
pub(super) fn plain(setting: &Setting, text: String) -> String {
    let plain = match setting.value_name {
        "TIME" => duration::parse(&text).map(in_words),
        "BYTES" => size(&text).map(|bytes| bytes.to_string()),
        "BOOL" => boolean(&text).map(|yes| yes.to_string()),
        "WAY" | "FORMAT" | "LEVEL" => Ok(text.to_ascii_lowercase()),
        _ => return text,
    };
    plain.unwrap_or(text)
}

pub(super) fn absolute(path: &Path) -> String {
    let whole = std::path::absolute(path);
    whole
        .unwrap_or_else(|_| path.to_owned())
        .display()
        .to_string()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::config::{environment::Environment, tests::config};

    #[test]
    fn start_flags_are_what_was_set_with_absolute_paths() {
        let c = config(&[
            ("node_id", "node-1"),
            ("zone", "b"),
            ("allowed_hosts", "ring.example.net"),
            ("bind", "127.0.0.1"),
            ("seed_node", "localhost:8082"),
            ("discovery_service", "consul://localhost:8500/my ring"),
            ("adopt", "true"),
            ("tls_dir", "/etc/ringd/tls"),
            ("enforce_access", "no"),
            ("gossip.keyring_file", "/etc/ringd/keyring"),
            ("gossip.verify_incoming", "false"),
        ]);
        let here = std::env::current_dir().expect("a directory");
        let data = format!("--data-dir={}", here.join("data/node-1").display());
        assert_eq!(
            c.expect("valid").start_flags,
            [
                "--node-id=node-1",
                "--port=8081",
                data.as_str(),
                "--zone=b",
                "--allowed-hosts=ring.example.net",
                "--discovery-service=consul://localhost:8500/my%20ring",
                "--tls-dir=/etc/ringd/tls",
                "--enforce-access=false",
                "--gossip-keyring-file=/etc/ringd/keyring",
                "--gossip-verify-incoming=false",
            ]
        );
    }

    #[test]
    fn a_config_file_stays_the_source_of_its_settings() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        let text = "port = 7\nzone = \"b\"\nenforce_access = false\ntls_dir = \"tls\"\ntokens_file = \"/etc/tokens\"\n";
        file.write_all(text.as_bytes()).expect("written");
        let path = file.path().display().to_string();
        let flags = [("node_id", "a"), ("log_level", "debug")];
        let flags = flags.map(|(key, text)| (key.to_owned(), vec![text.to_owned()]));
        let layers = Layers::load(flags.into(), &Environment::default(), Some(&path));
        let config = Config::resolve(&layers.expect("readable")).expect("valid");
        let here = std::env::current_dir().expect("a directory");
        let at = |flag: &str, path: &str| format!("--{flag}={}", here.join(path).display());
        let mut found = config.start_flags;
        found.sort();
        let mut wanted = [
            format!("--config={path}"),
            "--node-id=a".to_owned(),
            at("data-dir", "data/a"),
            "--log-level=debug".to_owned(),
            at("tls-dir", "tls"),
        ];
        wanted.sort();
        assert_eq!(found, wanted);
    }

    #[test]
    fn start_flags_need_no_quotes() {
        let c = config(&[
            ("node_id", "a"),
            ("limits.request_timeout", "1 m 30 s"),
            ("limits.body_timeout", "0.5 min"),
            ("storage.cache_bytes", "32 MiB"),
            ("storage.segment_bytes", "64 MiB"),
            ("adopt", "no"),
            ("gossip.verify_incoming", "off"),
            ("join", "Manual"),
            ("log_level", "INFO"),
        ]);
        let flags = c.expect("valid").start_flags;
        assert_eq!(
            flags[3..],
            [
                "--join=manual",
                "--limits-request-timeout=90s",
                "--storage-cache-bytes=33554432",
                "--gossip-verify-incoming=false"
            ],
            "without those at their default"
        );
    }
}
