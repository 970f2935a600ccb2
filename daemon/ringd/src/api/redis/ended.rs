//! The result of a command until its reply is sent. It counts against the node's memory for replies.

use std::time::Duration;

use ringd_redis::Reply;
use ringmaster_shared::error::ErrorCode;
use tokio::sync::OwnedSemaphorePermit;

use super::execute::Answer;
use crate::api::{
    error::{ApiError, ApiResult},
    state::ApiState,
};

pub struct Ended {
    pub result: ApiResult<Answer>,
    pub took: Duration,
    _memory: Option<OwnedSemaphorePermit>,
}

impl Ended {
    /// So many bytes of the reply need no memory.
    pub fn new(
        state: &ApiState,
        result: ApiResult<Answer>,
        is_write: bool,
        took: Duration,
        uncounted: usize,
    ) -> Self {
        let memory = |answer: &Answer| memory_for(state, &answer.reply, uncounted);
        let (result, memory) = match result.as_ref().map(memory) {
            Ok(Ok(memory)) => (result, memory),
            Ok(Err(error)) => (Err(error.with_unknown_outcome_if(is_write)), None),
            Err(_) => (result, None),
        };
        Self {
            result,
            took,
            _memory: memory,
        }
    }
}

pub fn memory_for(
    state: &ApiState,
    reply: &Reply,
    uncounted: usize,
) -> ApiResult<Option<OwnedSemaphorePermit>> {
    let mut memory = None;
    if state
        .shared
        .answers
        .resize(&mut memory, reply.size().saturating_sub(uncounted))
    {
        return Ok(memory);
    }
    let why = "the memory for replies is full of those that clients have not read";
    Err(ApiError::new(ErrorCode::TooBusy, why))
}
