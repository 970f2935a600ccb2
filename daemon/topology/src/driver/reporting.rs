//! Events about a ring change that stalls or is aborted, each once per epoch.

use std::collections::BTreeSet;

use ringd_base::list;
use ringmaster_shared::{event::EventCode, id::NodeId, topology::Topology};

use super::{Driver, Environment, STALLED_AFTER};
use crate::transition::{self, GAINER_DOWN_MAX, ObservedMember};

impl<A: Environment> Driver<A> {
    pub(super) fn report_once(&mut self, message: String, code: EventCode) {
        if self.reported.len() < 100 && self.reported.insert(message.clone()) {
            self.handle.inner.events.warn(code, None, message);
        }
    }

    pub(super) fn report_abort(&mut self, topology: &Topology, sightings: &[ObservedMember]) {
        let down = transition::needed_but_down(&self.situation(topology, sightings));
        let message = format!(
            "aborting the ring change of epoch {}: {} has to copy partitions, but has been down for {} s",
            topology.epoch,
            list::with_commas(&down),
            GAINER_DOWN_MAX.as_secs()
        );
        self.report_once(message, EventCode::RingChangeStalled);
    }

    pub(super) fn report_revert(&mut self, topology: &Topology) {
        let answered = self.progress.iter();
        let lost = answered.filter(|(_, p)| !p.filled).map(|(id, _)| id);
        let message = format!(
            "aborting the ring change of epoch {}: {} lost data that the previous replicas still have; \
             retry the change when it has recovered",
            topology.epoch,
            list::with_commas(lost.collect::<BTreeSet<_>>())
        );
        self.report_once(message, EventCode::RingChangeStalled);
    }

    pub(super) fn report_stall(&mut self, topology: &Topology, whom: &BTreeSet<NodeId>) {
        if self.epoch_since.elapsed() < STALLED_AFTER || self.stall_reported {
            return;
        }
        self.stall_reported = true;
        let why = |id: &NodeId| match self.progress.get(id) {
            None => "does not answer",
            Some(p) if p.settled < topology.epoch => "still serves requests of an earlier epoch",
            Some(p) if !p.filled => "is still copying its data",
            Some(_) => "is ready",
        };
        let each: Vec<String> = whom.iter().map(|id| format!("{id} {}", why(id))).collect();
        let message = format!(
            "the ring change of epoch {} is waiting: {}",
            topology.epoch,
            each.join(", ")
        );
        let events = &self.handle.inner.events;
        events.warn(EventCode::RingChangeStalled, None, message);
    }
}

/// Why no majority votes; `abstain`: voters that respond, but lost their acceptor state.
pub(crate) fn no_majority(topology: &Topology, abstain: &BTreeSet<NodeId>) -> String {
    let voters: BTreeSet<NodeId> = topology.voters().into_iter().collect();
    let (needed, count) = (topology.voter_majority(), voters.len());
    let voters = list::with_commas(&voters);
    if abstain.is_empty() {
        return format!(
            "no majority of its voters responds ({needed} of {count} needed: {voters})"
        );
    }
    let reason = if abstain.len() == 1 {
        "lost its data directory and does not vote yet"
    } else {
        "lost their data directories and do not vote yet"
    };
    format!(
        "no majority of its voters votes ({needed} of {count} needed: {voters}); {} {reason}",
        list::with_commas(abstain)
    )
}
