//! `RENAME`: copies the value, and deletes the old key unless a client has written it since.
//!
//! If the old key cannot be deleted, the new one gets its previous value back. Deleting first could lose the value in a
//! crash.

use ringd_redis::{Rename, Reply};
use ringd_replication::coordinator::{Condition, WriteRequest, value_of};
use ringmaster_shared::{
    api::data::Consistency::Quorum, error::ErrorCode, key::Key, version::Value,
};
use tokio::time::Instant;

use super::execute::{Answer, failed_write, on_key};
use crate::api::{
    error::{ApiError, ApiResult},
    routes::data::service::DataService,
};

const COPIES_MAX: usize = 8;
/// After so many conflicts on the new key, with no write of the old one, the copy has no condition.
const CONFLICTS_MAX: usize = 4;

/// The state of the new key.
enum Target {
    Untouched,
    /// `unchanged` names the version of the copy. Its value proves nothing: another client may write the same.
    Copied {
        previous: Option<Value>,
        unchanged: Condition,
    },
    /// Another client writes it too, so the copy cannot be taken back.
    Contested,
}

impl Target {
    /// The value that a copy replaces, and the condition that no other client has written it.
    async fn state(
        &self,
        service: &DataService<'_>,
        key: &Key,
    ) -> ApiResult<(Option<Value>, Condition)> {
        if let Self::Copied {
            previous,
            unchanged,
        } = self
        {
            return Ok((previous.clone(), unchanged.clone()));
        }
        let record = service.read(key, Quorum).await?.record;
        Ok(match value_of(&record) {
            Some(held) => (Some(held.clone()), Condition::Exactly(record.clock.clone())),
            None => (None, Condition::Absent),
        })
    }
}

pub async fn run(service: &DataService<'_>, rename: &Rename) -> ApiResult<Answer> {
    let mut target = Target::Untouched;
    match (attempt(service, rename, &mut target).await, target) {
        (
            Err(error),
            Target::Copied {
                previous,
                unchanged,
            },
        ) if !error.may_have_written() => {
            let undo = async {
                // the attempts may have used all the time
                let service = DataService::open_since(service.node(), Instant::now())?;
                write(&service, &rename.to, previous, unchanged).await
            };
            Err(error.with_unknown_outcome_if(undo.await.is_err()))
        }
        (Err(error), Target::Contested) => Err(error.with_unknown_outcome_if(true)),
        (result, _) => result.map(Answer::from),
    }
}

async fn attempt(
    service: &DataService<'_>,
    rename: &Rename,
    target: &mut Target,
) -> ApiResult<Reply> {
    // a write that times out has an unknown outcome
    let until = Instant::now() + service.timeout() / 4;
    let (mut copies, mut conflicts) = (0, Vec::new());
    while !matches!(target, Target::Copied { .. })
        || (copies < COPIES_MAX && Instant::now() < until)
    {
        // first, or the copy could replace a later value of the old key, which another RENAME has moved
        let (previous, unchanged) = target.state(service, &rename.to).await?;
        let read = service.read(&rename.from, Quorum).await?;
        let value = match value_of(&read.record) {
            None if copies == 0 => return Ok(Reply::Error("ERR no such key".into())),
            Some(value) if rename.from != rename.to => value,
            _ => return Ok(Reply::OK),
        };
        let revision = read.record.revision();
        conflicts.retain(|earlier| *earlier == revision);
        let is_forced = conflicts.len() >= CONFLICTS_MAX;
        let condition = if is_forced {
            Condition::Always
        } else {
            unchanged
        };
        *target = match write(service, &rename.to, Some(value.clone()), condition).await {
            Err(error) if error.code() == ErrorCode::PreconditionFailed => {
                conflicts.push(revision);
                if copies > 0 {
                    *target = Target::Contested;
                }
                continue;
            }
            Err(error) => return Err(error),
            Ok(_) if is_forced || matches!(target, Target::Contested) => Target::Contested,
            Ok(unchanged) => Target::Copied {
                previous,
                unchanged,
            },
        };
        copies += 1;
        let deleted = on_key(service, &rename.deletion(revision)).await?;
        if deleted.reply != Reply::NullArray {
            return Ok(Reply::OK);
        }
    }
    Err(ApiError::new(
        ErrorCode::TooBusy,
        "other clients keep writing a key of this RENAME",
    ))
}

/// Returns the condition that holds until the key is written again.
async fn write(
    service: &DataService<'_>,
    key: &Key,
    value: Option<Value>,
    condition: Condition,
) -> ApiResult<Condition> {
    let request = WriteRequest {
        condition,
        ..WriteRequest::plain(key.clone(), value, service.timeout())
    };
    let written = service.write(request).await.map_err(failed_write)?;
    Ok(Condition::Exactly(written.context))
}
