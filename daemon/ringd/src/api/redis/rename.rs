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
    data::service::DataService,
    error::{ApiError, ApiResult},
};

const ATTEMPTS: usize = 8;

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
    let mut attempts = 0;
    while matches!(target, Target::Contested) || (attempts < ATTEMPTS && Instant::now() < until) {
        attempts += 1;
        let read = service.read(&rename.from, Quorum).await?;
        let value = match value_of(&read.record) {
            None if attempts == 1 => return Ok(Reply::Error("ERR no such key".into())),
            Some(value) if rename.from != rename.to => value,
            _ => return Ok(Reply::OK),
        };
        *target = copy(service, &rename.to, value, target).await?;
        let deleted = on_key(service, &rename.deletion(read.record.revision())).await?;
        if deleted.reply != Reply::NullArray {
            return Ok(Reply::OK);
        }
    }
    Err(ApiError::new(
        ErrorCode::TooBusy,
        "other clients keep writing a key of this RENAME",
    ))
}

async fn copy(
    service: &DataService<'_>,
    key: &Key,
    value: &Value,
    target: &Target,
) -> ApiResult<Target> {
    let known = match target {
        Target::Untouched => {
            let record = service.read(key, Quorum).await?.record;
            Some(match value_of(&record) {
                Some(held) => (Some(held.clone()), Condition::Exactly(record.clock.clone())),
                None => (None, Condition::Absent),
            })
        }
        Target::Copied {
            previous,
            unchanged,
        } => Some((previous.clone(), unchanged.clone())),
        Target::Contested => None,
    };
    if let Some((previous, unchanged)) = known {
        match write(service, key, Some(value.clone()), unchanged).await {
            Err(error) if error.code() == ErrorCode::PreconditionFailed => {}
            written => {
                return Ok(Target::Copied {
                    previous,
                    unchanged: written?,
                });
            }
        }
    }
    write(service, key, Some(value.clone()), Condition::Always).await?;
    Ok(Target::Contested)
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
