//! Derives the lifecycle from the facts. Pure.

use ringmaster_shared::{
    api::health::WaitingCause,
    member::{HAS_LEFT, IS_NO_MEMBER, Lifecycle},
};

use super::LifecycleState;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessPhase {
    /// Waiting for a start order.
    Standby,
    /// Opening the store and contacting the cluster.
    Starting,
    Running,
    Stopping,
}

/// This node's place in its current topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RingPlace {
    Outside,
    Joining,
    Settled,
    /// No longer a member.
    Departed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub phase: ProcessPhase,
    pub place: RingPlace,
    /// It has left with all its data handed over, and answers for some more seconds.
    pub lingers: bool,
    /// Started with `--join manual`: joins only by an operator's plan.
    pub waits_for_plan: bool,
    /// The data was lost and is being copied back.
    pub needs_refill: bool,
    /// Why the last attempt to copy data to this node failed.
    pub transfer_error: Option<String>,
    /// By how much this node's clock is wrong, if the majority of the members disagrees with it.
    pub wrong_clock: Option<String>,
    /// The reason of an operator's drain order.
    pub drained: Option<String>,
    /// Why the node refuses keys: it is alone in its cluster, and the ring of another one lists it.
    pub second_cluster: Option<String>,
    /// Why storage stopped.
    pub broken: Option<String>,
    /// An orderly shutdown waits for the requests in flight.
    pub awaits_requests: bool,
    /// Why the node stops.
    pub stop_reason: Option<String>,
    /// What the node waits for in its standby or its start.
    pub waiting_for: Option<(WaitingCause, String)>,
}

impl Facts {
    pub fn at(phase: ProcessPhase) -> Self {
        Self {
            phase,
            place: RingPlace::Outside,
            waits_for_plan: false,
            needs_refill: false,
            transfer_error: None,
            wrong_clock: None,
            drained: None,
            second_cluster: None,
            broken: None,
            awaits_requests: false,
            lingers: false,
            stop_reason: None,
            waiting_for: None,
        }
    }

    pub fn wait_for(&mut self, cause: WaitingCause, what: impl Into<Option<String>>) {
        self.waiting_for = what.into().map(|what| (cause, what));
    }
}

pub fn decide(facts: &Facts) -> LifecycleState {
    let (given, awaited) = facts.waiting_for.clone().unzip();
    let (lifecycle, waiting_for) = match facts.phase {
        ProcessPhase::Standby => (Lifecycle::Standby, awaited),
        ProcessPhase::Stopping => (Lifecycle::Draining, facts.stop_reason.clone()),
        ProcessPhase::Starting => (Lifecycle::Joining, awaited),
        ProcessPhase::Running => running(facts),
    };
    let has_departed = facts.place == RingPlace::Departed && facts.broken.is_none();
    let cause = match facts.phase {
        ProcessPhase::Stopping => WaitingCause::Stopping,
        ProcessPhase::Starting => given.unwrap_or(WaitingCause::Other),
        ProcessPhase::Running if has_departed && facts.lingers => WaitingCause::Left,
        ProcessPhase::Running if has_departed => WaitingCause::NoMember,
        ProcessPhase::Running if facts.second_cluster.is_some() => WaitingCause::SecondCluster,
        _ if lifecycle == Lifecycle::Recovering && !facts.needs_refill => WaitingCause::WrongClock,
        _ => WaitingCause::Other,
    };
    LifecycleState {
        lifecycle,
        waiting_for,
        cause,
        finishes_requests: finishes_requests(facts),
    }
}

/// The lifecycle with which a node introduces itself. Members admit every node that is `joining`, so one that waits
/// for a plan is a candidate to them from its join request on.
pub fn introduced(facts: &Facts) -> Lifecycle {
    let is_new = facts.phase == ProcessPhase::Starting && facts.place != RingPlace::Settled;
    if is_new && facts.waits_for_plan {
        return Lifecycle::Candidate;
    }
    decide(facts).lifecycle
}

/// Only a node that drains on an order does; not one that has failed or is no member.
fn finishes_requests(facts: &Facts) -> bool {
    let is_ordered = match facts.phase {
        ProcessPhase::Running => facts.drained.is_some(),
        ProcessPhase::Stopping => facts.awaits_requests,
        ProcessPhase::Standby | ProcessPhase::Starting => false,
    };
    let is_sound = facts.broken.is_none() && facts.second_cluster.is_none();
    is_ordered && is_sound && facts.place == RingPlace::Settled
}

fn running(facts: &Facts) -> (Lifecycle, Option<String>) {
    let copying = |wait: &str| match &facts.transfer_error {
        Some(why) => format!("{wait}; {why}"),
        None => wait.to_owned(),
    };
    if let Some(why) = facts.broken.as_ref().or(facts.second_cluster.as_ref()) {
        return (Lifecycle::Draining, Some(why.clone()));
    }
    match facts.place {
        RingPlace::Departed => {
            let why = if facts.lingers {
                HAS_LEFT[0]
            } else {
                IS_NO_MEMBER
            };
            return (Lifecycle::Draining, Some(why.into()));
        }
        RingPlace::Outside if facts.waits_for_plan => {
            let wait = "an operator's plan to admit it";
            return (Lifecycle::Candidate, Some(wait.into()));
        }
        RingPlace::Outside => {
            let wait = "the members of the ring to admit this node";
            return (Lifecycle::Joining, Some(wait.into()));
        }
        RingPlace::Joining => {
            let wait = "its partitions to be copied to it";
            return (Lifecycle::Joining, Some(copying(wait)));
        }
        RingPlace::Settled => {}
    }
    if let Some(reason) = &facts.drained {
        return (Lifecycle::Draining, Some(reason.clone()));
    }
    if facts.needs_refill {
        let wait = "its data to be copied back from the other replicas";
        return (Lifecycle::Recovering, Some(copying(wait)));
    }
    if let Some(wrong) = &facts.wrong_clock {
        let wait = format!("its clock to be corrected: {wrong}");
        return (Lifecycle::Recovering, Some(wait));
    }
    if let Some((_, members)) = &facts.waiting_for {
        return (Lifecycle::Joining, Some(members.clone()));
    }
    (Lifecycle::Serving, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifecycle_follows_from_the_facts() {
        let running = Facts::at(ProcessPhase::Running);
        let settled = Facts {
            place: RingPlace::Settled,
            ..running.clone()
        };
        let edit = |f: &Facts, change: fn(&mut Facts)| {
            let mut f = f.clone();
            change(&mut f);
            f
        };
        let drained = edit(&settled, |f| f.drained = Some("ordered".into()));
        let cases = [
            (Facts::at(ProcessPhase::Standby), Lifecycle::Standby),
            (Facts::at(ProcessPhase::Starting), Lifecycle::Joining),
            (running.clone(), Lifecycle::Joining),
            (
                edit(&running, |f| f.place = RingPlace::Joining),
                Lifecycle::Joining,
            ),
            (settled.clone(), Lifecycle::Serving),
            (
                edit(&settled, |f| f.waits_for_plan = true),
                Lifecycle::Serving,
            ),
            (
                edit(&running, |f| f.waits_for_plan = true),
                Lifecycle::Candidate,
            ),
            (
                edit(&running, |f| f.place = RingPlace::Departed),
                Lifecycle::Draining,
            ),
            (
                edit(&settled, |f| f.needs_refill = true),
                Lifecycle::Recovering,
            ),
            (
                edit(&settled, |f| {
                    f.wait_for(WaitingCause::Other, "b".to_owned());
                }),
                Lifecycle::Joining,
            ),
            (
                edit(&settled, |f| f.wrong_clock = Some("2 years".into())),
                Lifecycle::Recovering,
            ),
            (drained.clone(), Lifecycle::Draining),
            (
                edit(&settled, |f| f.broken = Some("disk".into())),
                Lifecycle::Draining,
            ),
            (
                edit(&drained, |f| f.phase = ProcessPhase::Stopping),
                Lifecycle::Draining,
            ),
        ];
        for (facts, lifecycle) in cases {
            assert_eq!(decide(&facts).lifecycle, lifecycle, "{facts:?}");
        }
        assert_eq!(decide(&settled).waiting_for, None);
        let wrong_clock = edit(&settled, |f| f.wrong_clock = Some("2 years".into()));
        let wiped = edit(&wrong_clock, |f| f.needs_refill = true);
        let stopping = edit(&drained, |f| f.phase = ProcessPhase::Stopping);
        assert_eq!(decide(&wrong_clock).cause, WaitingCause::WrongClock);
        assert_eq!(decide(&wiped).cause, WaitingCause::Other);
        assert_eq!(decide(&drained).cause, WaitingCause::Other);
        assert_eq!(decide(&stopping).cause, WaitingCause::Stopping);
        let mut facts = Facts::at(ProcessPhase::Starting);
        facts.wait_for(WaitingCause::Seed, "a seed".to_owned());
        assert_eq!(decide(&facts).cause, WaitingCause::Seed);
        (facts.phase, facts.place) = (ProcessPhase::Running, RingPlace::Departed);
        assert_eq!(decide(&facts).cause, WaitingCause::NoMember);
        facts.lingers = true;
        assert_eq!(decide(&facts).cause, WaitingCause::Left);
    }

    #[test]
    fn only_a_sound_member_finishes_requests_while_it_drains() {
        let finishes = |changes: &[fn(&mut Facts)]| {
            let mut facts = Facts::at(ProcessPhase::Running);
            facts.place = RingPlace::Settled;
            for change in changes {
                change(&mut facts);
            }
            decide(&facts).finishes_requests
        };
        let drained = |f: &mut Facts| f.drained = Some("ordered".into());
        let stopping = |f: &mut Facts| f.phase = ProcessPhase::Stopping;
        let awaits = |f: &mut Facts| f.awaits_requests = true;
        assert!(finishes(&[drained]));
        assert!(finishes(&[stopping, awaits]));
        assert!(!finishes(&[drained, stopping]));
        assert!(!finishes(&[drained, |f| f.place = RingPlace::Departed]));
        assert!(!finishes(
            &[stopping, awaits, |f| f.broken = Some("disk".into())]
        ));
    }
}
