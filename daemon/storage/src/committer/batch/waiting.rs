//! The requests that wait for a batch, and their answers once it is synced or aborted.

use crate::{MergeResult, StorageError, committer::request::Reply};

/// A request that waits for the batch.
pub(super) struct Waiter {
    pub answer: Answer,
    /// The request adds nothing to this batch and depends on nothing in it. So its answer holds even if
    /// the batch is aborted, once the previous one is applied.
    pub adds_nothing: bool,
    pub touched: Touched,
}

/// The entries of the batch that a request wrote or depends on.
#[derive(Clone, Copy)]
pub(super) enum Touched {
    None,
    One(usize),
    More,
}

impl Touched {
    pub fn also(&mut self, at: usize) {
        *self = match self {
            Self::None => Self::One(at),
            Self::One(one) if *one == at => Self::One(at),
            Self::One(_) | Self::More => Self::More,
        };
    }
}

/// The answer to send once the batch is synced.
pub(super) enum Answer {
    Merged(Reply<Vec<MergeResult>>, Vec<MergeResult>),
    Hinted(Reply<bool>, bool),
    Done(Reply<()>),
}

impl Answer {
    pub fn done(reply: Reply<()>, (): ()) -> Self {
        Self::Done(reply)
    }

    pub fn give(self) {
        match self {
            Self::Merged(reply, merged) => drop(reply.send(Ok(merged))),
            Self::Hinted(reply, kept) => drop(reply.send(Ok(kept))),
            Self::Done(reply) => drop(reply.send(Ok(()))),
        }
    }

    pub fn refuse(self, error: &StorageError) {
        match self {
            Self::Merged(reply, _) => drop(reply.send(Err(error.clone()))),
            Self::Hinted(reply, _) => drop(reply.send(Err(error.clone()))),
            Self::Done(reply) => drop(reply.send(Err(error.clone()))),
        }
    }
}

/// The answer to send later; a refusal is sent at once.
pub(super) fn accepted<T>(
    reply: Reply<T>,
    staged: Result<T, StorageError>,
    answer: impl FnOnce(Reply<T>, T) -> Answer,
) -> Option<Answer> {
    match staged {
        Ok(value) => Some(answer(reply, value)),
        Err(error) => {
            drop(reply.send(Err(error)));
            None
        }
    }
}

/// As [`accepted`], for a request with several entries. A refused entry does not keep the others from being stored.
pub(super) fn answer_each(
    reply: Reply<Vec<MergeResult>>,
    results: Vec<MergeResult>,
) -> Option<Answer> {
    let waits = |result: &MergeResult| matches!(result, Ok(_) | Err(StorageError::Stale { .. }));
    if results.iter().any(waits) {
        return Some(Answer::Merged(reply, results));
    }
    drop(reply.send(Ok(results)));
    None
}
