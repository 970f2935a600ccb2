//! `init`: keeps a directory with the secrets of a cluster, and below it a finished directory for each machine.
//!
//! - The secrets at the top are created once. The directories of the machines get copies of them at each run.
//! - A run that is refused changes no directory of a machine. An interrupted one is run again.
//! - Nothing is deleted: the directory of a removed node is renamed.

mod secrets;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_shared::id::NodeId;
use serde::Serialize;

use self::secrets::{ADMIN_TOKEN, Secrets};
use super::{
    certificates::{self, CA, CERTIFICATE, KEY, PRIVATE_DIR},
    cluster_file::{Change, ClusterFile, Machine},
    layout::{
        BACKUP_TOKEN, CONFIG, CONSOLE_TOKEN, KEYRING, PRIVATE, RINGD, RINGMASTER, SETTINGS, TLS,
        TLS_CA, TOKENS,
    },
    read, refuse,
    settings::Settings,
    unused_name,
    update::{self, Action, Update},
};
use crate::{
    certificate::Issued,
    staged::{self, cannot},
};

const CLUSTER: &str = "cluster.toml";
const NODES: &str = "nodes";
const REMOVED: &str = "removed";
/// For a machine that has the console and no node.
const CONSOLE: &str = "console";
/// For a directory whose name cannot be that of a cluster.
const NAME_DEFAULT: &str = "ring";

#[derive(Debug, Clone)]
pub struct Request {
    pub dir: PathBuf,
    pub change: Change,
    /// A new cluster may have one node.
    pub single: bool,
    /// Issue new certificates to all nodes.
    pub renew: bool,
    /// Lifetime of the certificates that are issued.
    pub days: u32,
}

#[derive(Debug, Serialize)]
pub struct Report {
    pub cluster: String,
    /// False if the directory had a cluster.
    pub created: bool,
    pub dir: PathBuf,
    /// The config file for the console on this machine.
    pub config: PathBuf,
    /// The directory for a machine with the console only.
    pub console: PathBuf,
    pub nodes: Vec<NodeReport>,
    pub removed: Vec<Removed>,
    /// Copies that the operator has changed, and that were left as they are.
    pub kept: Vec<PathBuf>,
}

#[derive(Debug, Serialize)]
pub struct NodeReport {
    pub node_id: NodeId,
    #[serde(flatten)]
    pub machine: Machine,
    pub directory: PathBuf,
    pub state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    New,
    /// It has another address.
    Moved,
    /// Some of its files have changed.
    Updated,
    Unchanged,
}

#[derive(Debug, Serialize)]
pub struct Removed {
    pub node_id: NodeId,
    /// Where its directory is kept.
    pub directory: PathBuf,
}

pub fn run(request: &Request, now: Timestamp) -> anyhow::Result<Report> {
    let dir = &request.dir;
    // a mistake in the command leaves no directory behind
    cluster_before_and_after(request)?;
    PRIVATE_DIR.create_dir(dir)?;
    let _lock = staged::lock(dir)?;
    let (old, new) = cluster_before_and_after(request)?;
    let created = old.nodes.is_empty();
    if created {
        // marks the directory, so that an interrupted run can be repeated
        staged::replace(&dir.join(CLUSTER), old.text()?.as_bytes(), PRIVATE)?;
        secrets::create_missing(dir, now)?;
    }
    let run = Run {
        request,
        secrets: Secrets::read(dir)?,
        old: &old,
        new: &new,
        now,
    };
    let nodes = new
        .nodes
        .iter()
        .map(|(id, machine)| run.plan_node(id, machine));
    let nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
    let console = run.plan_console(&dir.join(CONSOLE), None)?;
    let mut own = Update::of(dir, PRIVATE_DIR, false)?;
    own.edit(
        CONFIG,
        &run.console_config(dir, ADMIN_TOKEN, None)?,
        PRIVATE,
    )?;
    let planned = nodes.iter().flat_map(|node| &node.updates);
    if let Some(files) = update::conflicts(planned.chain([&console])) {
        return refuse(format!(
            "{files}: changed by hand, and the original in {} has changed too. Make your change in the original, \
             and delete the copy",
            dir.display()
        ));
    }

    let mut report = Report {
        cluster: new.name.clone(),
        created,
        dir: dir.clone(),
        config: dir.join(CONFIG),
        console: dir.join(CONSOLE),
        nodes: Vec::new(),
        removed: Vec::new(),
        kept: Vec::new(),
    };
    for id in old.nodes.keys().filter(|id| !new.nodes.contains_key(id)) {
        report.removed.push(set_aside(dir, id)?);
    }
    for node in nodes {
        let node = node.apply(&run.secrets.ca, &mut report.kept)?;
        report.nodes.push(node);
    }
    apply(console, &mut report.kept)?;
    own.edit(CLUSTER, new.text()?.as_bytes(), PRIVATE)?;
    own.apply()?;
    Ok(report)
}

fn cluster_before_and_after(request: &Request) -> anyhow::Result<(ClusterFile, ClusterFile)> {
    let (dir, path) = (request.dir.display(), request.dir.join(CLUSTER));
    let old = if let Some(file) = read(&path)? {
        ClusterFile::parse(&file).with_context(|| cannot("read", &path))?
    } else {
        secrets::ensure_nothing_else(&request.dir)?;
        ClusterFile {
            name: cluster_name(&request.dir),
            ..ClusterFile::default()
        }
    };
    // in the wrong working directory, adding a node would make a second cluster
    let adds_one = request.change.nodes.len() < 2 && !request.single;
    if old.nodes.is_empty() && (adds_one || !request.change.remove.is_empty()) {
        return refuse(format!(
            "{dir} has no cluster. To change one, name its directory with --dir. For a new one, name all its nodes; \
             a cluster of one node needs --single"
        ));
    }
    let new = old.changed(&request.change)?;
    Ok((old, new))
}

fn cluster_name(dir: &Path) -> String {
    let name = dir.file_name().and_then(|name| name.to_str());
    // a number would be taken for a port
    let is_word = |name: &&str| name.starts_with(char::is_alphabetic) && NodeId::new(name).is_ok();
    name.filter(is_word).unwrap_or(NAME_DEFAULT).to_owned()
}

fn set_aside(dir: &Path, id: &NodeId) -> anyhow::Result<Removed> {
    let from = dir.join(NODES).join(id.as_str());
    let directory = unused_name(&dir.join(REMOVED).join(id.as_str()));
    if from.symlink_metadata().is_ok() {
        PRIVATE_DIR.create_dir(&dir.join(REMOVED))?;
        fs::rename(&from, &directory).with_context(|| cannot("rename", &from))?;
    }
    Ok(Removed {
        node_id: id.clone(),
        directory,
    })
}

/// Whether a file was written.
fn apply(update: Update, kept: &mut Vec<PathBuf>) -> anyhow::Result<bool> {
    let outcomes = update.apply()?.into_iter();
    let (left, written): (Vec<_>, Vec<_>) = outcomes.partition(|file| file.action == Action::Kept);
    kept.extend(left.into_iter().map(|file| file.path));
    Ok(!written.is_empty())
}

/// Plans the files of one run; writes nothing.
struct Run<'a> {
    request: &'a Request,
    secrets: Secrets,
    old: &'a ClusterFile,
    new: &'a ClusterFile,
    now: Timestamp,
}

struct NodePlan {
    report: NodeReport,
    certificate: Option<Issued>,
    /// Of the daemon and of the console.
    updates: [Update; 2],
}

impl Run<'_> {
    fn plan_node(&self, id: &NodeId, machine: &Machine) -> anyhow::Result<NodePlan> {
        let directory = self.request.dir.join(NODES).join(id.as_str());
        let (dir, before) = (directory.join(RINGD), self.old.nodes.get(id));

        let path = dir.join(SETTINGS);
        let (mut settings, from) = match read(&path)? {
            Some(file) => (Settings::parse(&file, &path)?, before),
            None => (Settings::new_node(id, self.new.replication_factor), None),
        };
        settings.move_node(from, machine);
        settings.set_seeds(&self.new.addresses());
        let mut ringd = Update::of(&dir, PRIVATE_DIR, false)?;
        ringd.edit(SETTINGS, &settings.bytes(), PRIVATE)?;
        ringd.copy(TOKENS, &self.secrets.tokens, PRIVATE)?;
        ringd.copy(KEYRING, &self.secrets.keyring, PRIVATE)?;
        ringd.copy(TLS_CA, &self.secrets.ca, PRIVATE)?;

        let hosts = machine.hosts(id);
        let has_certificate = [CERTIFICATE, KEY]
            .iter()
            .all(|name| dir.join(TLS).join(name).exists());
        let fits = has_certificate && before.is_some_and(|before| before.hosts(id) == hosts);
        let certificate = if self.request.renew || !fits {
            // only here is the key of the CA needed, which may be offline
            let (authority, _) = certificates::authority(&self.request.dir, self.now)?;
            Some(authority.issue(&hosts, self.request.days, self.now)?)
        } else {
            None
        };
        let state = match before {
            None => State::New,
            Some(before) if before.address() != machine.address() => State::Moved,
            Some(_) => State::Unchanged,
        };
        Ok(NodePlan {
            updates: [ringd, self.plan_console(&directory, Some(machine))?],
            certificate,
            report: NodeReport {
                node_id: id.clone(),
                machine: machine.clone(),
                directory,
                state,
            },
        })
    }

    fn plan_console(&self, directory: &Path, machine: Option<&Machine>) -> anyhow::Result<Update> {
        let dir = directory.join(RINGMASTER);
        let mut update = Update::of(&dir, PRIVATE_DIR, false)?;
        update.edit(
            CONFIG,
            &self.console_config(&dir, CONSOLE_TOKEN, machine)?,
            PRIVATE,
        )?;
        update.copy(CA, &self.secrets.ca, PRIVATE)?;
        update.copy(CONSOLE_TOKEN, &self.secrets.console_token, PRIVATE)?;
        update.copy(BACKUP_TOKEN, &self.secrets.backup_token, PRIVATE)?;
        Ok(update)
    }

    /// The console of a node asks that node first.
    fn console_config(
        &self,
        dir: &Path,
        token: &str,
        own: Option<&Machine>,
    ) -> anyhow::Result<Vec<u8>> {
        let (path, name) = (dir.join(CONFIG), &self.new.name);
        let mut config = match read(&path)? {
            Some(file) => Settings::parse(&file, &path)?,
            None => Settings::new_console(name, CA, token),
        };
        let mut endpoints = self.new.addresses();
        endpoints.sort_by_key(|address| Some(address) != own.map(Machine::address).as_ref());
        if !config.set_endpoints(name, &endpoints) {
            return refuse(format!(
                "{} has no cluster {name}; give the cluster that name again, or delete the file",
                path.display()
            ));
        }
        Ok(config.bytes())
    }
}

impl NodePlan {
    fn apply(mut self, ca: &[u8], kept: &mut Vec<PathBuf>) -> anyhow::Result<NodeReport> {
        let mut has_changed = self.certificate.is_some();
        for update in self.updates {
            has_changed |= apply(update, kept)?;
        }
        if let Some(issued) = &self.certificate {
            let tls = self.report.directory.join(RINGD).join(TLS);
            // a copy that the operator has changed stays
            let own = read(&tls.join(CA))?;
            certificates::replace(&tls, issued, own.as_deref().unwrap_or(ca))?;
        }
        if has_changed && self.report.state == State::Unchanged {
            self.report.state = State::Updated;
        }
        Ok(self.report)
    }
}
