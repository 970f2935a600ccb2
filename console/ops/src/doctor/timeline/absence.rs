//! The sentence for one start or absence of a node. It is trouble only while the node is not back.

use std::time::Duration;

use jiff::Timestamp;
use ringmaster_shared::{
    event::{AdminCommand, EventCode as C},
    id::NodeId,
    member::Lifecycle,
};

use super::{
    Present, State, Summary,
    occurrence::{Kind, Phase, replayed_hints},
    threads::Thread,
};
use crate::format;

pub(super) fn summary(thread: &Thread, node: &NodeId, present: &Present) -> Summary {
    let is_current = !thread.is_over && !present.is_gone(node);
    let delivered = replayed_hints(thread.reports(C::HintsReplayed));
    let has_pending_hints = match &present.facts {
        Some(facts) => facts.with_pending_hints.contains(node),
        None => thread.has(C::HintsStored) && delivered == 0,
    };
    let absence = Absence {
        thread,
        node,
        delivered,
        is_behind: is_current && has_pending_hints,
        lasts: is_current && !present.serves(node),
    };
    match thread.end {
        Some(back) => absence.ended(back),
        None => absence.open(),
    }
}

struct Absence<'a> {
    thread: &'a Thread,
    node: &'a NodeId,
    /// Hints.
    delivered: u64,
    is_behind: bool,
    /// Whether the node is still not serving, as far as the console knows.
    lasts: bool,
}

impl Absence<'_> {
    fn says(&self, time: Timestamp, state: State, what: &str) -> Summary {
        Summary::new(time, state, format!("{} {what}", self.node))
    }

    fn has_stopped(&self) -> bool {
        self.thread.has(C::MemberStopped) || self.thread.has(C::NodeStopping)
    }

    fn was(&self, lifecycle: Lifecycle) -> bool {
        let mut all = self.thread.all();
        all.any(|o| o.kind == Kind::Lifecycle(lifecycle))
    }

    fn open(&self) -> Summary {
        use State::{Error, Note, UnderWay, Warning};
        let thread = self.thread;
        let died = thread.find(C::MemberDead);
        let time = died.unwrap_or(thread.first()).time;
        let (state, now, past) = match thread.lifecycle() {
            Some(Lifecycle::Recovering) => (UnderWay, "is recovering its data", "lost its data"),
            Some(Lifecycle::Candidate) if died.is_none() => {
                (Note, "waits as a candidate", "started as a candidate")
            }
            _ if died.is_some() => (Error, "died", "was marked dead"),
            _ if thread.last().is(C::WaitingForSeed) => {
                (UnderWay, "waits for a seed", "waited for a seed")
            }
            Some(Lifecycle::Joining) => (UnderWay, "is starting", "started"),
            Some(Lifecycle::Standby) => (Warning, "is in standby", "entered standby"),
            _ if self.has_stopped() => (Warning, "stopped", "stopped"),
            _ if thread.has(C::MemberSuspected) => (Warning, "is suspected", "was suspected"),
            Some(Lifecycle::Draining) => (Warning, "is drained", "was drained"),
            _ => return self.without_absence(),
        };
        if self.lasts {
            self.says(time, state, now)
        } else {
            self.says(time, Note, past)
        }
    }

    /// The node never left, or the reports of that are lost.
    fn without_absence(&self) -> Summary {
        let thread = self.thread;
        let time = thread.first().time;
        let misses = thread.all().any(|o| Phase::of(o) == Some(Phase::Misses));
        let (state, what) = if self.is_behind && misses {
            (State::Warning, "misses writes")
        } else if self.delivered > 0 {
            let summary = self.says(time, State::Well, "missed writes, has caught up");
            let detailed = format!("{}: {}", summary.sentence, self.hints());
            return summary.detailed(detailed);
        } else if misses {
            (State::Note, "missed writes")
        } else if thread.has(C::ClusterFounded) {
            (State::Done, "founded the cluster")
        } else if thread.has(C::PartitionsFilled) {
            (State::Done, "has copied its partitions")
        } else if thread.has(C::MemberRestarted) {
            (State::Note, "restarted")
        } else if thread.has(C::NodeStarted) || self.was(Lifecycle::Joining) {
            (State::Note, "started")
        } else if thread.has(C::ClusterJoined) {
            (State::Note, "was admitted to the cluster")
        } else if thread.has(C::StorageRecovered) {
            (State::Note, "recovered its store")
        } else if thread.has(C::SelfRefuted) {
            (State::Note, "refuted a suspicion")
        } else if let Some(order) = thread.first().order_summary() {
            let order = order.trim_start_matches("to ");
            return self.says(time, State::Note, &format!("was ordered to {order}"));
        } else if thread.has(C::MemberJoined) {
            (State::Note, "made contact with the members")
        } else if thread.end.is_some() {
            (State::Well, "is serving")
        } else {
            (State::Note, "was reported as suspected")
        };
        self.says(time, state, what)
    }

    fn hints(&self) -> String {
        let hints = format::plural(self.delivered as usize, "hint");
        format!("{hints} delivered")
    }

    fn ended(&self, back: Timestamp) -> Summary {
        let thread = self.thread;
        let left = thread.all().find(|o| Phase::of(o) == Some(Phase::Leaves));
        let mut returns = thread.reports(C::MemberReturned);
        let reported = returns.find_map(|r| r.details["after_ms"].as_u64());
        let away = left.map(|left| format::between(left.time, back));
        let Some(away) = away.or(reported.map(Duration::from_millis)) else {
            return self.without_absence();
        };
        let away = format::age(away);
        let was_down = thread.has(C::MemberDead) || self.has_stopped() || left.is_none();
        let command = left.and_then(|o| Some(&o.order()?.command));
        let (state, what) = if command == Some(&AdminCommand::Restart) && !thread.has(C::MemberDead)
        {
            (State::Done, format!("restarted in {away}"))
        } else if was_down || self.was(Lifecycle::Standby) {
            (State::Well, format!("is back after {away}"))
        } else if thread.has(C::MemberSuspected) {
            let summary = self.says(back, State::Well, &format!("was suspected for {away}"));
            let detailed = format!("{} and answered again", summary.sentence);
            return summary.detailed(detailed);
        } else {
            (State::Well, format!("was drained for {away}"))
        };
        if thread.is_recovering() && self.lasts {
            self.says(back, State::UnderWay, "is back and recovering its data")
        } else if self.is_behind {
            self.says(back, State::UnderWay, &format!("{what}, catching up"))
        } else if thread.has(C::PartitionsFilled) {
            self.says(back, state, &format!("{what}, data recovered"))
        } else if self.delivered > 0 {
            let detailed = format!("{} {what} and has caught up: {}", self.node, self.hints());
            let summary = self.says(back, state, &format!("{what}, has caught up"));
            summary.detailed(detailed)
        } else {
            self.says(back, state, &what)
        }
    }
}
