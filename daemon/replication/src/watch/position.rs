//! Where one watcher stands in its cache, and which event it gets next.

use std::time::Duration;

use ringd_base::failpoints::broken;
use ringmaster_shared::api::watch::HEARTBEAT;

use super::{
    CacheId, Digest, Event, Lag, Place, Subject, Time, WatcherId,
    cache::{Cache, Links},
    contents::Change,
};

/// A cache that is further behind is stale.
const AGE_MAX: Duration = Duration::from_secs(10);
/// After a group of changes a watcher pauses this long for each watcher of its cache. So a busy key with many watchers
/// leaves processor time to the writers.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(25);
/// Timers are not finer.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Without state, the first answer of each replica is a gap. A new watcher waits this long to get one reset for all.
const FIRST_ANSWERS: Duration = Duration::from_millis(100);

pub struct Position {
    pub watcher: WatcherId,
    pub cache: CacheId,
    pub subject: Subject,
    joining: Option<Joining>,
    /// The number of the last change that the watcher has got.
    number: u64,
    /// The last number at the latest reset, which stands for the deletes up to there.
    reset_at: u64,
    gaps: u64,
    /// Since when it has been getting changes without reaching their end.
    behind_since: Option<Time>,
    sweep: Option<Sweep>,
    /// It has got events since the last `Synced` or `Stale`.
    has_news: bool,
    is_stale: bool,
    heartbeat_at: Time,
    paused_until: Time,
}

/// The watcher gets nothing from the cache before that is current up to `since`: it may have seen more elsewhere.
#[derive(Clone, Copy)]
struct Joining {
    since: Time,
    known: Option<Digest>,
}

/// A watcher that is slower than the writers would never reach the keys that change most, or the end. So it goes
/// through the keys that it lacks in the order of their places, and then has all that the cache had at the start.
struct Sweep {
    after: Option<Place>,
    /// Of the cache at the start.
    last_number: u64,
    current: Time,
    was_stale: bool,
    releases: u64,
}

pub enum Step {
    Event(Event),
    /// Nothing to send before this time, or before the wake-up.
    Wait(Time, Option<WakeUp>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WakeUp {
    pub on_change: bool,
    /// When the cache is current up to this time, or a poll fails.
    pub on_current: Option<Time>,
}

impl Position {
    /// `known` is the digest of what the watcher has.
    pub fn new(
        watcher: WatcherId,
        cache: CacheId,
        subject: Subject,
        known: Option<Digest>,
        now: Time,
    ) -> Self {
        Self {
            watcher,
            cache,
            subject,
            joining: Some(Joining { since: now, known }),
            number: 0,
            reset_at: 0,
            gaps: 0,
            behind_since: None,
            sweep: None,
            has_news: false,
            is_stale: false,
            heartbeat_at: now + HEARTBEAT,
            paused_until: Time::ZERO,
        }
    }

    pub fn next(&mut self, cache: &Cache, links: &Links, watchers: usize, now: Time) -> Step {
        match self.joining {
            Some(joining) => self.join(joining, cache, links, now),
            None if now < self.paused_until => Step::Wait(self.paused_until, None),
            None => {
                let event = self
                    .next_reset(cache)
                    .or_else(|| self.next_of_sweep(cache, links, now));
                let event = event.or_else(|| self.next_change(cache, now));
                event.map_or_else(|| self.at_end(cache, links, watchers, now), Step::Event)
            }
        }
    }

    fn join(&mut self, joining: Joining, cache: &Cache, links: &Links, now: Time) -> Step {
        let Joining { since, known } = joining;
        let barrier = if broken("watch-barrier") {
            Time::from_nanos(1)
        } else {
            since
        };
        let wake_up = Some(WakeUp {
            on_change: false,
            on_current: Some(since),
        });
        let reached = cache.reached();
        if reached.complete < barrier && (reached.current < barrier || !broken("gate-join-waits")) {
            let no_quorum = cache.missing_quorum(links, since);
            if now < self.heartbeat_at && (self.is_stale || no_quorum.is_none()) {
                return Step::Wait(self.heartbeat_at, wake_up);
            }
            let mut gate = cache.gate.iter();
            if no_quorum.is_none() && gate.any(|gate| gate.awaits_change_set()) {
                (self.is_stale, self.heartbeat_at) = (false, now + HEARTBEAT);
                return Step::Event(Event::Waiting);
            }
            return Step::Event(self.stale(no_quorum, cache, now));
        }
        let is_awaited = |replica| links.get(replica).is_some_and(|link| !link.is_paused());
        let mut sources = cache.sources.iter();
        if !self.subject.has_state
            && now < since + FIRST_ANSWERS
            && sources.any(|(replica, source)| !source.has_cursor && is_awaited(replica))
        {
            return Step::Wait(since + FIRST_ANSWERS, wake_up);
        }
        self.joining = None;
        let is_known = known == Some(cache.contents.digest()) || broken("watch-reset");
        if !self.subject.has_state || known.is_none() || !is_known {
            return Step::Event(self.reset(cache));
        }
        (self.number, self.has_news) = (cache.contents.last_number(), true);
        self.at_end(cache, links, 0, now)
    }

    fn reset(&mut self, cache: &Cache) -> Event {
        self.reset_at = cache.contents.last_number();
        self.number = if self.subject.has_state {
            0
        } else {
            self.reset_at
        };
        (self.gaps, self.has_news, self.sweep) = (cache.gaps, true, None);
        Event::Reset
    }

    fn next_reset(&mut self, cache: &Cache) -> Option<Event> {
        let has_gap = self.gaps != cache.gaps && !broken("watch-gap-reset");
        let has_missed = cache
            .contents
            .has_evicted_after(self.number.max(self.reset_at));
        (has_gap || has_missed).then(|| self.reset(cache))
    }

    /// A reset stands for the deletes before it.
    fn event_for(&self, number: u64, change: &Change) -> Option<Event> {
        let is_sent = change.has_value || number > self.reset_at || self.subject.scope.is_key();
        is_sent.then(|| Event::Changed(change.state.clone()))
    }

    fn next_change(&mut self, cache: &Cache, now: Time) -> Option<Event> {
        let event = cache
            .contents
            .changes_after(self.number)
            .find_map(|(number, change)| {
                self.number = *number;
                self.event_for(*number, change)
            })?;
        self.has_news = true;
        self.behind_since.get_or_insert(now);
        Some(event)
    }

    fn next_of_sweep(&mut self, cache: &Cache, links: &Links, now: Time) -> Option<Event> {
        let contents = &cache.contents;
        self.behind_since
            .filter(|since| now > *since + HEARTBEAT && !broken("watch-sweep"))?;
        let mut sweep = self.sweep.take().unwrap_or_else(|| Sweep {
            after: None,
            last_number: contents.last_number(),
            current: cache.current(),
            was_stale: now > cache.current() + AGE_MAX,
            releases: cache.releases(),
        });
        let next = contents
            .changes_by_place(self.number, sweep.after.as_ref())
            .find_map(|(place, number, change)| {
                Some((place.clone(), self.event_for(number, change)?))
            });
        if let Some((place, event)) = next {
            sweep.after = Some(place);
            self.sweep = Some(sweep);
            return Some(event);
        }
        (self.number, self.behind_since) = (sweep.last_number, None);
        // it has only the later keys of a change set that was released on the way
        let may_have_half = sweep.releases != cache.releases() && !broken("gate-sweep");
        if self.number == contents.last_number() || may_have_half {
            return None;
        }
        Some(if sweep.was_stale {
            self.stale(cache.missing_quorum(links, Time::ZERO), cache, now)
        } else {
            self.synced(None, sweep.current, now)
        })
    }

    /// The watcher has all changes of the cache.
    fn at_end(&mut self, cache: &Cache, links: &Links, watchers: usize, now: Time) -> Step {
        self.behind_since = None;
        let is_due = now >= self.heartbeat_at;
        if now > cache.current() + AGE_MAX {
            if is_due || !self.is_stale {
                return Step::Event(self.stale(
                    cache.missing_quorum(links, Time::ZERO),
                    cache,
                    now,
                ));
            }
        } else if is_due || self.has_news || self.is_stale {
            let pause = PAUSE_PER_WATCHER * u32::try_from(watchers).unwrap_or(u32::MAX);
            if self.has_news && pause >= PAUSE_MIN {
                self.paused_until = now + pause;
            }
            let digest = Some(cache.contents.digest());
            return Step::Event(self.synced(digest, cache.current(), now));
        }
        let wake_up = WakeUp {
            on_change: true,
            on_current: self.is_stale.then(|| now.saturating_sub(AGE_MAX)),
        };
        Step::Wait(self.heartbeat_at, Some(wake_up))
    }

    fn synced(&mut self, digest: Option<Digest>, current: Time, now: Time) -> Event {
        (self.has_news, self.is_stale, self.heartbeat_at) = (false, false, now + HEARTBEAT);
        let age = now.saturating_sub(current);
        Event::Synced { digest, age }
    }

    fn stale(&mut self, no_quorum: Option<Lag>, cache: &Cache, now: Time) -> Event {
        (self.is_stale, self.heartbeat_at) = (true, now + HEARTBEAT);
        let lag = no_quorum.unwrap_or_else(|| Lag::Reading {
            is_loading: self.joining.is_some(),
            last_error: cache.last_error.clone(),
        });
        Event::Stale(lag)
    }
}
