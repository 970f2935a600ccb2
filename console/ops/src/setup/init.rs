//! `init`: keeps a directory with the secrets of a cluster, and below it a finished directory for each machine.
//!
//! - The secrets at the top are created once. The directories of the machines get copies of them at each run.
//! - A run that is refused changes no directory of a machine. An interrupted one is run again.
//! - Nothing is deleted: the directory of a removed node is renamed.

mod secrets;
mod shared_settings;
mod templates;

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_pki::Credentials;
use ringmaster_shared::id::NodeId;
use serde::Serialize;

use self::secrets::Secrets;
use super::{
    certificate::Issued,
    certificates::{self, CA, CERTIFICATE, KEY, PRIVATE_DIR},
    cluster_file::{Change, ClusterFile, Machine},
    layout::{
        ADMIN_TOKEN, BACKUP_TOKEN, CERTIFICATE_DAYS, CLUSTER, CONFIG, CONSOLE, CONSOLE_TOKEN,
        KEYRING, MANIFEST, Manifest, NODES, PRIVATE, REMOVED, RINGD, RINGMASTER, SETTINGS, TLS,
        TLS_CA, TOKENS,
    },
    read, refuse,
    revisions::{self, Revisions},
    revoked::Revoked,
    scratch::Scratch,
    settings::{self, Settings, Values},
    tokens,
    trial::Trial,
    unused_name,
    update::{self, Outcome, Update},
};
use crate::staged::{self, cannot};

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
    /// `None`: as in the last run that named them.
    pub days: Option<u32>,
    /// The daemon's binary, which tests the planned files.
    pub ringd: Option<PathBuf>,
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
    pub console_changed: bool,
    pub nodes: Vec<NodeReport>,
    pub removed: Vec<Removed>,
    /// Copies and settings that the operator has changed, and that were left as they are.
    pub kept: Vec<Outcome>,
    /// Lines for `settings.toml`: the settings that the new nodes lack, although all others have them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unshared_settings: String,
    /// The revoked tokens that the tokens file had again, and that this run has removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revoked_tokens: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct NodeReport {
    pub node_id: NodeId,
    #[serde(flatten)]
    pub machine: Machine,
    pub directory: PathBuf,
    pub state: State,
    /// The address before this run, if it was another one.
    pub moved_from: Option<String>,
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
    /// The names of the valid tokens that its machine has.
    pub tokens: Vec<String>,
}

pub fn run(request: &Request, now: Timestamp) -> anyhow::Result<Report> {
    let dir = &request.dir;
    ensure_own(dir)?;
    // a mistake in the command leaves no directory behind
    cluster_before_and_after(request)?;
    PRIVATE_DIR.create_dir(dir)?;
    let _lock = staged::lock(dir)?;
    let report = run_locked(request, None, &Revoked::read(dir)?, now)?;
    if let Some(days) = request.days {
        staged::replace(
            &dir.join(CERTIFICATE_DAYS),
            format!("{days}\n").as_bytes(),
            PRIVATE,
        )?;
    }
    Ok(report)
}

fn certificate_days(request: &Request) -> anyhow::Result<u32> {
    let file = request.dir.join(CERTIFICATE_DAYS);
    match (request.days, read(&file)?) {
        (Some(days), _) => Ok(days),
        (None, None) => Ok(super::certificate::DAYS_DEFAULT),
        (None, Some(text)) => match String::from_utf8_lossy(&text).trim().parse() {
            Ok(days @ 1..) => Ok(days),
            _ => refuse(format!(
                "{} has no number of days; give it with --days",
                file.display()
            )),
        },
    }
}

/// Reports or refuses as [`run`] would, and changes nothing. Also returns the files that a run would write.
pub fn preview(request: &Request, now: Timestamp) -> anyhow::Result<(Report, Vec<PathBuf>)> {
    let dir = &request.dir;
    ensure_own(dir)?;
    cluster_before_and_after(request)?;
    let _lock = dir.exists().then(|| staged::lock(dir)).transpose()?;
    let (report, copy) = run_on_copy(request, None, &Revoked::read(dir)?, now)?;
    Ok((report, copy.changed_files()?))
}

/// [`run_locked`] on a private copy of the directory. The report and the errors name the original.
pub(super) fn run_on_copy(
    request: &Request,
    tokens: Option<&[u8]>,
    revoked: &Revoked,
    now: Timestamp,
) -> anyhow::Result<(Report, Scratch)> {
    let copy = Scratch::of(&request.dir, &cluster_name(&request.dir))?;
    let request = Request {
        dir: copy.dir.clone(),
        ..request.clone()
    };
    let report = run_locked(&request, tokens, revoked, now);
    let mut report = report.map_err(|error| copy.error_in_original(&error))?;
    let paths = [&mut report.dir, &mut report.config, &mut report.console]
        .into_iter()
        .chain(report.nodes.iter_mut().map(|node| &mut node.directory))
        .chain(report.removed.iter_mut().map(|node| &mut node.directory))
        .chain(report.kept.iter_mut().map(|file| &mut file.path));
    for path in paths {
        *path = copy.in_original(path);
    }
    Ok((report, copy))
}

/// For a caller that has locked the directory. `tokens` and `revoked` replace its files, unless the run is refused.
pub(super) fn run_locked(
    request: &Request,
    tokens: Option<&[u8]>,
    revoked: &Revoked,
    now: Timestamp,
) -> anyhow::Result<Report> {
    let dir = &request.dir;
    let (shared, mut revisions) = (shared_settings::read(dir)?, Revisions::read(dir)?);
    let (old, new) = cluster_before_and_after(request)?;
    let created = old.nodes.is_empty();
    if created {
        // marks the directory, so that an interrupted run can be repeated
        staged::replace(&dir.join(CLUSTER), old.text()?.as_bytes(), PRIVATE)?;
        secrets::create_missing(dir, now)?;
    }
    let secrets = Secrets::read(dir, tokens, revoked)?;
    let run = Run {
        request,
        old_tokens: read(&dir.join(TOKENS))?.filter(|old| *old != secrets.tokens),
        secrets,
        revoked,
        shared,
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
    let config = templates::console(&new, ADMIN_TOKEN, None);
    own.merge(CONFIG, config.as_bytes(), PRIVATE, |_, _| Values::new())?;
    let planned = nodes.iter().flat_map(|node| &node.updates);
    if let Some(files) = update::conflicts(planned.chain([&console, &own])) {
        return refuse(format!(
            "{files}: changed by hand, and this run would change the same. Undo your change there, or delete a copy \
             that Git has merged; tokens, keys and CAs are changed at the top of {}",
            dir.display()
        ));
    }
    if let Some(ringd) = &request.ringd {
        for node in &nodes {
            let trial = Trial {
                ringd,
                scratch: dir,
                dir: &node.report.directory.join(RINGD),
                is_on_machine: false,
            };
            trial.ensure_starts(|name| node.planned(name))?;
        }
    }
    let mut new = new.clone();
    // a Git merge may have kept the lower one
    new.serial = old.serial.max(revisions.highest_serial());
    if console.writes()
        || nodes
            .iter()
            .any(|node| node.report.state != State::Unchanged)
    {
        // with the time, a directory that is created again from the same secrets is not older
        new.serial = (new.serial + 1).max(now.as_second());
    }

    let mut report = Report {
        cluster: new.name.clone(),
        created,
        dir: dir.clone(),
        config: dir.join(CONFIG),
        console: dir.join(CONSOLE),
        console_changed: console.writes(),
        nodes: Vec::new(),
        removed: Vec::new(),
        kept: Vec::new(),
        unshared_settings: unshared_settings(&nodes)?,
        revoked_tokens: run.secrets.revived.clone(),
    };
    // first, so that the next run completes an interrupted revocation
    revoked.write(dir)?;
    if run.old_tokens.is_some() {
        staged::replace(&dir.join(TOKENS), &run.secrets.tokens, tokens::RIGHTS)?;
    }
    shared_settings::create_if_missing(dir)?;
    for id in old.nodes.keys().filter(|id| !new.nodes.contains_key(id)) {
        report.removed.push(set_aside(dir, id, &run.secrets)?);
    }
    for node in nodes {
        report
            .nodes
            .push(node.apply(&run.secrets.ca, &mut report.kept)?);
    }
    apply(console, &mut report.kept)?;
    let mut manifest = Manifest {
        node_id: None,
        serial: new.serial,
        checksum: Some(revisions::checksum(dir, new.nodes.keys())?),
        revisions: Vec::new(),
    };
    // first, so that no machine can get a revision that is not listed
    revisions.add(&manifest);
    revisions.write(dir)?;
    manifest.revisions = revisions.lines();
    write_manifest(&report.console, &manifest)?;
    for node in &report.nodes {
        manifest.node_id = Some(node.node_id.clone());
        revoked.write(&node.directory)?;
        write_manifest(&node.directory, &manifest)?;
    }
    apply(own, &mut report.kept)?;
    update::remember(&dir.join(CLUSTER), new.text()?.as_bytes())?;
    Ok(report)
}

/// Whether `dir` is the directory of a cluster.
pub fn has_cluster(dir: &Path) -> bool {
    dir.join(CLUSTER).exists() && dir.join(NODES).exists()
}

/// New files of root would lock the owner of the directory out.
pub(super) fn ensure_own(dir: &Path) -> anyhow::Result<()> {
    match fs::metadata(dir).map(|found| found.uid()) {
        Ok(owner @ 1..) if rustix::process::geteuid().is_root() => refuse(format!(
            "{} belongs to user {owner}; run the command as that user, not as root",
            dir.display()
        )),
        _ => Ok(()),
    }
}

fn write_manifest(dir: &Path, manifest: &Manifest) -> anyhow::Result<()> {
    update::remember(&dir.join(MANIFEST), toml::to_string(manifest)?.as_bytes())
}

/// They are not copied: a script that appends its own section to each new file would duplicate it.
fn unshared_settings(nodes: &[NodePlan]) -> anyhow::Result<String> {
    let values = |node: &NodePlan| Ok(Settings::parse(&node.planned(SETTINGS)?)?.values);
    let is_new = |node: &&NodePlan| node.report.state == State::New;
    let Some(new) = nodes.iter().find(is_new) else {
        return Ok(String::new());
    };
    let others = nodes.iter().filter(|node| !is_new(node)).map(values);
    let others = others.collect::<anyhow::Result<Vec<_>>>()?;
    settings::text_of(&shared_settings::lacking(&values(new)?, &others))
}

fn cluster_before_and_after(request: &Request) -> anyhow::Result<(ClusterFile, ClusterFile)> {
    let (dir, path) = (request.dir.display(), request.dir.join(CLUSTER));
    let old = if let Some(file) = read(&path)? {
        ClusterFile::parse(&file).with_context(|| cannot("read", &path))?
    } else {
        if request.dir.join(NODES).exists() {
            return refuse(format!(
                "{} is missing; copy it back from your copy of {dir}",
                path.display()
            ));
        }
        // a shell leaves the tilde in `--dir=~/ring`
        if request.dir.starts_with("~") && !Path::new("~").exists() {
            return refuse(format!(
                "{dir} would be in a new directory named ~; write the path in full"
            ));
        }
        let absolute = std::path::absolute(&request.dir)?;
        if let Some(around) = absolute.ancestors().find(|dir| has_cluster(dir)) {
            let around = around.display();
            return refuse(format!(
                "{dir} would be a new cluster inside another; to change that one, add --dir {around}"
            ));
        }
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

fn set_aside(dir: &Path, id: &NodeId, secrets: &Secrets) -> anyhow::Result<Removed> {
    let from = dir.join(NODES).join(id.as_str());
    let directory = unused_name(&dir.join(REMOVED).join(id.as_str()));
    if from.symlink_metadata().is_ok() {
        PRIVATE_DIR.create_dir(&dir.join(REMOVED))?;
        fs::rename(&from, &directory).with_context(|| cannot("rename", &from))?;
    }
    Ok(Removed {
        node_id: id.clone(),
        directory,
        tokens: secrets.tokens_of_machines(),
    })
}

fn apply(update: Update, kept: &mut Vec<Outcome>) -> anyhow::Result<()> {
    let differs = |file: &Outcome| !file.is_written() || !file.kept.is_empty();
    kept.extend(update.apply()?.into_iter().filter(differs));
    Ok(())
}

/// Plans the files of one run; writes nothing.
struct Run<'a> {
    request: &'a Request,
    secrets: Secrets,
    /// The tokens file before this run, if the run changes it.
    old_tokens: Option<Vec<u8>>,
    revoked: &'a Revoked,
    shared: Values,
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

        let mut ringd = Update::of(&dir, PRIVATE_DIR, false)?;
        let settings = templates::node(self.new, id, machine);
        ringd.merge(SETTINGS, settings.as_bytes(), PRIVATE, |_, _| Values::new())?;
        ringd.inherit(SETTINGS, &self.shared, PRIVATE)?;
        if let Some(old) = &self.old_tokens {
            // Git may have merged the copy like the original
            ringd.also_got(TOKENS, old);
        }
        ringd.copy(TOKENS, &self.secrets.tokens, PRIVATE)?;
        ringd.edit_kept(TOKENS, |own| Ok(!self.revoked.remove_from(own)?.is_empty()))?;
        ringd.copy(KEYRING, &self.secrets.keyring, PRIVATE)?;
        ringd.copy(TLS_CA, &self.secrets.ca, PRIVATE)?;

        let updates = [ringd, self.plan_console(&directory, Some(machine))?];
        let certificate = self.certificate(id, machine, &dir.join(TLS))?;
        let moved_from = before
            .map(Machine::address)
            .filter(|address| *address != machine.address());
        let state = if before.is_none() {
            State::New
        } else if moved_from.is_some() {
            State::Moved
        } else if certificate.is_some() || updates.iter().any(Update::writes) {
            State::Updated
        } else {
            State::Unchanged
        };
        Ok(NodePlan {
            updates,
            certificate,
            report: NodeReport {
                node_id: id.clone(),
                machine: machine.clone(),
                directory,
                state,
                moved_from,
            },
        })
    }

    /// A new certificate, if the node needs one.
    fn certificate(
        &self,
        id: &NodeId,
        machine: &Machine,
        tls: &Path,
    ) -> anyhow::Result<Option<Issued>> {
        let hosts = machine.hosts(id);
        let has_names = self
            .old
            .nodes
            .get(id)
            .is_some_and(|before| before.hosts(id) == hosts);
        if let (Some(own), Some(key), false) = (
            read(&tls.join(CERTIFICATE))?,
            read(&tls.join(KEY))?,
            self.request.renew,
        ) {
            if let Err(refusal) = Credentials::new(&own, &key, &self.secrets.ca) {
                return refuse(format!(
                    "{id} could not start with {}: {}. Keep the old CA in that file until every node has a \
                     certificate of the new one from --renew",
                    self.request.dir.join(CA).display(),
                    refusal.why
                ));
            }
            if has_names {
                return Ok(None);
            }
        }
        // only here is the key of the CA needed, which may be offline
        let (authority, _) = certificates::authority(&self.request.dir, self.now)?;
        authority
            .issue(&hosts, certificate_days(self.request)?, self.now)
            .map(Some)
    }

    fn plan_console(&self, directory: &Path, machine: Option<&Machine>) -> anyhow::Result<Update> {
        let dir = directory.join(RINGMASTER);
        let mut update = Update::of(&dir, PRIVATE_DIR, false)?;
        let config = templates::console(self.new, CONSOLE_TOKEN, machine);
        update.merge(CONFIG, config.as_bytes(), PRIVATE, |_, _| Values::new())?;
        update.copy(CA, &self.secrets.ca, PRIVATE)?;
        update.copy(CONSOLE_TOKEN, &self.secrets.console_token, PRIVATE)?;
        update.copy(BACKUP_TOKEN, &self.secrets.backup_token, PRIVATE)?;
        Ok(update)
    }
}

impl NodePlan {
    /// The content of a file of the daemon after this run.
    fn planned(&self, name: &str) -> anyhow::Result<Vec<u8>> {
        match (&self.certificate, name.split_once('/')) {
            (Some(issued), Some((TLS, CERTIFICATE))) => Ok(issued.certificate.as_bytes().to_vec()),
            (Some(issued), Some((TLS, KEY))) => Ok(issued.key.as_bytes().to_vec()),
            _ => self.updates[0].planned(name),
        }
    }

    fn apply(self, ca: &[u8], kept: &mut Vec<Outcome>) -> anyhow::Result<NodeReport> {
        for update in self.updates {
            apply(update, kept)?;
        }
        if let Some(issued) = &self.certificate {
            let tls = self.report.directory.join(RINGD).join(TLS);
            // a copy that the operator has changed stays
            let own = read(&tls.join(CA))?;
            certificates::replace(&tls, issued, own.as_deref().unwrap_or(ca))?;
        }
        Ok(self.report)
    }
}
