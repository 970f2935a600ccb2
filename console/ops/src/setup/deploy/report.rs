//! What `deploy` has achieved on each node, and what is left to the operator. Pure.

use std::collections::BTreeMap;

use ringmaster_shared::{
    id::NodeId,
    quorum::spare_replicas,
    settings::{self, TakesEffect},
    tokens_file::Entry,
};
use serde::Serialize;

use crate::{cluster::Cluster, doctor::fix::Operation, setup::update::Outcome};

/// A smaller ring has no quorum without a member, so it has no rolling restart.
const ROLLING_MEMBERS_MIN: usize = 3;

#[derive(Debug, Serialize)]
pub struct Report {
    /// Nothing was changed, and the report has what is expected to happen.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The nodes of the directory, and all other members.
    pub nodes: Vec<NodeReport>,
    /// The subcommands that apply the pending settings.
    #[serde(skip)]
    pub restarts: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct NodeReport {
    pub node_id: NodeId,
    /// Also true if no node has responded, and so the members are unknown.
    pub is_member: bool,
    #[serde(flatten)]
    pub state: State,
    /// Its machine had no settings of this node.
    pub is_first: bool,
    /// The files of its machine that were not up to date.
    pub files: Vec<Outcome>,
    /// The settings that it applies only at its next start.
    pub pending_settings: Vec<String>,
    #[serde(skip_serializing_if = "TokenChanges::is_empty")]
    pub tokens: TokenChanges,
}

/// How the tokens file of a machine has changed, by the names of the tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TokenChanges {
    pub added: Vec<String>,
    pub removed: Vec<String>,
    /// They have other permissions, or another expiry.
    pub changed: Vec<String>,
    /// Added tokens with the name of a revoked one whose hash is unknown.
    pub possibly_revoked: Vec<String>,
}

impl TokenChanges {
    pub(super) fn between(
        old: &[Entry],
        new: &[Entry],
        may_be_revoked: impl Fn(&str) -> bool,
    ) -> Self {
        let id = |entry: &Entry| (entry.name.clone(), entry.hash);
        let mut old: BTreeMap<_, _> = old.iter().map(|entry| (id(entry), entry)).collect();
        let mut changes = Self::default();
        for entry in new {
            match old.remove(&id(entry)) {
                None => changes.added.push(entry.name.clone()),
                Some(old) if old.fingerprint() == entry.fingerprint() => {}
                Some(_) => changes.changed.push(entry.name.clone()),
            }
        }
        changes.removed = old.into_keys().map(|(name, _)| name).collect();
        let added = changes.added.iter().cloned();
        changes.possibly_revoked = added.filter(|name| may_be_revoked(name)).collect();
        changes
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum State {
    /// Its machine has the files, and it reports the tokens of the directory.
    Confirmed {
        /// False while it also serves clients without a valid token.
        enforces_tokens: bool,
    },
    /// Its machine has the files, and it does not run there.
    Stopped {
        start: String,
        /// The address of its previous machine, if it still runs there.
        runs_at: Option<String>,
    },
    /// Its machine has the files, but it does not report the tokens of the directory.
    Unconfirmed { reason: String },
    /// Its machine may lack the files.
    Missed { reason: String },
}

impl NodeReport {
    /// Whether a client may find other tokens there than the directory has. A new node reads them at its start.
    pub fn may_have_other_tokens(&self) -> bool {
        match &self.state {
            State::Confirmed { .. } => false,
            State::Stopped { runs_at, .. } => self.is_member || runs_at.is_some(),
            State::Unconfirmed { .. } | State::Missed { .. } => true,
        }
    }

    pub fn may_accept_revoked_tokens(&self) -> bool {
        self.may_have_other_tokens()
            || self.state
                == State::Confirmed {
                    enforces_tokens: false,
                }
    }
}

impl Report {
    /// Every machine has its files, and every running node uses their tokens.
    pub fn is_complete(&self) -> bool {
        let mut states = self.nodes.iter().map(|node| &node.state);
        states.all(|state| matches!(state, State::Confirmed { .. } | State::Stopped { .. }))
    }
}

/// The subcommands that apply the pending settings. If one would be refused, it is `doctor`, which has the steps before.
pub(super) fn restarts(nodes: &[NodeReport], cluster: &Cluster) -> Vec<String> {
    let pending = nodes
        .iter()
        .filter(|node| !node.pending_settings.is_empty());
    let keys = pending.clone().flat_map(|node| &node.pending_settings);
    let rules: Vec<TakesEffect> = keys
        .map(|key| match settings::find(key) {
            // a wrong address cuts the paths that a rolling restart needs
            _ if key == "advertise" => TakesEffect::Alone,
            Some(setting) => setting.takes_effect,
            None => TakesEffect::AnyRestart,
        })
        .collect();
    let is_alone = rules.is_empty()
        || rules.contains(&TakesEffect::Alone)
        || cluster.ring_members().count() < ROLLING_MEMBERS_MIN;
    let factor = cluster
        .topology
        .as_ref()
        .map(|ring| ring.replication_factor);
    let restarts = if is_alone {
        let alone = |id: &NodeId| (Operation::Restart(id.clone()), id.to_string());
        pending.map(|node| alone(&node.node_id)).collect()
    } else if factor.is_some_and(|factor| spare_replicas(factor.into()) == 0) {
        vec![(Operation::CleanRestart, "--clean".to_owned())]
    } else {
        vec![(Operation::RollingRestart, "--rolling".to_owned())]
    };
    let needs_more =
        |rule: &TakesEffect| !matches!(rule, TakesEffect::AnyRestart | TakesEffect::Alone);
    if rules.iter().any(needs_more)
        || restarts
            .iter()
            .any(|(restart, _)| restart.unmet(cluster).is_some())
    {
        return vec!["doctor".to_owned()];
    }
    let command = |(_, which): (_, String)| format!("restart {which} --yes");
    restarts.into_iter().map(command).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, id};

    fn proposed(cluster: &Cluster, pending: &str) -> String {
        let node = NodeReport {
            node_id: id("node-1"),
            is_member: true,
            state: State::Confirmed {
                enforces_tokens: true,
            },
            is_first: false,
            files: Vec::new(),
            tokens: TokenChanges::default(),
            pending_settings: pending.split_whitespace().map(str::to_owned).collect(),
        };
        restarts(&[node], cluster).join("; ")
    }

    #[test]
    fn the_restart_follows_the_settings_and_the_size_of_the_ring() {
        for (members, pending, restarts) in [
            (3, "", ""),
            (3, "limits.value_bytes", "restart --rolling --yes"),
            (3, "of_a_later_release", "restart --rolling --yes"),
            (2, "limits.value_bytes", "restart node-1 --yes"),
            (3, "log_level port", "restart node-1 --yes"),
            (3, "advertise", "restart node-1 --yes"),
            (3, "log_level data_dir", "doctor"),
        ] {
            let found = proposed(&fixture::cluster(members), pending);
            assert_eq!(found, restarts, "{members} {pending}");
        }
    }

    #[test]
    fn no_restart_is_proposed_that_would_be_refused() {
        for pending in ["log_level", "port"] {
            assert_eq!(proposed(&fixture::one_dead().cluster, pending), "doctor");
        }
        for factor in [1, 2] {
            let mut cluster = fixture::cluster(3);
            cluster
                .topology
                .as_mut()
                .expect("a ring")
                .replication_factor = factor;
            assert_eq!(proposed(&cluster, "log_level"), "restart --clean --yes");
        }
    }
}
