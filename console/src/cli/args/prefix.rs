//! The prefix by which a subcommand selects keys. It is always literal, and every such argument has this type.

use std::ops::Deref;

use clap::Args;
use ringmaster_data::delete;
use ringmaster_shared::api::versions::ALL_KEYS;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prefix(String);

/// The parsers. They differ in what selects all keys.
impl Prefix {
    /// For a read: `*` or an empty one.
    pub fn any(text: &str) -> Result<Self, String> {
        match text.trim_end_matches('*') {
            _ if text == ALL_KEYS => Ok(Self(String::new())),
            literal if literal == text => Ok(Self(text.to_owned())),
            literal => Err(format!("a prefix is no pattern; write {literal:?}")),
        }
    }

    /// Only `*`, because an empty one may come from an unset shell variable.
    pub fn not_empty(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("it is empty; '*' stands for all keys".to_owned());
        }
        Self::any(text)
    }

    /// Neither.
    pub fn to_delete(text: &str) -> Result<Self, String> {
        let prefix = Self::any(text)?;
        delete::Prefix::new(&prefix)?;
        Ok(prefix)
    }
}

impl Deref for Prefix {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// The optional prefix of a subcommand that takes no key.
#[derive(Debug, Clone, Args)]
pub struct PrefixArgs {
    /// Only keys that begin with this
    #[arg(value_name = "PREFIX", value_parser = Prefix::any)]
    prefix: Option<Prefix>,
    /// The same as the argument PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = Prefix::any, conflicts_with = "prefix")]
    prefix_flag: Option<Prefix>,
}

impl Deref for PrefixArgs {
    type Target = str;

    fn deref(&self) -> &str {
        let given = self.prefix.as_deref().or(self.prefix_flag.as_deref());
        given.unwrap_or_default()
    }
}
