//! A TOML file that both a command and the operator change: `ringd.toml`, and the console's `config.toml`.
//!
//! A merge changes single values, and keeps all comments and all other values. Pure.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use ringmaster_shared::text;
use toml_edit::{DocumentMut, Item, Table, TableLike};

/// Each value of a file, by the names of its tables and its own. Blank values are left out.
pub type Values = BTreeMap<Vec<String>, toml::Value>;

pub struct Settings {
    document: DocumentMut,
    pub values: Values,
    /// For its line ends.
    source: String,
}

/// The file after a merge, and the names of the settings that differed.
#[derive(Debug, Default)]
pub struct Merged {
    pub content: Vec<u8>,
    /// They have the value of the source.
    pub changed: Vec<String>,
    /// Only the operator has changed them.
    pub kept: Vec<String>,
    /// Both have changed them; they have the value of the source too.
    pub conflicts: Vec<String>,
}

impl Settings {
    pub fn parse(content: &[u8]) -> anyhow::Result<Self> {
        let text = text::decode(content)?;
        let mut values = Values::new();
        flatten(text.parse()?, &[], &mut values);
        Ok(Self {
            document: text.parse()?,
            values,
            source: text.to_owned(),
        })
    }

    fn bytes(&self) -> Vec<u8> {
        text::with_line_ends_of(&self.source, &self.document.to_string()).into_bytes()
    }

    /// `None` in the file that the package installs.
    pub fn node_id(&self) -> Option<&str> {
        self.values.get(&key("node_id"))?.as_str()
    }

    /// Takes what has changed from `base` to `source`.
    pub fn merge(mut self, base: &Values, source: &Values) -> anyhow::Result<Merged> {
        let mut merged = Merged::default();
        for key in base.keys().chain(source.keys()).collect::<BTreeSet<_>>() {
            let (own, was, wanted) = (self.values.get(key), base.get(key), source.get(key));
            let name = key.join(".");
            if own == wanted {
                continue;
            }
            if was == wanted {
                merged.kept.push(name);
                continue;
            }
            if own != was {
                merged.conflicts.push(name.clone());
            }
            let done = set(self.document.as_table_mut(), key, wanted);
            done.with_context(|| format!("cannot set {name}"))?;
            merged.changed.push(name);
        }
        merged.content = self.bytes();
        Ok(merged)
    }

    /// Takes the `shared` values, which were `base` before. A value of the file's own wins, and is no conflict.
    pub fn inherit(mut self, base: &Values, shared: &Values) -> anyhow::Result<Merged> {
        let mut merged = Merged::default();
        for key in base.keys().chain(shared.keys()).collect::<BTreeSet<_>>() {
            let (own, wanted, name) = (self.values.get(key), shared.get(key), key.join("."));
            if own == wanted {
                continue;
            }
            if own.is_none() || own == base.get(key) {
                let done = set(self.document.as_table_mut(), key, wanted);
                done.with_context(|| format!("cannot set {name}"))?;
                merged.changed.push(name);
            } else if wanted.is_some() {
                merged.kept.push(name);
            }
        }
        merged.content = self.bytes();
        Ok(merged)
    }
}

/// The text of a file with these values.
pub fn text_of(values: &Values) -> anyhow::Result<String> {
    let mut document = DocumentMut::new();
    for (key, value) in values {
        set(document.as_table_mut(), key, Some(value))?;
    }
    Ok(document.to_string())
}

/// Of a setting outside all tables.
pub fn key(name: &str) -> Vec<String> {
    vec![name.to_owned()]
}

fn flatten(table: toml::Table, tables: &[String], values: &mut Values) {
    let is_blank = |value: &toml::Value| value.as_str() == Some("");
    for (name, value) in table {
        let key = [tables, &[name]].concat();
        match value {
            toml::Value::Table(below) => flatten(below, &key, values),
            toml::Value::Array(items) if matches!(&items[..], [only] if is_blank(only)) => {}
            value if is_blank(&value) => {}
            value => drop(values.insert(key, value)),
        }
    }
}

/// The comments before and behind an old value stay.
fn set(
    table: &mut dyn TableLike,
    key: &[String],
    value: Option<&toml::Value>,
) -> anyhow::Result<()> {
    let (name, below) = key.split_first().context("it has no name")?;
    if !below.is_empty() {
        let mut new = Table::new();
        new.set_implicit(true);
        let inner = table.entry(name).or_insert(Item::Table(new));
        let inner = inner
            .as_table_like_mut()
            .with_context(|| format!("{name} is not a table"))?;
        return set(inner, below, value);
    }
    let Some(value) = value else {
        table.remove(name);
        return Ok(());
    };
    let mut new: toml_edit::Value = value.to_string().parse()?;
    if let Some(old) = table.get_mut(name).and_then(Item::as_value_mut) {
        *new.decor_mut() = old.decor().clone();
        *old = new;
    } else {
        table.insert(name, new.into());
    }
    Ok(())
}
