use std::pin::pin;

use futures_util::FutureExt;

use super::*;
use crate::testing::{key, record};

const LONG: Duration = Duration::from_secs(3600);

fn wanted() -> KeyPredicate {
    Arc::new(|key| key.as_str().starts_with('w'))
}

fn apply(buffer: &ChangeBuffer, names: impl IntoIterator<Item = impl AsRef<str>>) {
    let put = |name: &str| LogOp::Put {
        key: key(name),
        record: record("a", 1, 1, 1),
    };
    let ops: Vec<LogOp> = names.into_iter().map(|name| put(name.as_ref())).collect();
    buffer.begin_batch();
    buffer.end_batch(&ops);
}

fn poll_now(buffer: &ChangeBuffer, cursor: Option<ChangeCursor>) -> Changes {
    let answer = buffer.poll(1, cursor, wanted(), Duration::ZERO);
    answer.now_or_never().flatten().expect("an answer")
}

fn names(changes: &Changes) -> Option<Vec<&str>> {
    let keys = changes.changed.as_ref()?;
    Some(keys.iter().map(|(key, _)| key.as_str()).collect())
}

/// A buffer, and the cursor of its first poll.
fn polled() -> (ChangeBuffer, Option<ChangeCursor>) {
    let buffer = ChangeBuffer::new();
    let first = poll_now(&buffer, None);
    assert_eq!(first.changed, None);
    (buffer, Some(first.cursor))
}

#[test]
fn a_lost_answer_can_be_asked_for_again() {
    let (buffer, cursor) = polled();
    apply(&buffer, ["w1", "other", "w2"]);
    let answer = poll_now(&buffer, cursor);
    assert_eq!(names(&answer), Some(vec!["w1", "w2"]));
    assert_eq!(poll_now(&buffer, cursor), answer);
    let next = poll_now(&buffer, Some(answer.cursor));
    assert_eq!(names(&next), Some(vec![]));
}

#[test]
fn a_restart_an_overflow_and_a_long_absence_are_gaps() {
    let (buffer, cursor) = polled();
    assert_eq!(poll_now(&polled().0, cursor).changed, None);
    apply(&buffer, (0..ENTRIES_MAX).map(|_| "other"));
    assert_eq!(poll_now(&buffer, cursor).changed, Some(vec![]));
    apply(&buffer, ["other"]);
    assert_eq!(poll_now(&buffer, cursor).changed, None);

    let (buffer, cursor) = polled();
    let long = "k".repeat(1024);
    apply(&buffer, (0..=KEY_BYTES_MAX / 1024).map(|_| &long));
    assert_eq!(poll_now(&buffer, cursor).changed, None);

    let (buffer, cursor) = polled();
    buffer.state.lock().last_polled = Instant::now().checked_sub(KEPT_FOR);
    apply(&buffer, ["w1"]);
    apply(&buffer, ["w2"]);
    assert!(buffer.state.lock().entries.is_empty());
    assert_eq!(poll_now(&buffer, cursor).changed, None);
}

#[tokio::test]
async fn a_held_poll_outlasts_any_number_of_other_keys() {
    let (buffer, cursor) = polled();
    let mut held = pin!(buffer.poll(1, cursor, wanted(), LONG));
    assert!(held.as_mut().now_or_never().is_none());
    apply(&buffer, (0..=ENTRIES_MAX).map(|_| "other"));
    assert!(held.as_mut().now_or_never().is_none());
    apply(&buffer, ["w1"]);
    assert_eq!(names(&held.await.expect("open")), Some(vec!["w1"]));
}

#[tokio::test]
async fn a_held_poll_ends_with_its_time_the_next_poll_or_the_store() {
    let (buffer, cursor) = polled();
    let short = buffer.poll(1, cursor, wanted(), Duration::from_millis(1));
    assert_eq!(short.await.expect("open").changed, Some(vec![]));
    let mut held = pin!(buffer.poll(1, cursor, wanted(), LONG));
    let mut of_another = pin!(buffer.poll(2, cursor, wanted(), LONG));
    assert!(held.as_mut().now_or_never().is_none());
    assert!(of_another.as_mut().now_or_never().is_none());
    poll_now(&buffer, cursor);
    assert_eq!(held.await.expect("open").changed, Some(vec![]));
    assert!(of_another.as_mut().now_or_never().is_none());
    buffer.close();
    assert_eq!(of_another.await, None);
}

#[tokio::test]
async fn a_poll_waits_for_the_batch_that_is_being_applied() {
    let (buffer, cursor) = polled();
    buffer.begin_batch();
    let mut polling = pin!(buffer.poll(1, cursor, wanted(), Duration::ZERO));
    assert!(polling.as_mut().now_or_never().is_none());
    buffer.end_batch(&[LogOp::Put {
        key: key("w1"),
        record: record("a", 1, 1, 1),
    }]);
    assert_eq!(names(&polling.await.expect("open")), Some(vec!["w1"]));
}
