//! `sync`.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use ringmaster_data::exclusions::Exclusions;
use ringmaster_shared::api::change_sets;

use super::{paths, prefix::Prefix, values::OutputArgs};
use crate::config::clusters::{self, NamedCluster};

/// Make the keys with a prefix equal to the files of a directory, or to another prefix.
///
/// It shows the plan, and changes keys only with --yes. An empty, unreadable or invalid source changes nothing.
/// The changes are one change set, which live maps and watches get together, and which `revert` can undo.
/// Locks are left alone. A key that a client writes during the run keeps that value, and the run exits with 1.
///
/// The key of a file is the prefix and its relative path, without a final .json. Names that begin with a dot are
/// skipped. A *.json file must be valid, and a *.bin file is stored as bytes. Any other file becomes JSON if it is
/// valid JSON, else a string, or bytes if it is binary. Text must be UTF-8.
#[derive(Debug, Clone, Args)]
#[command(group(
    ArgGroup::new("source").required(true).multiple(true).args(["from_dir", "from_prefix", "from_cluster"])
))]
pub struct SyncArgs {
    /// The keys to change; it must end with / or :
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::any)]
    pub prefix: Prefix,
    /// Take the values from the files below this directory
    #[arg(long, value_name = "DIR", value_parser = paths::source(), conflicts_with_all = ["from_prefix", "from_cluster"])]
    pub from_dir: Option<PathBuf>,
    /// Take the values from the keys with this prefix [default with --from-cluster: the same as --prefix]
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::any)]
    pub from_prefix: Option<Prefix>,
    /// Read those keys from this cluster of the config file, with its own CA and token
    #[arg(long, value_name = "NAME")]
    pub from_cluster: Option<String>,
    /// Keep the names of the files exactly, and store their contents as raw bytes
    #[arg(long, conflicts_with_all = ["from_prefix", "from_cluster"])]
    pub raw: bool,
    /// Neither read, write nor delete what matches, as a line of .gitignore does, such as '*.md', 'docs/' or
    /// '!NOTICE.md'; may be repeated
    #[arg(long, value_name = "PATTERN")]
    pub exclude: Vec<String>,
    /// Also delete the keys that the source does not have; from files, not those with a TTL
    #[arg(long)]
    pub delete: bool,
    /// Name the change set, such as by the ID of the pipeline, so that `revert --change-set NAME` can undo it
    #[arg(long, value_name = "NAME", value_parser = change_sets::name)]
    pub change_set: Option<String>,
    /// Also print how the values change; they may be secrets
    #[arg(long)]
    pub diff: bool,
    /// Only compare, and exit 5 if --yes would change a key; the token needs only to read
    #[arg(long, conflicts_with = "yes")]
    pub check: bool,
    /// Keep no plan with the replaced values, such as a leaked secret; the deploy cannot be undone then
    #[arg(long)]
    pub no_undo: bool,
    /// Scripts for 0.10.0 pass it.
    #[arg(long, hide = true, value_name = "DIR")]
    pub undo_dir: Option<PathBuf>,
    /// For the dashboard: save the plan in this file.
    #[arg(long, hide = true, value_name = "FILE", conflicts_with_all = ["yes", "check"])]
    pub plan: Option<PathBuf>,
    /// For the dashboard: apply the plan in this file, instead of comparing the source again.
    #[arg(long, hide = true, value_name = "FILE", conflicts_with_all = ["yes", "check", "plan"])]
    pub apply: Option<PathBuf>,
    /// Apply the plan; without this it is only shown
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

impl SyncArgs {
    pub fn writes(&self) -> bool {
        self.yes || self.apply.is_some()
    }

    pub fn exclusions(&self) -> Result<Exclusions, String> {
        let prefixes = [&self.prefix].into_iter().chain(&self.from_prefix);
        let mut roots: Vec<&str> = prefixes.map(|prefix| &**prefix).collect();
        let dir = self
            .from_dir
            .as_ref()
            .map(|dir| dir.join("").display().to_string());
        roots.extend(dir.as_deref());
        let patterns = self.exclude.iter().flat_map(|pattern| {
            let from_top = self
                .from_dir
                .as_ref()
                .and_then(|dir| from_top(pattern, dir));
            [pattern.clone()].into_iter().chain(from_top)
        });
        Exclusions::new(&patterns.collect::<Vec<_>>(), &roots, self.raw)
    }

    /// As the config file describes it. The shared options are for the destination, and must not reach it.
    pub fn source_cluster(&self, config: Option<&Path>) -> Result<Option<NamedCluster>, String> {
        let Some(name) = &self.from_cluster else {
            return Ok(None);
        };
        let config = clusters::load(config).map_err(|why| format!("{why:#}"))?;
        clusters::find(&config.clusters, name).cloned().map(Some)
    }
}

/// `/db` for a pattern that is the path of `db` in `dir`, however the two are spelled.
fn from_top(pattern: &str, dir: &Path) -> Option<String> {
    let (sign, path) = pattern.split_at(usize::from(pattern.starts_with('!')));
    let end = if path.ends_with('/') { "/" } else { "" };
    let (path, dir) = (std::path::absolute(path).ok()?, dir.canonicalize().ok()?);
    let is_dir = |above: &&Path| above.canonicalize().is_ok_and(|above| above == dir);
    let top = path.ancestors().skip(1).find(is_dir)?;
    Some(format!(
        "{sign}/{}{end}",
        path.strip_prefix(top).ok()?.display()
    ))
}
