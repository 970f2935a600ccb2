//! `install`: copies a directory of `init` to `/etc` of its machine.
//!
//! - Only root can change the new files, and only the node can read its secrets.
//! - Files and settings that were changed on the machine stay.
//! - The machine remembers the revoked tokens of each directory, and never gets one of them again.
//! - The directory of another node or cluster, an outdated one, and a change on both sides are refused before any write.
//!   So are files with which the node could not start.

use std::path::{Path, PathBuf};

use anyhow::Context;
use ringmaster_pki::pem;
use ringmaster_shared::{id::NodeId, settings::TakesEffect};
use serde::{Deserialize, Serialize};

use super::{
    certificates::CA,
    layout::{
        BACKUP_TOKEN, CONFIG, CONSOLE_TOKEN, LAST_MANIFEST, MANIFEST, Manifest, OF_RINGD, RINGD,
        RINGMASTER, SEEDS, SETTINGS, TLS_CA, TOKENS,
    },
    read, refuse,
    revisions::Revisions,
    revoked::Revoked,
    settings::{Settings, Values, key},
    trial::Trial,
    update::{self, Outcome, Update},
};
use crate::staged::{self, Rights, cannot};

const OVERWRITE: &str = "use --overwrite, which saves each file that it replaces as NAME.old";

#[derive(Debug, Clone)]
pub struct Request {
    /// The directory of a node, or that of the console.
    pub source: PathBuf,
    /// `/`, or the root of an image.
    pub root: PathBuf,
    /// Replace what would be refused, and copies that would be kept. Each replaced file is saved.
    pub overwrite: bool,
    /// Only report what would happen.
    pub dry_run: bool,
    /// The daemon's binary, which tests the planned files.
    pub ringd: Option<PathBuf>,
}

/// `deploy` reads it from the console of each machine, which may be of another release.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// `None` for the directory of the console.
    pub node_id: Option<NodeId>,
    /// The machine had no settings of this node.
    pub is_first: bool,
    /// A setting has changed that a running node does not notice. The seeds matter only at a start.
    pub needs_restart: bool,
    /// The files that were not up to date.
    pub files: Vec<Outcome>,
    /// The tokens of the directory that were left out, because the machine lists them as revoked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_tokens: Vec<String>,
}

pub fn run(request: &Request) -> anyhow::Result<Report> {
    let etc = request.root.join("etc");
    let _lock = staged::lock(&etc)?;
    let install = Install { request, etc };
    let manifest = install.source("", MANIFEST)?;
    let revision = parse_manifest(&manifest, &request.source.join(MANIFEST))?;
    let node_id = revision.node_id.clone();
    let before = update::read_settings(&install.etc.join(RINGD).join(SETTINGS));
    let (mut updates, mut is_first, mut old_values) = (Vec::new(), false, Values::new());
    let mut revoked = Revoked::read(&install.etc.join(RINGMASTER))?;
    revoked.merge(&Revoked::read(&request.source)?);
    let mut revoked_tokens = Vec::new();
    if let Some(id) = &node_id {
        let before = before?;
        old_values.extend(before.iter().flat_map(|file| file.values.clone()));
        let own_id = before.as_ref().and_then(Settings::node_id);
        is_first = own_id != Some(id.as_str());
        let mut tokens = install.source(RINGD, TOKENS)?;
        revoked_tokens = install.remove_revoked(&revoked, &mut tokens)?;
        updates.push(install.plan_node(id, own_id, &tokens)?);
    }
    updates.push(install.plan_console()?);
    let last = install.etc.join(RINGMASTER).join(LAST_MANIFEST);
    install.ensure_not_older(&revision, &last)?;
    if let Some(files) = update::conflicts(&updates) {
        return refuse(format!(
            "{files}: changed on this machine, and {} has another version. If you need that change, make it also \
             where you run `ringmaster init`, and copy the directory again. Then {OVERWRITE}",
            request.source.display()
        ));
    }
    if let (Some(_), Some(ringd)) = (&node_id, &request.ringd) {
        let trial = Trial {
            ringd,
            scratch: &install.etc,
            dir: &install.etc.join(RINGD),
            is_on_machine: true,
        };
        trial.ensure_starts(|name| updates[0].planned(name))?;
    }
    let files: Vec<Outcome> = updates.iter().flat_map(Update::outcomes).cloned().collect();
    let settings = files.iter().find(|file| file.path.ends_with(SETTINGS));
    let mut needs_restart = false;
    if let Some(file) = settings.filter(|_| !is_first) {
        let new_values = Settings::parse(&updates[0].planned(SETTINGS)?)?.values;
        needs_restart = file
            .changed
            .iter()
            .any(|name| takes_a_restart(name, [&old_values, &new_values]));
    }
    if !request.dry_run {
        for update in updates {
            update.apply()?;
        }
        revoked.write(&install.etc.join(RINGMASTER))?;
        update::remember(&last, &manifest)?;
    }
    Ok(Report {
        node_id,
        is_first,
        needs_restart,
        files,
        revoked_tokens,
    })
}

/// Whether a running node would differ after a restart, because of this setting in the old and the new file.
fn takes_a_restart(name: &str, files: [&Values; 2]) -> bool {
    let setting = ringmaster_shared::settings::find(name);
    let path: Vec<String> = name.split('.').map(str::to_owned).collect();
    let [old, new] = files.map(|values| match values.get(&path) {
        Some(toml::Value::String(text)) => Some(text.clone()),
        Some(other) => Some(other.to_string()),
        None => setting?.default.map(str::to_owned),
    });
    old != new && name != SEEDS && setting.is_none_or(|s| s.takes_effect != TakesEffect::Founding)
}

fn parse_manifest(content: &[u8], path: &Path) -> anyhow::Result<Manifest> {
    toml::from_slice(content).with_context(|| cannot("read", path))
}

/// Whether two files of trusted CAs belong to one cluster.
pub(super) fn share_a_ca(one: &[u8], other: &[u8]) -> bool {
    let [one, other] = [one, other].map(|file| pem::certificates(file).unwrap_or_default());
    one.iter()
        .any(|ca| other.iter().any(|other| other.der() == ca.der()))
}

/// For settings that `install` has not written: the values that count as unchanged at the source, and so stay.
///
/// The file of the package gets what it lacks. That of a node which was set up by hand gets only the seeds: TLS and
/// gossip keys have to be turned on in steps. That of another node gets all.
fn first_base(own: &Values, source: &Values) -> Values {
    let mut base = source.clone();
    match (own.get(&key("node_id")), source.get(&key("node_id"))) {
        (None, _) => base.retain(|key, _| own.contains_key(key)),
        (Some(own), wanted) if Some(own) != wanted => base.clear(),
        _ => {}
    }
    base.remove(&key(SEEDS));
    base.extend(
        own.get(&key(SEEDS))
            .map(|seeds| (key(SEEDS), seeds.clone())),
    );
    base
}

struct Install<'a> {
    request: &'a Request,
    etc: PathBuf,
}

impl Install<'_> {
    /// Returns the names of the tokens that it has removed.
    fn remove_revoked(
        &self,
        revoked: &Revoked,
        tokens: &mut Vec<u8>,
    ) -> anyhow::Result<Vec<String>> {
        for name in [CONSOLE_TOKEN, BACKUP_TOKEN] {
            if revoked.has_token(&self.source(RINGMASTER, name)?) {
                return refuse(format!(
                    "{} has a revoked {name}; copy the directory again from where you run `ringmaster init`",
                    self.request.source.display()
                ));
            }
        }
        revoked.remove_from(tokens)
    }

    fn plan_node(
        &self,
        id: &NodeId,
        own_id: Option<&str>,
        tokens: &[u8],
    ) -> anyhow::Result<Update> {
        if let Some(other) = own_id.filter(|own| *own != id.as_str() && !self.request.overwrite) {
            return refuse(format!(
                "this machine has the settings of {other}, and {} is for {id}. Check the directory and the machine; \
                 or {OVERWRITE}",
                self.request.source.display()
            ));
        }
        let path = self.request.source.join(RINGD).join(SETTINGS);
        let source = update::read_settings(&path)?;
        let source_id = source.as_ref().and_then(Settings::node_id);
        // a file that was copied from another node's directory would start that node twice
        if let Some(other) = source_id.filter(|other| *other != id.as_str()) {
            return refuse(format!(
                "{} has the settings of {other}, and its directory is for {id}. Delete that file where you run \
                 `ringmaster init`, run it again, and copy the directory again",
                path.display()
            ));
        }
        self.ensure_same_cluster(RINGD, TLS_CA)?;
        let group = Some(self.group_of_ringd()?);
        let readable = |mode| Rights::Exactly { mode, group };
        let mut update = Update::of(
            &self.etc.join(RINGD),
            readable(0o750),
            self.request.overwrite,
        )?;
        update.copy(TOKENS, tokens, readable(0o640))?;
        for name in OF_RINGD.into_iter().filter(|name| *name != TOKENS) {
            update.copy(name, &self.source(RINGD, name)?, readable(0o640))?;
        }
        // last: with its settings, the node can start
        update.merge(
            SETTINGS,
            &self.source(RINGD, SETTINGS)?,
            readable(0o640),
            first_base,
        )?;
        Ok(update)
    }

    fn plan_console(&self) -> anyhow::Result<Update> {
        self.ensure_same_cluster(RINGMASTER, CA)?;
        let mode = |mode| Rights::Exactly { mode, group: None };
        let dir = self.etc.join(RINGMASTER);
        let mut update = Update::of(&dir, mode(0o755), self.request.overwrite)?;
        for (name, rights) in [(CA, 0o644), (CONSOLE_TOKEN, 0o600), (BACKUP_TOKEN, 0o600)] {
            update.copy(name, &self.source(RINGMASTER, name)?, mode(rights))?;
        }
        // another default, or another cluster of this name, is a conflict
        update.merge(
            CONFIG,
            &self.source(RINGMASTER, CONFIG)?,
            mode(0o644),
            |_, _| Values::new(),
        )?;
        Ok(update)
    }

    /// A copy that was left on the machine would restore a revoked token or an old gossip key.
    fn ensure_not_older(&self, new: &Manifest, last: &Path) -> anyhow::Result<()> {
        let Some(own) = read(last)?.filter(|_| !self.request.overwrite) else {
            return Ok(());
        };
        let own = parse_manifest(&own, last)?;
        let is_current = if new.revisions.is_empty() {
            // a directory of 0.9.0 or earlier
            new.serial >= own.serial
        } else {
            Revisions::parse(&new.revisions)?.include(&own)
        };
        if is_current {
            return Ok(());
        }
        refuse(format!(
            "{} is older than the files of this machine, or lacks their changes. Copy the directory again from where you run `ringmaster \
             init`; or {OVERWRITE}",
            self.request.source.display()
        ))
    }

    /// A second run of `init` in another directory has other secrets, which would cut a running node off.
    fn ensure_same_cluster(&self, dir: &str, name: &str) -> anyhow::Result<()> {
        let path = self.etc.join(dir).join(name);
        let Some(own) = read(&path)?.filter(|_| !self.request.overwrite) else {
            return Ok(());
        };
        if share_a_ca(&own, &self.source(dir, name)?) {
            return Ok(());
        }
        refuse(format!(
            "{} is of another cluster: it has no CA of {}. Run `ringmaster init` in the directory of this cluster; or \
             {OVERWRITE}",
            self.request.source.display(),
            path.display()
        ))
    }

    fn source(&self, dir: &str, name: &str) -> anyhow::Result<Vec<u8>> {
        let name = Path::new(dir).join(name);
        match read(&self.request.source.join(&name))? {
            Some(content) if !content.is_empty() => Ok(content),
            _ => refuse(format!(
                "{} is not a complete directory of a machine: {} is missing or empty. Copy one that `ringmaster init` \
                 printed, such as ring/nodes/node-1",
                self.request.source.display(),
                name.display()
            )),
        }
    }

    /// Reads the file, because the functions of the system know only the groups of `/`.
    fn group_of_ringd(&self) -> anyhow::Result<u32> {
        let path = self.etc.join("group");
        let groups = read(&path)?.unwrap_or_default();
        let number = |line: &str| line.strip_prefix("ringd:")?.split(':').nth(1)?.parse().ok();
        match String::from_utf8_lossy(&groups).lines().find_map(number) {
            Some(group) => Ok(group),
            None => refuse(format!(
                "{} has no group {RINGD}; install the package ringd first",
                path.display()
            )),
        }
    }
}
