//! Asks many members at once. Each question has a timeout of its own, and answers come in any order.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use tokio::time::sleep;

const AT_ONCE: usize = 64;
/// Members that a client's request may ask.
pub const MEMBERS_MAX: usize = 256;
/// For one member to answer while a client waits.
pub const ANSWER_TIME: Duration = Duration::from_millis(500);
/// For all of them together.
const SURVEY_TIME: Duration = Duration::from_millis(1500);

pub async fn all<M, F: Future>(members: Vec<M>, ask: impl Fn(M) -> F) -> Vec<F::Output> {
    answers(members, ask).collect().await
}

/// The answers that come within [`SURVEY_TIME`].
pub async fn in_time<M, F: Future>(members: Vec<M>, ask: impl Fn(M) -> F) -> Vec<F::Output> {
    answers(members, ask)
        .take_until(sleep(SURVEY_TIME))
        .collect()
        .await
}

pub fn answers<M, F: Future>(
    members: Vec<M>,
    ask: impl Fn(M) -> F,
) -> impl Stream<Item = F::Output> {
    stream::iter(members).map(ask).buffer_unordered(AT_ONCE)
}
