//! Repeats writes that have failed for a while, also those with an unknown outcome.

use anyhow::Context;
use ringmaster_client::{Error, ErrorCode, admin::Retry};

/// What a round of writes has left to do.
pub struct Round<T> {
    pub open: Vec<T>,
    /// Why some of them have failed. Without one, the next round begins at once.
    pub failure: Option<Failure>,
}

pub struct Failure {
    pub key: String,
    pub error: Error,
}

impl Failure {
    /// Whether another round may succeed. After a failed condition, that round finds the client's value.
    pub fn may_pass(error: &Error) -> bool {
        error.is_temporary() || error.is(ErrorCode::PreconditionFailed)
    }
}

/// Runs rounds until no write is open. Each write must be safe to repeat, by its context or by a read in its round.
/// `verb` completes "cannot".
pub async fn repeat<T, F: Future<Output = anyhow::Result<Round<T>>>>(
    retry: &Retry,
    verb: &str,
    mut open: Vec<T>,
    mut round: impl FnMut(Vec<T>) -> F,
) -> anyhow::Result<()> {
    let mut backoff = retry.begin();
    while !open.is_empty() {
        let ended = round(open).await?;
        open = ended.open;
        if let Some(Failure { key, error }) = ended.failure {
            if backoff.is_exhausted() || !Failure::may_pass(&error) {
                return Err(error).with_context(|| format!("cannot {verb} {key:?}"));
            }
            backoff.pause_after(error.why()).await;
        }
    }
    Ok(())
}
