//! Recovery of lost data that is blocked until an operator accepts a loss.
//!
//! A replica that lost its data must not serve reads before it has scanned enough others: no write may
//! have been acknowledged only by itself and the unscanned ones. If another replica of the partition
//! lost its data as well, both would wait for each other for ever. Acknowledged writes may be missing
//! on the remaining replicas, so only an operator can decide to continue with their data.
//!
//! [`DataRecovery`] shows the blocked recovery and takes the decision. It is not kept across a restart,
//! because the decision is about the state of the cluster at that time.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use parking_lot::Mutex;
use ringd_base::list;
use ringd_gossip::recovering::RecoveringMembers;
use ringd_storage::Fallback;
use ringmaster_shared::{
    event::{EventCode, Severity},
    export::{SALVAGE_FILE, SALVAGE_WARNING},
    id::{NodeId, PartitionId},
    member::MemberStatus,
    topology::Topology,
};
use serde_json::json;
use tokio::sync::Notify;

use super::Sources;
use crate::context::ReplicationContext;

/// Replicas that lost their data and block each other's recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedRecovery {
    /// The other members that cannot supply data.
    pub with: BTreeSet<NodeId>,
    /// Partitions with too few intact replicas.
    pub partitions: usize,
    /// Of those, partitions without any intact replica.
    pub empty: usize,
    /// This node would continue with the store that it has set aside.
    pub has_fallback: bool,
}

impl BlockedRecovery {
    /// The message for the operator of `me`.
    pub fn sentence(&self, me: &NodeId) -> String {
        let gone = match self.empty {
            0 => String::new(),
            n => format!("; {n} of them have no intact replica"),
        };
        let salvage = match self.empty {
            _ if self.has_fallback => "; it then also uses the store that it has set aside, which lacks only the latest writes".to_owned(),
            0 => String::new(),
            _ => format!(
                "; then copy the stores that they have set aside to one machine, and import the output of \
                 `ringd --salvage DIR --salvage DIR…`. {SALVAGE_WARNING}"
            ),
        };
        format!(
            "{} lost their data and block each other's recovery in {} partitions{gone}. Writes \
             that existed only on them are lost. To continue with the data that is left: \
             ringmaster refill --accept-loss --yes{salvage}",
            list::with_commas([me].into_iter().chain(&self.with)),
            self.partitions
        )
    }
}

/// The end of the message about data that no replica has. `set_aside`: the store that had it.
pub(super) fn way_out(set_aside: Option<&Path>) -> String {
    let salvage = set_aside.map(|store| {
        format!(
            ". To get back what the damaged store still holds, run `ringd --salvage {} > {SALVAGE_FILE}` and \
             `ringmaster import {SALVAGE_FILE} --yes`. {SALVAGE_WARNING}",
            store.display()
        )
    });
    let salvage = salvage.unwrap_or_else(|| ".".to_owned());
    format!("{salvage} If you have a backup, `ringmaster restore DIR` adds the missing keys")
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct DataRecovery {
    state: Arc<Mutex<RecoveryState>>,
    accepted_loss: Arc<Notify>,
}

#[derive(Default)]
struct RecoveryState {
    stuck: Option<BlockedRecovery>,
    /// The node waits for members that may return, so the operator need not decide.
    is_optional: bool,
    accepted: bool,
    unfilled: RecoveringMembers,
    /// All members that have blocked this recovery.
    have_blocked: BTreeSet<NodeId>,
    fallback: Option<Fallback>,
}

impl DataRecovery {
    /// The blocked recovery, if there is one that waits for the operator.
    pub fn stuck(&self) -> Option<BlockedRecovery> {
        let state = self.state.lock();
        state
            .stuck
            .clone()
            .filter(|_| !state.accepted && !state.is_optional)
    }

    /// Accepts the loss of writes that the other replicas do not have. `None` if no recovery is blocked.
    pub fn accept_loss(&self) -> Option<BlockedRecovery> {
        let mut state = self.state.lock();
        let stuck = state.stuck.clone()?;
        state.accepted = true;
        drop(state);
        self.accepted_loss.notify_one();
        Some(stuck)
    }

    /// The fallback of the recovery that is under way.
    pub fn fallback(&self) -> Option<Fallback> {
        self.state.lock().fallback.clone()
    }

    pub(super) fn show_fallback(&self, fallback: Option<Fallback>) {
        self.state.lock().fallback = fallback;
    }

    /// These members may serve by now, but they are not intact: their watermarks date from their new stores.
    pub(super) fn have_blocked(&self) -> BTreeSet<NodeId> {
        self.state.lock().have_blocked.clone()
    }

    /// The node has recovered.
    pub(super) fn end(&self) {
        *self.state.lock() = RecoveryState::default();
    }

    pub(super) async fn decided(&self) {
        self.accepted_loss.notified().await;
    }

    /// Updates the blocked recovery and returns whether its loss is accepted.
    pub(super) fn observe(&self, stuck: Option<BlockedRecovery>) -> bool {
        let blocking = stuck.iter().flat_map(|stuck| stuck.with.iter().cloned());
        self.state.lock().have_blocked.extend(blocking);
        self.update(stuck, false)
    }

    /// As [`Self::observe`], for a recovery that continues automatically if the members return.
    pub(super) fn offer(&self, stuck: Option<BlockedRecovery>) -> bool {
        self.update(stuck, true)
    }

    fn update(&self, stuck: Option<BlockedRecovery>, is_optional: bool) -> bool {
        let mut state = self.state.lock();
        state.is_optional = is_optional;
        // the operator accepted only the loss that was shown
        if stuck.is_none() || (state.stuck.is_some() && state.stuck != stuck) {
            state.accepted = false;
        }
        state.stuck = stuck;
        state.accepted
    }

    /// Other alive members that are known to have lost their data.
    pub(super) fn others_without_data(&self, ctx: &ReplicationContext) -> BTreeSet<NodeId> {
        let members = ctx.client.network.members();
        let mut lost = self.state.lock().unfilled.look(&members);
        let alive = members
            .iter()
            .filter(|m| m.state.status == MemberStatus::Alive)
            .map(|m| &m.state.id);
        let alive: BTreeSet<&NodeId> = alive.collect();
        lost.retain(|id| alive.contains(id) && id != ctx.me());
        lost
    }
}

pub(super) fn unreachable_members(ctx: &ReplicationContext, topology: &Topology) -> Vec<NodeId> {
    let members = topology.members.iter().map(|member| &member.id);
    members
        .filter(|id| *id != ctx.me() && !ctx.client.is_reachable(id))
        .cloned()
        .collect()
}

/// Finds the partitions in which replicas that lost their data block each other.
pub(super) fn stuck(
    topology: &Topology,
    me: &NodeId,
    partitions: &[PartitionId],
    lost: &BTreeSet<NodeId>,
) -> Option<BlockedRecovery> {
    let mut found = BlockedRecovery {
        with: BTreeSet::new(),
        partitions: 0,
        empty: 0,
        has_fallback: false,
    };
    for partition in partitions {
        let whole = Sources::of(topology, *partition, me, true);
        let without = whole.clone().without(lost);
        // with too few replicas to begin with, recovery does not wait
        if !whole.possible() || without.possible() {
            continue;
        }
        let all = whole.candidates();
        found
            .with
            .extend(all.into_iter().filter(|id| lost.contains(id)));
        found.partitions += 1;
        found.empty += usize::from(without.candidates().is_empty());
    }
    (found.partitions > 0).then_some(found)
}

/// Whether no epoch can be committed while the voters that lost their data abstain.
pub(super) fn needs_my_vote(topology: &Topology, me: &NodeId, lost: &BTreeSet<NodeId>) -> bool {
    let voters = topology.voters();
    let sure = voters.iter().filter(|id| *id != me && !lost.contains(*id));
    voters.contains(me) && sure.count() < topology.voter_majority()
}

pub(super) fn tell(ctx: &ReplicationContext, stuck: &BlockedRecovery) {
    let code = EventCode::RefillBlocked;
    if !ctx.should_report(code, None) {
        return;
    }
    let details = json!({
        "with": stuck.with, "partitions": stuck.partitions, "on_no_replica": stuck.empty,
        "has_fallback": stuck.has_fallback,
    });
    let subject = Some(ctx.me());
    let message = stuck.sentence(ctx.me());
    ctx.events
        .emit(code, Severity::Error, subject, message, details);
}
