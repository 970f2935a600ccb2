//! Checks the result of `deploy` on the nodes themselves: a file in `/etc` does not prove that a node uses it.
//!
//! The members come from the ring and from gossip, because the directory may lack one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringmaster_client::{Client, Error as ClientError};
use ringmaster_shared::{api::health::StatusResponse, id::NodeId};
use tokio::time::{Instant, sleep};

use super::{
    machine::Updated,
    report::{NodeReport, Report, State},
};
use crate::{
    cluster::same_address,
    collect::{Collector, Probes, Snapshot},
    setup::layout::{CLUSTER, SEEDS, SETTINGS, TOKENS},
};

const POLL: Duration = Duration::from_millis(250);

/// Each machine after its update, or why that failed.
type Machines = BTreeMap<NodeId, Result<Updated, String>>;

/// Waits up to `time` until the nodes of the updated machines report the summary `tokens`.
pub(super) async fn confirm(
    client: &Client,
    machines: &Machines,
    tokens: &str,
    time: Duration,
) -> Report {
    let began = Instant::now();
    loop {
        let snapshot = Collector::new(client).snapshot(Probes::None).await;
        let report = Case {
            machines,
            tokens,
            snapshot: snapshot.as_ref(),
        }
        .report();
        let is_awaited = |node: &NodeReport| matches!(node.state, State::Unconfirmed { .. });
        if !report.nodes.iter().any(is_awaited) || began.elapsed() >= time {
            return report;
        }
        sleep(POLL).await;
    }
}

struct Case<'a> {
    machines: &'a Machines,
    tokens: &'a str,
    /// An error if no node has responded.
    snapshot: Result<&'a Snapshot, &'a ClientError>,
}

impl Case<'_> {
    fn report(&self) -> Report {
        let ring = self.snapshot.iter().flat_map(|snapshot| &snapshot.targets);
        let members: BTreeSet<&NodeId> =
            ring.map(|target| &target.id).chain(self.alive()).collect();
        let all: BTreeSet<&NodeId> = members
            .iter()
            .copied()
            .chain(self.machines.keys())
            .collect();
        let node = |id: &NodeId| {
            let updated = self
                .machines
                .get(id)
                .and_then(|machine| machine.as_ref().ok());
            let state = self.state(id);
            let running = updated.filter(|_| matches!(state, State::Confirmed { .. }));
            NodeReport {
                node_id: id.clone(),
                is_member: members.contains(id) || members.is_empty(),
                state,
                is_first: updated.is_some_and(|machine| machine.installed.is_first),
                files: updated.map_or(Vec::new(), |machine| machine.installed.files.clone()),
                pending_settings: running
                    .map_or(Vec::new(), |machine| self.pending_settings(id, machine)),
            }
        };
        Report {
            nodes: all.into_iter().map(node).collect(),
        }
    }

    /// The nodes that any node considers alive. A candidate, or the other side of a split brain, accepts tokens too.
    fn alive(&self) -> impl Iterator<Item = &NodeId> {
        let views = self.snapshot.into_iter().flat_map(Snapshot::all_views);
        let listed = views.flat_map(|(_, view)| view.members.cluster_members.values());
        listed
            .filter(|member| member.status.is_reachable())
            .map(|member| &member.node_id)
    }

    /// A node that moves may respond at two addresses.
    fn statuses(&self, id: &NodeId) -> Vec<&StatusResponse> {
        let views = self.snapshot.into_iter().flat_map(Snapshot::all_views);
        views
            .map(|(_, view)| &view.status)
            .filter(|status| status.node.id == *id)
            .collect()
    }

    fn state(&self, id: &NodeId) -> State {
        let machine = match self.machines.get(id) {
            Some(Ok(machine)) => machine,
            Some(Err(reason)) => {
                return State::Missed {
                    reason: reason.clone(),
                };
            }
            None => {
                let reason =
                    format!("{CLUSTER} lacks this member; add it with `ringmaster init {id}=HOST`");
                return State::Missed { reason };
            }
        };
        let statuses = self.statuses(id);
        let mut addresses = statuses.iter().map(|status| &status.node.address);
        let elsewhere = addresses.find(|at| !same_address(at, &machine.address));
        let is_down = statuses.is_empty() && self.alive().all(|alive| alive != id);
        let is_current = |status: &&StatusResponse| {
            status
                .node
                .uniform
                .get("tokens")
                .is_some_and(|own| own == self.tokens)
        };
        let is_current = !statuses.is_empty() && statuses.iter().all(is_current);
        let mut files = machine.installed.files.iter();
        let reason = match (&machine.start, elsewhere) {
            (Some(start), _) if is_down || (is_current && elsewhere.is_some()) => {
                return State::Stopped {
                    start: start.clone(),
                    runs_at: elsewhere.cloned(),
                };
            }
            _ if is_current => {
                let enforces = |status: &&StatusResponse| {
                    status.access.as_ref().is_some_and(|access| access.enforced)
                };
                return State::Confirmed {
                    enforces_tokens: statuses.iter().all(enforces),
                };
            }
            _ if statuses.is_empty() => self.silence(id),
            (Some(_), Some(at)) => {
                format!("it still runs at {at} with other tokens; stop it there")
            }
            _ if files.any(|file| file.path.ends_with(TOKENS) && !file.is_written()) => {
                format!("{TOKENS} was changed on its machine; --overwrite replaces that file")
            }
            _ => "it does not report the new tokens; check its setting tokens_file, and its log"
                .to_owned(),
        };
        State::Unconfirmed { reason }
    }

    fn silence(&self, id: &NodeId) -> String {
        let error = match self.snapshot {
            Ok(snapshot) => snapshot
                .target(id)
                .and_then(|target| snapshot.view_of(target).err()),
            Err(error) => Some(error.clone()),
        };
        let cause = error.map_or(String::new(), |error| format!(": {error}"));
        format!("it does not respond to this console{cause}")
    }

    /// A node of 0.6.0 or earlier does not report them, so those of this run count too. The seeds need no restart.
    fn pending_settings(&self, id: &NodeId, machine: &Updated) -> Vec<String> {
        let files = self
            .statuses(id)
            .into_iter()
            .filter_map(|status| status.node.config_file.as_ref());
        let written = machine
            .installed
            .files
            .iter()
            .filter(|file| file.path.ends_with(SETTINGS));
        let mut keys: BTreeSet<&String> = files.flat_map(|file| &file.changed).collect();
        keys.extend(written.flat_map(|file| &file.changed));
        keys.into_iter()
            .filter(|key| *key != SEEDS)
            .cloned()
            .collect()
    }
}
