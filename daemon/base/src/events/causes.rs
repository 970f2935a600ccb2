//! Which procedure an event belongs to: the one under way, if such a procedure causes events with that code. Pure.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::{
    event::{Event, EventCode},
    id::Epoch,
};

/// A process that a rolling restart begins has no lease. Its console renews the lease within this time.
const HANDOVER: Duration = Duration::from_secs(15);

/// The fields of an [`Event`] that name its cause.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cause {
    pub procedure: Option<String>,
    pub token: Option<String>,
}

impl Cause {
    /// A ring change has no ID of its own; its first epoch is the same on all nodes.
    pub fn ring_change(first: Epoch) -> Self {
        Self {
            procedure: Some(format!("ring-{first}")),
            token: None,
        }
    }
}

#[derive(Debug, Default)]
pub struct Causes {
    /// With the end of its lease.
    restart: Option<(Cause, Instant)>,
    ring_change: Option<Cause>,
}

impl Causes {
    /// Continues the restart that has just stopped the previous process, if any.
    pub(super) fn after(kept: &VecDeque<Event>, now: Instant, utc: Timestamp) -> Self {
        let mut latest = kept.iter().rev();
        let stop =
            latest.find(|e| matches!(e.code, EventCode::NodeStopping | EventCode::NodeStarted));
        let is_recent = |e: &&Event| utc.duration_since(e.time) < SignedDuration::from_secs(60);
        let stop = stop.filter(|e| e.code == EventCode::NodeStopping && e.procedure.is_some());
        let restart = stop.filter(is_recent).map(|stop| Cause {
            procedure: stop.procedure.clone(),
            token: stop.token.clone(),
        });
        Self {
            restart: restart.map(|cause| (cause, now + HANDOVER)),
            ring_change: None,
        }
    }

    /// This node holds the lease of a restart until then. Without a token, the known one stays.
    pub fn restart_until(&mut self, mut cause: Cause, until: Instant) {
        if let Some((known, _)) = self.restart.take()
            && known.procedure == cause.procedure
        {
            cause.token = cause.token.or(known.token);
        }
        self.restart = Some((cause, until));
    }

    pub fn end_restart(&mut self) {
        self.restart = None;
    }

    /// A change that is under way keeps its ID, also when its first step is repeated.
    pub fn begin_ring_change(&mut self, first: Epoch) {
        self.ring_change
            .get_or_insert_with(|| Cause::ring_change(first));
    }

    pub fn end_ring_change(&mut self) {
        self.ring_change = None;
    }

    pub fn of(&self, code: EventCode, now: Instant) -> Cause {
        use EventCode as Code;
        let restart = self.restart.as_ref().filter(|(_, until)| now < *until);
        let restart = restart.map(|(cause, _)| cause);
        let ring_change = self.ring_change.as_ref();
        let cause = match code {
            Code::RingChangeStarted
            | Code::RingChanged
            | Code::RingChangeStalled
            | Code::RingChangeAborted
            | Code::PartitionsFilled => ring_change,
            Code::LifecycleChanged => restart.or(ring_change),
            Code::OrderReceived
            | Code::NodeStarted
            | Code::NodeStopping
            | Code::StorageRecovered
            | Code::WaitingForSeed
            | Code::ClusterJoined
            | Code::MemberJoined
            | Code::MemberStopped
            | Code::MemberRestarted
            | Code::MemberReturned
            | Code::QuorumLost
            | Code::QuorumRegained
            | Code::HintsStored
            | Code::HintsReplayed => restart,
            _ => None,
        };
        cause.cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::id::NodeId;

    use super::*;
    use crate::events::Events;

    fn restart(token: Option<&str>) -> Cause {
        Cause {
            procedure: Some("r1".to_owned()),
            token: token.map(str::to_owned),
        }
    }

    #[test]
    fn a_procedure_claims_only_its_kinds_of_events_and_only_while_it_runs() {
        let (mut causes, now) = (Causes::default(), Instant::now());
        causes.restart_until(restart(Some("deploy")), now);
        causes.restart_until(restart(None), now + HANDOVER);
        causes.begin_ring_change(7);
        causes.begin_ring_change(8);
        let of = |code| causes.of(code, now);
        assert_eq!(of(EventCode::MemberStopped), restart(Some("deploy")));
        assert_eq!(of(EventCode::RingChanged), Cause::ring_change(7));
        assert_eq!(of(EventCode::MemberDead), Cause::default());
        let expired = causes.of(EventCode::MemberStopped, now + HANDOVER);
        assert_eq!(expired, Cause::default());
    }

    #[test]
    fn only_the_next_process_continues_a_restart() {
        let events = Events::new(NodeId::new("n").expect("valid"));
        let now = Instant::now();
        let next = |later_s| {
            let utc = Timestamp::now() + SignedDuration::from_secs(later_s);
            Causes::after(&events.newest(9).into(), now, utc).of(EventCode::NodeStarted, now)
        };
        let hour = Duration::from_secs(3600);
        events
            .causes()
            .restart_until(restart(Some("deploy")), now + hour);
        events.info(EventCode::NodeStopping, None, "");
        assert_eq!(next(0), restart(Some("deploy")));
        assert_eq!(next(60), Cause::default());
        events.info(EventCode::NodeStarted, None, "");
        assert_eq!(next(0), Cause::default());
    }
}
