//! The time for deadlines: that of this node and of up to two other members, so that one wrong clock does no harm.
//!
//! [`Readings`] decides, and is pure. Each reading is taken after the question was asked and before it is answered.

use std::{sync::OnceLock, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::clock::Now;
use ringmaster_shared::{event::EventCode, id::NodeId};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::coordinator::{
    Inner, ReplicationError, names_with_reasons,
    protocol::readings::{Readings, Time},
};

/// For so long the last answer tells whether a value may be due.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);
/// How long two clocks that disagree wait for a third.
const THIRD_CLOCK_WAIT: Duration = Duration::from_secs(1);
/// How often the wall clock is checked for a jump, and how long that may wait for other members.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How often a starting node repeats the check while a write waits for it.
const RECHECK_EVERY: Duration = Duration::from_millis(25);
/// A clock that is further from two others is reported, in milliseconds.
const SKEW_REPORTED: u64 = 1000;

#[derive(Default)]
pub struct ClusterTime {
    last: Mutex<Option<Answer>>,
    /// When this node stops waiting for other clocks after its start. The first write that has to wait sets it.
    wait_ends: OnceLock<Instant>,
    /// Held by the one waiting write that repeats the check for all.
    rechecking: tokio::sync::Mutex<()>,
}

#[derive(Clone, Copy)]
struct Answer {
    time: Time,
    asked_at: Instant,
    /// This node's wall clock at that moment.
    own: u64,
}

impl Answer {
    fn age_ms(&self) -> u64 {
        u64::try_from(self.asked_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl ClusterTime {
    fn last(&self) -> Option<Answer> {
        *self.last.lock()
    }

    #[cfg(test)]
    pub fn has_waiting_write(&self) -> bool {
        self.rechecking.try_lock().is_err()
    }

    /// The time nearest to `own` that the last readings allow. One other clock cannot outvote this one.
    pub fn corrected(&self, own: u64) -> u64 {
        self.last().map_or(own, |last| {
            let age = last.age_ms();
            own.max(last.time.earlier + age).min(last.time.later + age)
        })
    }

    /// How far this node's clock was ahead at the last question, in milliseconds.
    pub fn offset_ms(&self) -> i64 {
        self.last().map_or(0, |last| last.time.offset_of(last.own))
    }
}

/// Refuses a time from which no `ttl` may count.
pub fn for_deadlines(time: Time) -> Result<Time, ReplicationError> {
    time.for_deadlines().map(|_| time).map_err(|difference| {
        ReplicationError::NoTime(format!(
            "only two members report their clocks, and these differ by {} s; correct the wrong one, or start a third member",
            difference / 1000
        ))
    })
}

impl Inner {
    /// About the time now, if this node has asked lately. It may be too late, so nothing expires by it.
    pub fn remembered_time(&self) -> Option<u64> {
        let last = self.time.last()?;
        let age = last.age_ms();
        // the monotonic clock stands still while the machine is suspended
        let by_wall_clock = self.ctx.replica.clock.wall_ms().abs_diff(last.own);
        let is_recent = u128::from(age.max(by_wall_clock)) < REMEMBERED_FOR.as_millis();
        is_recent.then_some(last.time.earlier + age)
    }

    /// The time by which to report what is left of a value's life. It needs no other node, and errs on the late side.
    pub fn time_to_show(&self) -> u64 {
        let last = self.time.last();
        last.map_or_else(
            || self.ctx.replica.clock.wall_ms(),
            |last| last.time.later + last.age_ms(),
        )
    }

    /// The moment from which a `ttl` counts.
    pub async fn time_for_deadlines(&self, until: Instant) -> Result<Now, ReplicationError> {
        if !self.ctx.replica.clock.is_checked() {
            self.resolve_clock_doubt(until).await?;
        }
        let time = for_deadlines(self.ask_time(until).await?)?;
        Ok(Now {
            ms: time.later,
            uncertainty_ms: time.later.saturating_sub(time.earlier),
        })
    }

    /// A time by which values may be due: the remembered one if there is one.
    pub async fn estimate_time(&self, until: Instant) -> Result<u64, ReplicationError> {
        match self.remembered_time() {
            Some(now) => Ok(now),
            None => Ok(self.ask_time(until).await?.earlier),
        }
    }

    pub async fn keep_checking_clock(&self) {
        let clock = &self.ctx.replica.clock;
        // also if the node stops first
        let _ended = clock.first_check.clone().drop_guard();
        let mut members = self.ctx.client.network.watch();
        loop {
            self.check_clock(Instant::now() + CHECK_EVERY).await;
            if self.topology().is_err() {
                clock.first_check.cancel();
            }
            tokio::select! {
                () = sleep(CHECK_EVERY) => {}
                Ok(()) = members.changed(), if !clock.is_checked() => {}
            }
        }
    }

    /// Checks a clock that is in doubt, before a write takes a timestamp, a round or a deadline from it.
    ///
    /// After a start, one contradicting member proves nothing, and the third may be about to start. So writes wait
    /// for it, once and for at most `clock_check_wait`. Then the node trusts its own clock: with the time of a slow
    /// member, its timestamps could be below those of its previous process.
    pub async fn resolve_clock_doubt(&self, deadline: Instant) -> Result<(), ReplicationError> {
        let (clock, wait) = (&self.ctx.replica.clock, self.ctx.settings.clock_check_wait);
        // Without other members, a write that needs a quorum fails at once. It must not use up the wait.
        let may_wait = !clock.is_checked() && self.reaches_another_member();
        let wait_ends =
            may_wait.then(|| *self.time.wait_ends.get_or_init(|| Instant::now() + wait));
        self.check_clock(deadline).await;
        let Some(until) = wait_ends.map(|ends| ends.min(deadline)) else {
            return Ok(());
        };
        let rechecking = async {
            let _turn = self.time.rechecking.lock().await;
            while !clock.is_checked() {
                sleep(RECHECK_EVERY).await;
                self.check_clock(until).await;
            }
        };
        let _ = timeout_at(until, rechecking).await;
        if clock.is_checked() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(ReplicationError::NoTime(format!(
                "{} has just started, and waits for other members to confirm its clock; retry, or use another node",
                self.ctx.me()
            )));
        }
        clock.trust_if_unchecked();
        tracing::warn!(
            "no other member confirmed this node's clock within {wait:?}; using it for timestamps. Check the clocks of all members"
        );
        Ok(())
    }

    fn reaches_another_member(&self) -> bool {
        self.topology().is_ok_and(|ring| {
            let others = ring.members.iter().map(|member| member.id.clone());
            let reach = self.reach_of(others.filter(|id| id != self.ctx.me()).collect());
            reach
                .order
                .iter()
                .any(|id| !reach.unreachable.contains_key(id))
        })
    }

    /// Updates the [trusted time](crate::clock::trusted). It asks other members only after a start or a jump.
    async fn check_clock(&self, deadline: Instant) {
        let (clock, Ok(ring)) = (&self.ctx.replica.clock, self.topology()) else {
            return;
        };
        let at = clock.moment();
        if !clock.time().needs_others(at) {
            return clock.adjust(|time| time.trust(at));
        }
        let others = ring
            .members
            .iter()
            .filter(|member| member.id != *self.ctx.me());
        // then a member keeps its own time, and a new node takes that of the member
        let has_no_third = others.count() < 2 && !clock.is_checked();
        if has_no_third
            && ring
                .settled_members()
                .any(|member| member.id == *self.ctx.me())
        {
            return clock.trust_if_unchecked();
        }
        let answer = self
            .ask_time(deadline.min(Instant::now() + CHECK_EVERY))
            .await;
        clock.adjust(|time| {
            time.has_asked = true;
            if let Ok(Time { earlier, later }) = answer {
                time.compare(at, earlier, if has_no_third { earlier } else { later });
            }
        });
    }

    /// Asks the fastest other member, and further ones if it is late or disagrees.
    pub async fn ask_time(&self, until: Instant) -> Result<Time, ReplicationError> {
        let (ctx, topology) = (&self.ctx, self.topology()?);
        let others = topology.members.iter().map(|member| member.id.clone());
        let others: Vec<NodeId> = others.filter(|id| id != ctx.me()).collect();
        let is_alone = others.is_empty();
        let reach = self.reach_of(others);
        let mut missing = reach.unreachable.clone();
        let mut reserve = reach
            .order
            .iter()
            .filter(|id| !reach.unreachable.contains_key(*id));
        let ask = |id: NodeId| async move {
            let sent = Instant::now();
            let answer = ctx
                .client
                .ask_without_timer(&id, Class::Data, 0, Request::Clock, until)
                .await;
            if answer.is_ok() {
                self.selector.answered(&id, sent.elapsed());
            }
            (
                id,
                expect_response!(answer, Response::Clock { unix_ms } => unix_ms),
            )
        };
        let (asked_at, own) = (Instant::now(), ctx.replica.clock.wall_ms());
        let (mut readings, mut calls) = (
            Readings::new(ctx.me().clone(), own),
            FuturesUnordered::new(),
        );
        let mut until = until;
        while !readings.are_enough() && Instant::now() < until {
            let next = reserve.next();
            let patience = next.map(|id| self.selector.hedge_delay(std::slice::from_ref(id)));
            calls.extend(next.cloned().map(ask));
            let hedge_at = patience.map_or(until, |patience| until.min(Instant::now() + patience));
            tokio::select! {
                biased;
                answer = calls.next() => match answer {
                    Some((id, Ok(unix_ms))) => {
                        readings.add(id, unix_ms);
                        until = until.min(Instant::now() + THIRD_CLOCK_WAIT);
                    }
                    Some((id, Err(error))) => drop(missing.insert(id, error.why())),
                    None => break,
                },
                () = sleep_until(hedge_at) => {
                    if let Some(id) = next {
                        self.selector.late(id);
                        missing.insert(id.clone(), "no answer in time".to_owned());
                    }
                }
            }
        }
        let time = readings.time(is_alone).ok_or_else(|| {
            let missing = names_with_reasons(&missing);
            ReplicationError::NoTime(format!(
                "no other member reports its clock; missing: {missing}"
            ))
        })?;
        let answer = Answer {
            time,
            asked_at,
            own,
        };
        *self.time.last.lock() = Some(answer);
        if let Some((id, offset)) = readings.outlier(SKEW_REPORTED + answer.age_ms()) {
            self.report_skew(id, offset);
        }
        Ok(time)
    }

    fn report_skew(&self, id: &NodeId, offset_ms: i64) {
        if !self.ctx.should_report(EventCode::ClockSkew, Some(id)) {
            return;
        }
        let side = if offset_ms > 0 { "ahead of" } else { "behind" };
        let seconds = Duration::from_millis(offset_ms.unsigned_abs()).as_secs_f64();
        let by = match seconds {
            ..120.0 => format!("{seconds:.1} s"),
            ..7_200.0 => format!("{:.0} min", seconds / 60.0),
            ..172_800.0 => format!("{:.0} h", seconds / 3_600.0),
            _ => format!("{:.0} days", seconds / 86_400.0),
        };
        let message = format!(
            "the clock of {id} is {by} {side} those of two other members; correct it: with a second wrong clock, values may expire early"
        );
        self.ctx
            .events
            .warn(EventCode::ClockSkew, Some(id), message);
    }
}
