//! Waits for conditions.

use std::{
    fmt::{Debug, Display},
    time::{Duration, Instant},
};

use anyhow::ensure;
use tokio::time::timeout;

/// Timeout for conditions that normally take seconds. Long enough for a busy machine.
pub const GENEROUS: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(50);

/// Polls `look` until it succeeds, at most a third of the time and ever more seldom, so that many tests can wait
/// beside each other. Panics with its last error after `limit`.
pub async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> anyhow::Result<T>,
) -> T {
    let began = Instant::now();
    loop {
        let looked = Instant::now();
        let Ok(seen) = timeout(GENEROUS.max(limit), look()).await else {
            panic!("a single check hangs while waiting for: {what}");
        };
        let pause = match seen {
            Ok(found) => return found,
            Err(why) => next_pause(what, &why, limit, began, looked),
        };
        tokio::time::sleep(pause).await;
    }
}

/// Panics after `limit`. Separate from [`eventually`], which is compiled again for each caller.
fn next_pause(
    what: &str,
    why: &anyhow::Error,
    limit: Duration,
    began: Instant,
    looked: Instant,
) -> Duration {
    assert!(
        began.elapsed() < limit,
        "timed out after {} s waiting for: {what}: {why:#}",
        limit.as_secs()
    );
    POLL.max(2 * looked.elapsed()).max(began.elapsed() / 20)
}

/// Compares two values, for use in [`eventually`].
pub fn same<T: PartialEq + Debug>(what: &str, is: &T, want: &T) -> anyhow::Result<()> {
    ensure!(is == want, "{what} is {is:?}, not {want:?}");
    Ok(())
}

/// Checks a condition, for use in [`eventually`].
pub fn holds(condition: bool, otherwise: impl Display) -> anyhow::Result<()> {
    ensure!(condition, "{otherwise}");
    Ok(())
}
