//! What `ringmaster watch` reports of a watch, and when it runs its command with which changes.

pub mod batches;

use std::{collections::BTreeMap, time::Duration};

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use ringmaster_client::{Error as ClientError, Watch, admin::ExactChanges};
use ringmaster_shared::api::watch::WatchEvent;

/// The events that are news: exact puts and deletes, the first `stale` of an outage, and each `synced` that follows
/// one of them. The first `synced` is news too.
pub fn news(watch: Watch) -> impl Stream<Item = Result<WatchEvent, ClientError>> + Unpin {
    let mut exact = ExactChanges::default();
    let events = watch.into_wire();
    let events = events.map_ok(move |event| stream::iter(exact.take(event)).map(Ok));
    let (mut is_synced, mut is_stale) = (false, false);
    events.try_flatten().try_filter(move |event| {
        let is_news = match event {
            WatchEvent::Synced { .. } => !is_synced,
            WatchEvent::Stale { .. } => !is_stale,
            _ => true,
        };
        is_synced = matches!(event, WatchEvent::Synced { .. });
        is_stale = !is_synced && (is_stale || matches!(event, WatchEvent::Stale { .. }));
        std::future::ready(is_news)
    })
}

/// The pause after a failed run doubles from a second up to this.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The latest event of each key. So a slow command costs no more memory than the keys have.
type Changes = BTreeMap<String, WatchEvent>;

/// The runs of a command. Each gets the changes up to a `synced` that no successful run has had. Pure.
#[derive(Debug, Default)]
pub struct Runs {
    /// Since the last `synced`.
    unsynced: Changes,
    /// For the next run.
    synced: Changes,
    /// Of the current run, or of the last one if it failed.
    unconfirmed: Changes,
    has_state: bool,
    is_due: bool,
    /// After the last run; zero if it succeeded.
    pause: Duration,
}

impl Runs {
    pub fn take(&mut self, event: WatchEvent) {
        match &event {
            WatchEvent::Put { key, .. } | WatchEvent::Delete { key } => {
                self.unsynced.insert(key.clone(), event);
            }
            WatchEvent::Synced { .. } => {
                self.is_due |= !self.has_state || !self.unsynced.is_empty();
                self.has_state = true;
                self.synced.extend(std::mem::take(&mut self.unsynced));
            }
            _ => {}
        }
    }

    /// The input of the next run, in the order of the keys, if one is due. Call it only while no command runs.
    pub fn begin(&mut self) -> Option<impl Iterator<Item = &WatchEvent>> {
        std::mem::take(&mut self.is_due).then(|| {
            self.unconfirmed.append(&mut self.synced);
            self.unconfirmed.values()
        })
    }

    pub fn succeeded(&mut self) {
        self.unconfirmed.clear();
        self.pause = Duration::ZERO;
    }

    /// Returns the pause before [`Self::retry`]. A change does not wait for it.
    pub fn failed(&mut self) -> Duration {
        self.pause = (self.pause * 2).clamp(Duration::from_secs(1), MAX_PAUSE);
        self.pause
    }

    pub fn retry(&mut self) {
        self.is_due = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter changes that key, and `.` is `synced`.
    fn take(runs: &mut Runs, events: &str) {
        for event in events.chars() {
            runs.take(match event {
                '.' => WatchEvent::Synced {
                    id: None,
                    age_ms: 0,
                },
                key => WatchEvent::Delete { key: key.into() },
            });
        }
    }

    fn begin(runs: &mut Runs) -> Option<String> {
        let key = |event: &WatchEvent| match event {
            WatchEvent::Delete { key } => key.clone(),
            other => panic!("{other:?}"),
        };
        runs.begin().map(|events| events.map(key).collect())
    }

    #[test]
    fn a_failed_run_is_repeated_with_growing_pauses() {
        let mut runs = Runs::default();
        take(&mut runs, "a.");
        for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
            assert_eq!(begin(&mut runs).as_deref(), Some("a"));
            assert_eq!((runs.failed().as_secs(), begin(&mut runs)), (seconds, None));
            runs.retry();
        }
        runs.succeeded();
        assert_eq!(runs.failed().as_secs(), 1);
    }

    #[test]
    fn a_run_gets_whole_groups_and_what_a_failed_run_had() {
        let mut runs = Runs::default();
        for (events, input, succeeds) in [
            ("", None, true),
            // an empty prefix is a state too
            (".", Some(""), true),
            (".", None, true),
            ("b", None, true),
            ("a.b.c", Some("ab"), true),
            (".", Some("c"), false),
            (".", None, false),
            ("a.", Some("ac"), true),
            ("d.", Some("d"), true),
        ] {
            take(&mut runs, events);
            assert_eq!(begin(&mut runs).as_deref(), input, "{events}");
            if input.is_some() && succeeds {
                runs.succeeded();
            }
        }
    }
}
