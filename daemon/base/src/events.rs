//! Cluster events: kept in a bounded buffer and on disk, broadcast to feeds, written to the log.

mod causes;
pub mod history;

use std::{collections::VecDeque, path::Path, sync::Arc, time::Instant};

use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use ringmaster_shared::{
    event::{Details, Event, EventCode, ReceivedOrder, Severity},
    id::NodeId,
};
use serde_json::Value;
use tokio::sync::broadcast;

pub use causes::{Cause, Causes};
use history::History;

/// Events kept for `GET /api/v1/events`.
const KEPT: usize = 1000;
/// Events a slow subscriber may lag behind before it loses some.
const BROADCAST_DEPTH: usize = 256;

/// Cheap handle; every part of the node reports through it.
#[derive(Clone)]
pub struct Events {
    inner: Arc<Inner>,
}

struct Inner {
    reporter: NodeId,
    log: Mutex<Log>,
    causes: Mutex<Causes>,
    feed: broadcast::Sender<Event>,
    /// `None` in tests of other parts.
    history: Option<History>,
}

struct Log {
    next: u64,
    kept: VecDeque<Event>,
}

/// One page of events.
pub struct Page {
    pub events: Vec<Event>,
    pub next: u64,
    pub truncated: bool,
}

impl Events {
    pub fn new(reporter: NodeId) -> Self {
        Self::with_history(reporter, None, VecDeque::new())
    }

    /// Continues the events in this data directory, and their numbers.
    pub fn stored(reporter: NodeId, dir: &Path) -> Self {
        let (history, kept) = History::open(dir, KEPT);
        Self::with_history(reporter, Some(history), kept)
    }

    fn with_history(reporter: NodeId, history: Option<History>, kept: VecDeque<Event>) -> Self {
        let causes = Mutex::new(Causes::after(&kept, Instant::now(), Timestamp::now()));
        let log = Mutex::new(Log {
            next: kept.iter().map(|event| event.seq).max().unwrap_or(0) + 1,
            kept,
        });
        let (feed, _) = broadcast::channel(BROADCAST_DEPTH);
        Self {
            inner: Arc::new(Inner {
                reporter,
                log,
                causes,
                feed,
                history,
            }),
        }
    }

    pub fn info(&self, code: EventCode, subject: Option<&NodeId>, message: impl Into<String>) {
        self.emit(code, Severity::Info, subject, message.into(), Value::Null);
    }

    pub fn warn(&self, code: EventCode, subject: Option<&NodeId>, message: impl Into<String>) {
        self.emit(
            code,
            Severity::Warning,
            subject,
            message.into(),
            Value::Null,
        );
    }

    pub fn error(&self, code: EventCode, subject: Option<&NodeId>, message: impl Into<String>) {
        self.emit(code, Severity::Error, subject, message.into(), Value::Null);
    }

    pub fn emit(
        &self,
        code: EventCode,
        severity: Severity,
        subject: Option<&NodeId>,
        message: String,
        details: Value,
    ) {
        let cause = self.cause_of(code);
        self.record(code, severity, subject, message, details, cause);
    }

    /// Reports an event whose code has typed details.
    pub fn report(
        &self,
        details: &Details,
        severity: Severity,
        subject: Option<&NodeId>,
        message: String,
    ) {
        let (code, details) = details.to_fields();
        self.emit(code, severity, subject, message, details);
    }

    /// Reports an order to this node.
    pub fn order(&self, order: ReceivedOrder, message: String, cause: Cause) {
        let (code, details) = Details::OrderReceived(order).to_fields();
        let subject = Some(&self.inner.reporter);
        self.record(code, Severity::Info, subject, message, details, cause);
    }

    /// The procedures under way. No event can be reported while they are held.
    pub fn causes(&self) -> MutexGuard<'_, Causes> {
        self.inner.causes.lock()
    }

    pub fn cause_of(&self, code: EventCode) -> Cause {
        self.causes().of(code, Instant::now())
    }

    fn record(
        &self,
        code: EventCode,
        severity: Severity,
        subject: Option<&NodeId>,
        message: String,
        details: Value,
        cause: Cause,
    ) {
        let name = code_name(code);
        match severity {
            Severity::Info => tracing::info!(code = %name, "{message}"),
            Severity::Warning => tracing::warn!(code = %name, "{message}"),
            Severity::Error => tracing::error!(code = %name, "{message}"),
        }
        let event = {
            let mut log = self.inner.log.lock();
            let event = Event {
                seq: log.next,
                time: Timestamp::now(),
                code,
                severity,
                reporter: self.inner.reporter.clone(),
                subject: subject.cloned(),
                message,
                details,
                procedure: cause.procedure,
                token: cause.token,
            };
            log.next += 1;
            if log.kept.len() == KEPT {
                log.kept.pop_front();
            }
            log.kept.push_back(event.clone());
            // in the order of their numbers
            if let Some(history) = &self.inner.history {
                history.write(&event);
            }
            event
        };
        // an error only means that there are no subscribers
        let _ = self.inner.feed.send(event);
    }

    /// Events with `seq > since`, oldest first, at most `limit`.
    pub fn since(&self, since: u64, limit: usize) -> Page {
        let log = self.inner.log.lock();
        let first_kept = log.kept.front().map_or(log.next, |e| e.seq);
        let events: Vec<Event> = log
            .kept
            .iter()
            .filter(|e| e.seq > since)
            .take(limit)
            .cloned()
            .collect();
        let next = events.last().map_or(since.min(log.next - 1), |e| e.seq);
        Page {
            events,
            next,
            truncated: since.saturating_add(1) < first_kept,
        }
    }

    /// The newest `limit` events, oldest first.
    pub fn newest(&self, limit: usize) -> Vec<Event> {
        let log = self.inner.log.lock();
        let skip = log.kept.len().saturating_sub(limit);
        log.kept.iter().skip(skip).cloned().collect()
    }

    /// Returns when all events are on disk, or after a moment if the disk hangs.
    pub fn flush(&self) {
        if let Some(history) = &self.inner.history {
            history.flush();
        }
    }

    pub fn subscribe(&self) -> broadcast::Receiver<Event> {
        self.inner.feed.subscribe()
    }
}

/// The name of a code in JSON.
pub fn code_name(code: EventCode) -> String {
    serde_json::to_value(code)
        .ok()
        .and_then(|v| v.as_str().map(str::to_owned))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_contiguous_and_report_lost_events() {
        let events = Events::new(NodeId::new("n").expect("valid"));
        for i in 0..KEPT + 5 {
            events.info(EventCode::NodeStarted, None, format!("{i}"));
        }
        let first = events.since(0, 10);
        assert!(first.truncated);
        assert_eq!(first.events[0].seq, 6);
        let second = events.since(first.next, 10);
        assert!(!second.truncated);
        assert!(!events.since(u64::MAX, 10).truncated);
        assert_eq!(second.events[0].seq, first.next + 1);
        let end = events.since((KEPT + 5) as u64, 10);
        assert!(end.events.is_empty() && end.next == (KEPT + 5) as u64);
        assert_eq!(code_name(EventCode::MemberDead), "MEMBER_DEAD");
    }

    #[test]
    fn events_outlast_the_process_in_bounded_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let start = || Events::stored(NodeId::new("n").expect("valid"), dir.path());
        let events = start();
        for i in 0..20_000 {
            events.info(EventCode::OrderReceived, None, format!("event {i:05}"));
            if i % 100 == 0 {
                events.flush();
            }
        }
        events.flush();
        drop(events);
        let file = |name| dir.path().join(name);
        let bytes = |name| std::fs::metadata(file(name)).map_or(0, |m| m.len());
        let all = bytes(history::FILE_NAME) + bytes(history::FULL_NAME);
        assert!((512 * 1024..=1024 * 1024).contains(&all), "{all} bytes");
        // a crash has cut the last line
        let mut text = std::fs::read(file(history::FILE_NAME)).expect("readable");
        text.truncate(text.len() - 9);
        std::fs::write(file(history::FILE_NAME), text).expect("written");
        let events = start();
        let newest = events.newest(KEPT + 1);
        assert_eq!(newest.len(), KEPT);
        assert_eq!(newest[KEPT - 1].message, "event 19998");
        events.info(EventCode::NodeStarted, None, "again");
        events.flush();
        let last = start().newest(2);
        let seen: Vec<(u64, &str)> = last.iter().map(|e| (e.seq, e.message.as_str())).collect();
        assert_eq!(seen, [(19_999, "event 19998"), (20_000, "again")]);
    }
}
