//! The clusters that the operator has named in the console's config files.

use std::{
    collections::BTreeMap,
    env, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, ensure};
use ringmaster_client::admin::Access;
use serde::{Deserialize, Deserializer, de::Error};

use super::{
    background::ThemeChoice,
    endpoint::{endpoint, take_https},
};
use crate::source;

/// Largest accepted file, bytes.
const BYTES_MAX: u64 = 1 << 20;
/// For all users of the machine; `ringmaster install` writes it.
const SYSTEM_PATH: &str = "/etc/ringmaster/config.toml";

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    default: Option<String>,
    theme: Option<ThemeChoice>,
    #[serde(default)]
    clusters: BTreeMap<String, Written>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    pub clusters: Clusters,
    /// The cluster for a command that names neither a cluster nor endpoints.
    pub default: Option<String>,
    pub theme: Option<ThemeChoice>,
}

/// By name.
pub type Clusters = BTreeMap<String, NamedCluster>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamedCluster {
    pub endpoints: Vec<String>,
    /// Refuse everything that would change this cluster or its data.
    pub read_only: bool,
    /// The colour of its name in the header.
    pub color: NameColor,
    pub access: Access,
    /// The directory of its config file, if that also has its CA or its token.
    pub home: Option<PathBuf>,
}

/// A cluster as the file describes it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(deserialize_with = "endpoints")]
    endpoints: Vec<String>,
    #[serde(default)]
    read_only: bool,
    #[serde(default)]
    color: NameColor,
    ca_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
}

impl Written {
    fn read(mut self, file: &Path) -> NamedCluster {
        let https = take_https(&mut self.endpoints);
        let [ca_file, token_file] =
            [self.ca_file, self.token_file].map(|path| Some(resolve(&path?, file)));
        let dir = real_dir(file);
        let is_at_home = ca_file
            .iter()
            .chain(&token_file)
            .any(|path| path.parent() == Some(&dir));
        NamedCluster {
            endpoints: self.endpoints,
            read_only: self.read_only,
            color: self.color,
            access: Access {
                ca_file,
                https,
                token_file,
                ..Access::default()
            },
            home: is_at_home.then(|| {
                if dir.as_os_str().is_empty() {
                    ".".into()
                } else {
                    dir
                }
            }),
        }
    }
}

/// `~/` starts at the home directory, and a relative path at the directory of the config file.
/// If the config file is a link, and nothing has that path beside it, the path starts beside its target.
fn resolve(path: &Path, file: &Path) -> PathBuf {
    if let (Ok(below), Some(home)) = (path.strip_prefix("~"), env::var_os("HOME")) {
        return Path::new(&home).join(below);
    }
    let usual = file.parent().unwrap_or(Path::new("")).join(path);
    let linked = real_dir(file).join(path);
    if usual.symlink_metadata().is_err() && linked.exists() {
        linked
    } else {
        usual
    }
}

/// The directory of a file, or that of its target if it is a link.
fn real_dir(file: &Path) -> PathBuf {
    let target = file.canonicalize().ok().filter(|_| file.is_symlink());
    let dir = target.as_deref().unwrap_or(file).parent();
    dir.unwrap_or(Path::new("")).to_owned()
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NameColor {
    #[default]
    None,
    Red,
    Yellow,
    Green,
    Blue,
    Magenta,
    Cyan,
}

fn endpoints<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let written: Vec<String> = Vec::deserialize(from)?;
    if written.is_empty() {
        return Err(D::Error::custom("name at least one endpoint, host:port"));
    }
    let parsed = written.iter().map(|text| {
        let why = |why| D::Error::custom(format!("{text:?}: {why}"));
        endpoint(text).map_err(why)
    });
    parsed.collect()
}

/// The config file of the user.
fn user_path() -> Option<PathBuf> {
    let set = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
    let home = || set("HOME").map(|home| Path::new(&home).join(".config"));
    // the specification ignores a relative path
    let named = set("XDG_CONFIG_HOME").map(PathBuf::from);
    let base = named.filter(|path| path.is_absolute()).or_else(home)?;
    Some(base.join("ringmaster/config.toml"))
}

/// Reads `file`; without it, those of the machine and of the user that exist.
pub fn load(file: Option<&Path>) -> anyhow::Result<Config> {
    if let Some(file) = file.filter(|path| !path.as_os_str().is_empty()) {
        return read(&[file.to_owned()]);
    }
    let usual = [Some(SYSTEM_PATH.into()), user_path()]
        .into_iter()
        .flatten();
    read(&usual.filter(|path| is_set_up(path)).collect::<Vec<_>>())
}

/// Also true behind a dangling link, or in a directory that this user cannot enter: that file must not be skipped.
fn is_set_up(file: &Path) -> bool {
    let dir = file.parent().unwrap_or(file);
    let is_absent = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
    let lacks_file = dir.exists() && file.symlink_metadata().is_err_and(is_absent);
    dir.symlink_metadata().is_ok() && !lacks_file
}

/// A later file counts more.
fn read(paths: &[PathBuf]) -> anyhow::Result<Config> {
    let mut config = Config::default();
    for path in paths {
        let name = path
            .to_str()
            .context("the path of the config file is not UTF-8")?;
        let text = source::text(name, BYTES_MAX)?;
        config
            .add(&text, path)
            .with_context(|| format!("config file {name}"))?;
    }
    Ok(config)
}

impl Config {
    fn add(&mut self, text: &str, path: &Path) -> anyhow::Result<()> {
        let file: File = toml::from_str(text)?;
        for (name, cluster) in file.clusters {
            let is_word = !name.is_empty() && !name.contains(char::is_whitespace);
            ensure!(is_word, "the name of a cluster is one word, not {name:?}");
            self.clusters.insert(name, cluster.read(path));
        }
        self.theme = file.theme.or(self.theme);
        match file.default {
            Some(name) if name.is_empty() => self.default = None,
            Some(name) => {
                find(&self.clusters, &name).map_err(|why| anyhow!("default: {why}"))?;
                self.default = Some(name);
            }
            None => {}
        }
        Ok(())
    }
}

/// The cluster with this name, or an error that lists the known ones.
pub fn find<'a>(clusters: &'a Clusters, name: &str) -> Result<&'a NamedCluster, String> {
    clusters.get(name).ok_or_else(|| {
        if clusters.is_empty() {
            return format!("no cluster {name:?}: the config file names none");
        }
        let known: Vec<&str> = clusters.keys().map(String::as_str).collect();
        format!("no cluster {name:?}; known are {}", known.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, file: &Path) -> anyhow::Result<Clusters> {
        let mut config = Config::default();
        config.add(text, file).map(|()| config.clusters)
    }

    #[test]
    fn the_file_of_the_user_counts_more_than_that_of_the_machine() {
        let machine =
            "default = 'a'\n[clusters.a]\nendpoints = ['a:1']\n[clusters.b]\nendpoints = ['b:1']";
        for (user, default, endpoint) in [
            ("", Some("a"), "a:1"),
            ("default = 'b'", Some("b"), "a:1"),
            ("default = ''", None, "a:1"),
            ("[clusters.a]\nendpoints = ['a:2']", Some("a"), "a:2"),
        ] {
            let mut config = Config::default();
            for text in [machine, user] {
                config.add(text, Path::new("")).expect("valid");
            }
            assert_eq!(config.default.as_deref(), default, "{user}");
            assert_eq!(config.clusters["a"].endpoints, [endpoint], "{user}");
        }
    }

    #[test]
    fn a_dangling_link_is_not_taken_for_an_absent_file() {
        let dir = tempfile::tempdir().expect("a directory");
        std::os::unix::fs::symlink("unmounted", dir.path().join("link")).expect("linked");
        for (file, want) in [
            ("link", true),
            ("link/config.toml", true),
            ("config.toml", false),
            ("absent/config.toml", false),
        ] {
            assert_eq!(is_set_up(&dir.path().join(file)), want, "{file}");
        }
    }

    #[test]
    fn a_linked_file_finds_its_files_beside_the_link_or_else_beside_itself() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = temporary.path().canonicalize().expect("it exists");
        std::fs::create_dir(dir.join("ring")).expect("created");
        let text = "[clusters.a]\nendpoints = ['a:1']\nca_file = 'ca'\ntoken_file = 'token'";
        for name in ["ring/config.toml", "ring/ca", "ring/token", "token"] {
            std::fs::write(dir.join(name), text).expect("written");
        }
        std::os::unix::fs::symlink("ring/config.toml", dir.join("link")).expect("linked");
        let config = load(Some(&dir.join("link"))).expect("valid");
        let access = &config.clusters["a"].access;
        assert_eq!(access.ca_file, Some(dir.join("ring/ca")));
        assert_eq!(access.token_file, Some(dir.join("token")));
    }

    #[test]
    fn clusters_are_read_or_the_mistake_is_named() {
        let text = "[clusters.prod]\nendpoints = ['db-1:8081', 'http://db-2:8081/']\n\
                    read_only = true\ncolor = 'red'\n[clusters.test]\nendpoints = ['8081']\n\
                    [clusters.safe]\nendpoints = ['https://a:1', 'b:1']\nca_file = 'ca.crt'\n\
                    token_file = '/token'\n";
        for text in [text.to_owned(), text.replace('\n', "\r\n")] {
            let clusters = parse(&text, Path::new("/etc/it/config.toml")).expect("valid");
            let prod = find(&clusters, "prod").expect("named");
            assert_eq!(prod.endpoints, ["db-1:8081", "db-2:8081"]);
            assert!(prod.read_only && prod.color == NameColor::Red);
            assert_eq!(prod.access, Access::default());
            let safe = find(&clusters, "safe").expect("named");
            assert_eq!(safe.endpoints, ["a:1", "b:1"]);
            let access = Access {
                ca_file: Some("/etc/it/ca.crt".into()),
                https: true,
                token_file: Some("/token".into()),
                ..Access::default()
            };
            assert_eq!(safe.access, access);
            let local = find(&clusters, "test").expect("named");
            assert!(!local.read_only && local.endpoints == ["localhost:8081"]);
            let unknown = find(&clusters, "pord").expect_err("unknown");
            assert!(unknown.contains("prod, safe, test"), "{unknown}");
        }
        assert_eq!(
            parse("", Path::new("")).expect("no clusters"),
            Clusters::new()
        );
        for (text, why) in [
            ("[clusters.a]\n", "endpoints"),
            ("default = 'a'", "default: no cluster"),
            ("[clusters.a]\nendpoints = []", "at least one endpoint"),
            ("[clusters.a]\nendpoints = ['a']", "host:port"),
            (
                "[clusters.a]\nendpoints = ['a:1']\nreadonly = true",
                "read_only",
            ),
            (
                "[clusters.a]\nendpoints = ['a:1']\ncolor = 'pink'",
                "magenta",
            ),
            ("[clusters.'a b']\nendpoints = ['a:1']", "one word"),
            ("[cluster.a]\nendpoints = ['a:1']", "clusters"),
        ] {
            let error = format!("{:#}", parse(text, Path::new("")).expect_err(text));
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
