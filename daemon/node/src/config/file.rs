//! The TOML file: flat keys and sections, every key known.

use std::path::{Path, PathBuf};

use ringd_base::{failure::Failure, permissions};
use ringmaster_shared::{settings::TakesEffect, text, variables};
use toml::{Table, Value};

use super::{
    layers::{Given, Layer, Origin},
    settings::{self, SEEDS, SETTINGS},
};
use crate::file_version::FileVersion;

/// Largest accepted file, bytes.
const BYTES_MAX: u64 = 1 << 20;

/// The config file as the process has read it.
#[derive(Debug, Clone)]
pub struct ConfigFile {
    pub path: PathBuf,
    version: Option<FileVersion>,
    pub(super) layer: Layer,
}

impl ConfigFile {
    pub(super) fn read(path: PathBuf) -> Result<Self, Failure> {
        Ok(Self {
            version: FileVersion::of(&path),
            layer: load(&path.display().to_string())?,
            path,
        })
    }

    /// Whether a new process would read other settings, or fail to. Comments and order do not count.
    pub fn has_changed(&self) -> bool {
        !self.present_layer().is_ok_and(|now| now == self.layer)
    }

    /// As [`Self::has_changed`], without the settings that only a node without a cluster needs.
    pub fn has_changed_for_member(&self) -> bool {
        let Ok(now) = self.present_layer() else {
            return true;
        };
        let mut settings = SETTINGS.iter().filter(|setting| {
            setting.takes_effect != TakesEffect::Founding && !SEEDS.contains(&setting.key)
        });
        settings.any(|setting| now.get(setting.key) != self.layer.get(setting.key))
    }

    /// What the file says by now.
    pub(super) fn present_layer(&self) -> Result<Layer, Failure> {
        if FileVersion::of(&self.path) == self.version {
            return Ok(self.layer.clone());
        }
        load(&self.path.display().to_string())
    }
}

fn load(path: &str) -> Result<Layer, Failure> {
    let fail = |why: String| Failure::Usage(format!("config file {path}: {why}"));
    let unreadable = |e| fail(reason(&permissions::explained(Path::new(path), e)));
    let size = std::fs::metadata(path).map_err(unreadable)?.len();
    if size > BYTES_MAX {
        return Err(fail(format!("it is larger than {BYTES_MAX} bytes")));
    }
    let bytes = std::fs::read(path).map_err(unreadable)?;
    let text = text::decode(&bytes).map_err(|e| fail(e.to_string()))?;
    parse(path, text).map_err(fail)
}

fn reason(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::NotFound => "no such file".into(),
        _ => error.to_string(),
    }
}

fn parse(path: &str, text: &str) -> Result<Layer, String> {
    let table: Table = text.parse().map_err(|e| explain(text, &e))?;
    let mut layer = Layer::new();
    for (name, value) in table {
        match value {
            Value::Table(section) => {
                for (inner, value) in section {
                    insert(&mut layer, path, format!("{name}.{inner}"), value)?;
                }
            }
            value => insert(&mut layer, path, name, value)?,
        }
    }
    Ok(layer)
}

/// An error in one line, with the line of the file.
fn explain(text: &str, error: &toml::de::Error) -> String {
    let line = error
        .span()
        .map(|s| text[..s.start.min(text.len())].lines().count().max(1));
    let at = line.map(|n| format!("line {n}: ")).unwrap_or_default();
    format!("{at}{}", error.message().replace('\n', " "))
}

fn insert(layer: &mut Layer, path: &str, key: String, value: Value) -> Result<(), String> {
    let Some(setting) = settings::find(&key) else {
        let near = meant(&key).map(|near| format!(", did you mean {near}?"));
        return Err(format!("unknown key {key:?}{}", near.unwrap_or_default()));
    };
    let values = match value {
        Value::Array(values) => values,
        value => vec![value],
    };
    if !setting.repeatable && values.len() != 1 {
        return Err(format!("{key} takes one value"));
    }
    let given = values
        .into_iter()
        .map(|value| {
            let text = match value {
                Value::String(text) => text,
                Value::Integer(n) => n.to_string(),
                Value::Boolean(b) if setting.switch => b.to_string(),
                _ if setting.switch => return Err(format!("{key} must be true or false")),
                _ => return Err(format!("{key} must be a text or a whole number")),
            };
            let origin = Origin::File {
                path: path.to_owned(),
                key: key.clone(),
            };
            Ok(Given { text, origin })
        })
        .collect::<Result<Vec<_>, String>>()?;
    layer.insert(key, given);
    Ok(())
}

/// The key that was probably meant: keys are often spelled like flags, or put into the wrong section.
fn meant(key: &str) -> Option<&'static str> {
    let key = key.replace('-', "_");
    let inner = |key: &str| key.rsplit('.').next().map(str::to_owned);
    let mut moved = SETTINGS.iter().filter(|s| inner(s.key) == inner(&key));
    let known = || SETTINGS.iter().map(|s| s.key);
    moved
        .next()
        .map(|s| s.key)
        .or_else(|| variables::nearest(&key, known()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named() {
        let cases = [
            ("prot = 8081", "unknown key \"prot\""),
            (
                "[gossip]\nintervall = \"1s\"",
                "unknown key \"gossip.intervall\"",
            ),
            ("[port]\nx = 1", "unknown key \"port.x\""),
            ("seed-nodes = [\"a:1\"]", "did you mean seed_nodes?"),
            (
                "[gossip]\nintervall = \"1s\"",
                "did you mean gossip.interval?",
            ),
            (
                "request_timeout = \"1s\"",
                "did you mean limits.request_timeout?",
            ),
            ("[gossip]\nzone = \"b\"", "did you mean zone?"),
            ("limits.requests = []", "limits.requests takes one value"),
            ("port = true", "port must be"),
            ("port = [1, 2]", "port takes one value"),
            ("data_dir = []", "data_dir takes one value"),
            ("adopt = 1.5", "adopt must be true or false"),
            ("a = 1\nport 1", "line 2"),
        ];
        for (text, wants) in cases {
            let error = parse("x.toml", text).expect_err(text);
            assert!(error.contains(wants), "{error:?} must say {wants:?}");
            assert!(!error.contains('\n'), "{error:?} is one line");
        }
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("x.toml").display().to_string();
        let load = |bytes: &[u8]| {
            std::fs::write(&path, bytes).expect("written");
            load(&path).map_err(|e| e.to_string())
        };
        let layer = load(b"\xef\xbb\xbfzone = \"b\"\r\n\r\nport = 1  \r\n").expect("valid");
        assert_eq!(layer["zone"][0].text, "b");
        assert_eq!(layer["port"][0].text, "1");
        let utf16: Vec<u8> = "\u{feff}port = 1"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for (bytes, cause) in [(&utf16[..], "UTF-16"), (b"# caf\xe9", "Latin-1")] {
            let error = load(bytes).expect_err(cause);
            assert!(error.contains(cause) && error.contains(&path), "{error}");
        }
    }

    #[test]
    fn the_example_in_assets_is_valid() {
        let text = include_str!("../../../../assets/ringd.example.toml");
        let layer = parse("example", text).expect("valid");
        assert_eq!(layer["node_id"][0].text, "node-1");
        let uncommented: String = text
            .lines()
            .map(|l| l.strip_prefix("#= ").unwrap_or(l))
            .fold(String::new(), |all, l| all + l + "\n");
        let all = parse("example", &uncommented).expect("its suggestions are valid as well");
        let missing: Vec<_> = settings::SETTINGS
            .iter()
            .filter(|s| !all.contains_key(s.key) && s.key != "seed_node")
            .map(|s| s.key)
            .collect();
        assert_eq!(missing, [""; 0], "every setting is in the example");
    }
}
