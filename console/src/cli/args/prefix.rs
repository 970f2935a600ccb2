//! The prefix by which a subcommand selects keys. It is always literal, and every such argument has this type.

use std::ops::Deref;

use clap::{ArgMatches, Args};
use ringmaster_ops::data::delete;
use ringmaster_shared::api::versions::ALL_KEYS;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prefix {
    text: String,
    /// Why the operator has probably meant another one.
    pub warning: Option<String>,
}

/// The parsers. They differ in what selects all keys, which scripts rely on.
impl Prefix {
    /// An empty one selects all keys.
    #[allow(
        clippy::unnecessary_wraps,
        reason = "clap takes the same type from each parser"
    )]
    pub fn any(text: &str) -> Result<Self, &'static str> {
        // a refusal would break the cleanup of keys that do end with `*`
        let warning = text.ends_with('*').then(|| {
            let meant = text.trim_end_matches('*');
            format!(
                "warning: {text:?} is a literal prefix, not a pattern; you probably mean {meant:?}"
            )
        });
        Ok(Self {
            text: text.to_owned(),
            warning,
        })
    }

    /// An empty one selects all keys, but may come from an unset shell variable.
    pub fn rarely_empty(text: &str) -> Result<Self, &'static str> {
        let mut prefix = Self::any(text)?;
        if text.is_empty() {
            prefix.warning = Some("warning: an empty prefix selects all keys".to_owned());
        }
        Ok(prefix)
    }

    /// None selects all keys.
    pub fn to_delete(text: &str) -> Result<Self, &'static str> {
        Self::any(delete::Prefix::new(text)?.as_str())
    }

    /// `*` selects all keys, as in the setting `history.prefixes`.
    pub fn of_history(text: &str) -> Result<Self, &'static str> {
        match text {
            "" => Err("it is empty; '*' stands for all keys"),
            ALL_KEYS => Self::any(""),
            _ => Self::any(text),
        }
    }
}

impl Deref for Prefix {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

/// The warnings of all prefixes on a command line.
pub fn warnings(matches: &ArgMatches) -> Vec<String> {
    let of_argument = |id: &clap::Id| matches.try_get_many::<Prefix>(id.as_str()).ok()?;
    let prefixes = matches.ids().filter_map(of_argument).flatten();
    let own = prefixes.filter_map(|prefix| prefix.warning.clone());
    let below = matches.subcommand().map(|(_, matches)| warnings(matches));
    own.chain(below.into_iter().flatten()).collect()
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
