//! `deploy`: runs `init`, and then `install` on the machine of each node, over ssh.
//!
//! - A copy of the directory that lacks the changes of another copy is refused before any write.
//! - A token that the directory or any machine lists as revoked is not installed, also with `--overwrite`.
//! - A machine that fails does not keep the others from their update.
//! - A node counts as updated only when it reports the new tokens itself. No node is started or restarted.

mod machine;
mod members;
mod report;
mod ssh;

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::Context;
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_shared::{id::NodeId, list::with_commas, tokens_file};
use thiserror::Error;

use self::machine::{Found, Marks};
pub use self::{
    report::{NodeReport, Report, State, TokenChanges},
    ssh::Ssh,
};
use super::{
    cluster_file::{Change, ClusterFile, Machine},
    init,
    layout::{CLUSTER, NODES, TOKENS},
    read, refuse,
    revisions::Revisions,
    revoked::Revoked,
    scratch::Scratch,
    tokens::{self, Edit},
};
use crate::staged::{self, cannot};

/// Below the number of logins at which the sshd of a jump host begins to drop connections.
const MACHINES_AT_ONCE: usize = 8;

#[derive(Debug, Clone)]
pub struct Request {
    pub dir: PathBuf,
    pub ssh: Ssh,
    /// Replace the files of another copy of the directory, and those that were changed on a machine.
    pub overwrite: bool,
    /// Work on copies of the directory and of the machines' files, and report what would happen.
    pub dry_run: bool,
    /// The daemon's binary, which tests the planned files.
    pub ringd: Option<PathBuf>,
}

/// Nothing was changed. It has the reason for each node.
#[derive(Debug, Error)]
#[error("no machine can be updated; nothing was changed")]
pub struct NoMachine(pub BTreeMap<NodeId, String>);

/// The directory of a cluster, which no other command changes until this is dropped.
pub struct Directory<'a> {
    request: &'a Request,
    cluster: ClusterFile,
    _lock: File,
}

/// The directory is up to date, and the machines are unchanged.
pub struct Prepared<'a> {
    directory: Directory<'a>,
    found: BTreeMap<NodeId, Result<Found, String>>,
    revoked: Revoked,
    /// In a preview, this is up to date instead of the directory.
    copy: Option<Scratch>,
    pub init: init::Report,
}

impl<'a> Directory<'a> {
    pub fn open(request: &'a Request) -> anyhow::Result<Self> {
        let (dir, path) = (&request.dir, request.dir.join(CLUSTER));
        if !init::has_cluster(dir) {
            let why = if path.exists() {
                "lacks the directories of its nodes; copy them back, or let `ringmaster init` write new ones"
            } else {
                "has no cluster; name the directory of `ringmaster init` with --dir"
            };
            return refuse(format!("{} {why}", dir.display()));
        }
        init::ensure_own(dir)?;
        let lock = staged::lock(dir)?;
        let cluster = ClusterFile::parse(&read(&path)?.unwrap_or_default());
        Ok(Self {
            request,
            cluster: cluster.with_context(|| cannot("read", &path))?,
            _lock: lock,
        })
    }

    /// Inspects the machines, edits the tokens, and runs `init`. A refusal changes nothing.
    pub async fn prepare(self, edit: Option<Edit<'_>>) -> anyhow::Result<Prepared<'a>> {
        let Request { dir, ssh, .. } = self.request;
        // a revocation may be urgent, and reaches the other machines
        if !matches!(edit, Some(Edit::Remove(_))) {
            self.ensure_own_hosts()?;
        }
        let mut revoked = Revoked::read(dir)?;
        let tokens = match edit {
            Some(Edit::Remove(name)) if revoked.has_name(name) && !self.has_token(name)? => None,
            Some(edit) => Some(edit.planned(&dir.join(TOKENS))?),
            None => None,
        };

        let marks = Marks::of(dir)?;
        let inspect = async |id: &NodeId| {
            machine::inspect(ssh, &self.cluster.nodes[id].host, id, &marks).await
        };
        let found = self.on_each_machine(inspect).await;
        if found.values().all(Result::is_err) {
            let reasons = found
                .into_iter()
                .filter_map(|(id, found)| Some((id, found.err()?)));
            return Err(NoMachine(reasons.collect()).into());
        }
        self.ensure_current(&found, &marks.revisions)?;
        for machine in found.values().flatten() {
            revoked.merge(&machine.revoked);
        }
        if let Some(Edit::Remove(name)) = edit {
            revoked.add(name, &read(&dir.join(TOKENS))?.unwrap_or_default());
            // another copy may have given the name to another token
            for machine in found.values().flatten() {
                revoked.add(name, &machine.tokens);
            }
        }

        let request = init::Request {
            dir: dir.clone(),
            change: Change::default(),
            single: false,
            renew: false,
            days: None,
            ringd: self.request.ringd.clone(),
        };
        let (tokens, now) = (tokens.as_deref(), Timestamp::now());
        let (init, copy) = if self.request.dry_run {
            let (init, copy) = init::run_on_copy(&request, tokens, &revoked, now)?;
            (init, Some(copy))
        } else {
            (init::run_locked(&request, tokens, &revoked, now)?, None)
        };
        Ok(Prepared {
            directory: self,
            found,
            revoked,
            copy,
            init,
        })
    }

    /// A machine has one `/etc/ringd`.
    fn ensure_own_hosts(&self) -> anyhow::Result<()> {
        let mut hosts = BTreeMap::new();
        for (id, Machine { host, .. }) in &self.cluster.nodes {
            if let Some(other) = hosts.insert(host.to_ascii_lowercase(), id) {
                return refuse(format!(
                    "{other} and {id} are both on {host}, and a machine gets the files of only one node. Move one \
                     with `ringmaster init {id}=HOST`, or drop one with `ringmaster init --remove NODE`"
                ));
            }
        }
        Ok(())
    }

    /// Refuses if a machine has files that this copy of the directory did not write.
    fn ensure_current(
        &self,
        found: &BTreeMap<NodeId, Result<Found, String>>,
        revisions: &Revisions,
    ) -> anyhow::Result<()> {
        let foreign = found.iter().filter_map(|(id, found)| {
            let manifest = found.as_ref().ok()?.manifest.as_ref()?;
            (!revisions.include(manifest)).then_some(id)
        });
        let foreign = with_commas(foreign);
        if foreign.is_empty() || self.request.overwrite {
            return Ok(());
        }
        refuse(format!(
            "another copy of {} has updated {foreign}, and this one lacks those changes. Get that copy, and make \
             your change there. If it is gone, as after a pipeline or `git restore`, use --overwrite, which discards \
             its changes",
            self.request.dir.display()
        ))
    }

    fn has_token(&self, name: &str) -> anyhow::Result<bool> {
        Ok(tokens_of(&self.request.dir)?
            .iter()
            .any(|entry| entry.name == name))
    }

    async fn on_each_machine<T>(&self, work: impl AsyncFn(&NodeId) -> T) -> BTreeMap<NodeId, T> {
        let work = &work;
        let each = self.cluster.nodes.keys();
        let each = each.map(|id| async move { (id.clone(), work(id).await) });
        stream::iter(each)
            .buffer_unordered(MACHINES_AT_ONCE)
            .collect()
            .await
    }
}

fn tokens_of(dir: &Path) -> anyhow::Result<Vec<tokens_file::Entry>> {
    let path = dir.join(TOKENS);
    tokens::entries(&read(&path)?.unwrap_or_default()).with_context(|| cannot("read", &path))
}

impl Prepared<'_> {
    /// Installs the files on the machines, and waits until their nodes report the tokens through `client`.
    pub async fn finish(self, client: &Client) -> anyhow::Result<Report> {
        let Directory {
            request, cluster, ..
        } = &self.directory;
        let dir = self.copy.as_ref().map_or(&request.dir, |copy| &copy.dir);
        let expected = tokens_file::summary(&tokens_of(dir)?);
        let install = async |id: &NodeId| {
            let found = self.found[id].as_ref().map_err(String::clone)?;
            let source = Path::new(NODES).join(id.as_str());
            let (machine, files) = (&cluster.nodes[id], dir.join(&source));
            let updated = machine::install(request, machine, found, &files, &self.revoked).await;
            // the copy on the machine is gone when the operator reads the message
            let shown = request.dir.join(source);
            updated.map_err(|why| why.replace(machine::COPY, &shown.to_string_lossy()))
        };
        let machines = self.directory.on_each_machine(install).await;
        Ok(members::confirm(client, &machines, &expected, request).await)
    }
}
