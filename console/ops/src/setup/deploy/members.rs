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
    Request,
    machine::Updated,
    report::{NodeReport, Report, State, TokenChanges, restarts},
};
use crate::{
    cluster::same_address,
    collect::{Collector, Probes, Snapshot},
    setup::{
        layout::{CLUSTER, SEEDS, SETTINGS, TOKENS},
        update::Outcome,
    },
};

const POLL: Duration = Duration::from_millis(250);

/// Each machine after its update, or why that failed.
type Machines = BTreeMap<NodeId, Result<Updated, String>>;

/// Waits until the nodes of the updated machines report the summary `tokens`. A preview asks them once.
pub(super) async fn confirm(
    client: &Client,
    machines: &Machines,
    tokens: &str,
    request: &Request,
) -> Report {
    let began = Instant::now();
    loop {
        let snapshot = Collector::new(client).snapshot(Probes::None).await;
        let report = Case {
            machines,
            tokens,
            snapshot: snapshot.as_ref(),
            is_preview: request.dry_run,
        }
        .report();
        let is_awaited = |node: &NodeReport| matches!(node.state, State::Unconfirmed { .. });
        if !report.nodes.iter().any(is_awaited)
            || request.dry_run
            || began.elapsed() >= request.ssh.timeout
        {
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
    is_preview: bool,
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
                tokens: updated
                    .map_or_else(TokenChanges::default, |machine| machine.tokens.clone()),
                pending_settings: running
                    .map_or(Vec::new(), |machine| self.pending_settings(id, machine)),
            }
        };
        let nodes: Vec<NodeReport> = all.into_iter().map(node).collect();
        let cluster = self.snapshot.map(Snapshot::cluster).unwrap_or_default();
        Report {
            dry_run: self.is_preview,
            restarts: restarts(&nodes, &cluster),
            nodes,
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
        let mut files = machine.installed.files.iter();
        let tokens_file = files.find(|file| file.path.ends_with(TOKENS));
        let would_load = self.is_preview && tokens_file.is_some_and(Outcome::is_written);
        let is_current = !statuses.is_empty() && (would_load || statuses.iter().all(is_current));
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
            _ if tokens_file.is_some_and(|file| !file.is_written()) => {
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

    /// In a preview the node cannot report them, so those of this run count too. The seeds need no restart.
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

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::health::AccessStatus;

    use super::*;
    use crate::{
        fixture::procedure::{id, no_answer, snapshot},
        format::word,
        setup::install,
    };

    /// The state of `c`, and whether it may accept a revoked token. `facts` say how it differs from an updated member.
    fn judge(facts: &str) -> (String, bool) {
        let has = |fact: &str| facts.split(' ').any(|given| given == fact);
        let mut answers = snapshot(&["a", "c"], &[5, 5]).answers;
        for view in answers.iter_mut().flat_map(|answer| &mut answer.view) {
            let tokens = if has("old") { "old" } else { "new" };
            view.status
                .node
                .uniform
                .insert("tokens".to_owned(), tokens.to_owned());
            view.status.access = Some(AccessStatus {
                enforced: !has("open"),
                ..AccessStatus::default()
            });
            view.members
                .cluster_members
                .retain(|node, _| *node != id("c") || !has("forgotten"));
            view.ring
                .nodes
                .retain(|node| node.id != id("c") || !has("outside"));
        }
        if has("silent") {
            answers[1].view = Err(no_answer());
        }
        let machine = Updated {
            address: if has("moved") { "d:1" } else { "c:1" }.to_owned(),
            installed: install::Report {
                node_id: None,
                is_first: false,
                needs_restart: false,
                files: Vec::new(),
                revoked_tokens: Vec::new(),
            },
            tokens: TokenChanges::default(),
            start: has("inactive").then(String::new),
        };
        let machine = if has("missed") {
            Err(String::new())
        } else {
            Ok(machine)
        };
        let case = Case {
            machines: &Machines::from_iter((!has("unlisted")).then_some((id("c"), machine))),
            tokens: "new",
            snapshot: Ok(&Snapshot::of(answers)),
            is_preview: false,
        };
        let node = case.report().nodes.pop().expect("a node");
        assert_eq!(node.node_id, id("c"), "{facts}");
        let state = serde_json::to_value(&node.state).expect("JSON");
        (word(&state["state"]), node.may_accept_revoked_tokens())
    }

    #[test]
    fn only_an_updated_machine_with_a_node_that_reports_the_tokens_is_certain() {
        for (facts, state, is_in_doubt) in [
            ("", "confirmed", false),
            ("open", "confirmed", true),
            ("old", "unconfirmed", true),
            ("silent", "unconfirmed", true),
            ("missed", "missed", true),
            ("unlisted", "missed", true),
            ("unlisted silent forgotten", "missed", true),
            ("unlisted silent outside", "missed", true),
            ("inactive", "confirmed", false),
            ("inactive silent", "unconfirmed", true),
            ("inactive silent forgotten", "stopped", true),
            ("inactive silent forgotten outside", "stopped", false),
            ("inactive moved", "stopped", true),
            ("inactive moved old", "unconfirmed", true),
        ] {
            assert_eq!(judge(facts), (state.to_owned(), is_in_doubt), "{facts}");
        }
    }
}
