//! `RENAME`: copies the value, and deletes the old key unless a client has written it since.
//!
//! If the old key cannot be deleted, the new one gets its previous value back. Deleting first could lose the value in a
//! crash.

use std::sync::Arc;

use ringd_redis::{Rename, Reply};
use ringd_replication::coordinator::{Scope, Update, value_of};
use ringmaster_shared::{
    api::data::Consistency::Quorum, clock::Now, error::ErrorCode, key::Key, version::Value,
};
use tokio::time::Instant;

use super::execute::{Answer, failed_write, on_key};
use crate::api::{
    data::service::DataService,
    error::{ApiError, ApiResult},
};

const ATTEMPTS: usize = 8;

/// The new key, once it has a copy.
struct Copied {
    previous: Option<Value>,
    copy: Value,
}

pub async fn run(service: &DataService<'_>, rename: &Rename) -> ApiResult<Answer> {
    let mut copied = None;
    match (attempt(service, rename, &mut copied).await, copied) {
        (Err(error), Some(Copied { previous, copy })) if !error.may_have_written() => {
            let undo = async {
                // the attempts may have used all the time
                let service = DataService::open_since(service.node(), Instant::now())?;
                swap(&service, &rename.to, Some(copy), previous).await
            };
            Err(error.with_unknown_outcome_if(undo.await.is_err()))
        }
        (result, _) => result.map(Answer::from),
    }
}

async fn attempt(
    service: &DataService<'_>,
    rename: &Rename,
    copied: &mut Option<Copied>,
) -> ApiResult<Reply> {
    // a write that times out has an unknown outcome
    let until = Instant::now() + service.timeout() / 4;
    for _ in (0..ATTEMPTS).take_while(|_| Instant::now() < until) {
        let read = service.read(&rename.from, Quorum).await?;
        let copy = match value_of(&read.record) {
            None if copied.is_none() => return Ok(Reply::Error("ERR no such key".into())),
            Some(value) if rename.from != rename.to => value.clone(),
            _ => return Ok(Reply::OK),
        };
        let expected = copied.as_ref().map(|earlier| earlier.copy.clone());
        let found = swap(service, &rename.to, expected, Some(copy.clone())).await?;
        let previous = copied.take().map_or(found, |earlier| earlier.previous);
        *copied = Some(Copied { previous, copy });
        let deleted = on_key(service, &rename.deletion(read.record.revision())).await?;
        if deleted.reply != Reply::NullArray {
            return Ok(Reply::OK);
        }
    }
    Err(contended())
}

fn contended() -> ApiError {
    ApiError::new(
        ErrorCode::TooBusy,
        "other clients keep writing a key of this RENAME",
    )
}

/// Returns the value that it has replaced. Fails if one is `expected`, and the key has another.
async fn swap(
    service: &DataService<'_>,
    key: &Key,
    expected: Option<Value>,
    value: Option<Value>,
) -> ApiResult<Option<Value>> {
    let bytes = value.as_ref().map_or(0, Value::len);
    let swap = Arc::new(Swap { expected, value });
    let found = service
        .update(key, swap.clone(), bytes)
        .await
        .map_err(failed_write)?
        .found;
    swap.replaces(found.as_ref())
        .then_some(found)
        .ok_or_else(contended)
}

#[derive(Debug)]
struct Swap {
    expected: Option<Value>,
    value: Option<Value>,
}

impl Swap {
    fn replaces(&self, held: Option<&Value>) -> bool {
        self.expected.is_none() || self.expected.as_ref() == held
    }
}

impl Update for Swap {
    fn apply(&self, held: Option<&Value>, _: Now) -> (Option<Value>, bool) {
        if self.replaces(held) {
            (self.value.clone(), self.value.is_some())
        } else {
            (held.cloned(), false)
        }
    }

    fn scope(&self) -> Scope {
        self.value.as_ref().map_or(Scope::Delete, |_| Scope::Store)
    }

    fn may_set_deadline(&self) -> bool {
        false
    }
}
