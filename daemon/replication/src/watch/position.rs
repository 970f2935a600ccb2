//! Where one watcher stands in its cache, and which event it gets next.

use std::time::Duration;

use ringd_base::failpoints::broken;
use ringmaster_shared::api::watch::HEARTBEAT;

use super::{
    CacheId, Digest, Event, Lag, Subject, Time, WatcherId,
    cache::{Cache, Links},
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
            None => match self.next_change(cache) {
                Some(event) => Step::Event(event),
                None => self.at_end(cache, links, watchers, now),
            },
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
        if cache.current() < barrier {
            let no_quorum = cache.missing_quorum(links, since);
            if now < self.heartbeat_at && (self.is_stale || no_quorum.is_none()) {
                return Step::Wait(self.heartbeat_at, wake_up);
            }
            return self.stale(no_quorum, cache, now);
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
        (self.gaps, self.has_news) = (cache.gaps, true);
        Event::Reset
    }

    fn next_change(&mut self, cache: &Cache) -> Option<Event> {
        let contents = &cache.contents;
        let has_gap = self.gaps != cache.gaps && !broken("watch-gap-reset");
        if has_gap || contents.has_evicted_after(self.number.max(self.reset_at)) {
            return Some(self.reset(cache));
        }
        for (number, change) in contents.changes_after(self.number) {
            self.number = *number;
            if change.has_value || *number > self.reset_at || self.subject.scope.is_key() {
                self.has_news = true;
                return Some(Event::Changed(change.state.clone()));
            }
        }
        None
    }

    /// The watcher has all changes of the cache.
    fn at_end(&mut self, cache: &Cache, links: &Links, watchers: usize, now: Time) -> Step {
        let age = now.saturating_sub(cache.current());
        let is_due = now >= self.heartbeat_at;
        if age > AGE_MAX {
            if is_due || !self.is_stale {
                return self.stale(cache.missing_quorum(links, Time::ZERO), cache, now);
            }
        } else if is_due || self.has_news || self.is_stale {
            let pause = PAUSE_PER_WATCHER * u32::try_from(watchers).unwrap_or(u32::MAX);
            if self.has_news && pause >= PAUSE_MIN {
                self.paused_until = now + pause;
            }
            (self.has_news, self.is_stale, self.heartbeat_at) = (false, false, now + HEARTBEAT);
            let digest = cache.contents.digest();
            return Step::Event(Event::Synced { digest, age });
        }
        let wake_up = WakeUp {
            on_change: true,
            on_current: self.is_stale.then(|| now.saturating_sub(AGE_MAX)),
        };
        Step::Wait(self.heartbeat_at, Some(wake_up))
    }

    fn stale(&mut self, no_quorum: Option<Lag>, cache: &Cache, now: Time) -> Step {
        (self.is_stale, self.heartbeat_at) = (true, now + HEARTBEAT);
        let lag = no_quorum.unwrap_or_else(|| Lag::Reading {
            is_loading: self.joining.is_some(),
            last_error: cache.last_error.clone(),
        });
        Step::Event(Event::Stale(lag))
    }
}
