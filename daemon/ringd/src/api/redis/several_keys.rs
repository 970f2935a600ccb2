//! The commands that go key by key. If one fails after it has changed a key, its outcome is unknown.

use futures_util::{TryFutureExt, future::join_all};
use ringd_redis::{Job, REPLY_BYTES_MAX, Reply, Scan};
use ringd_replication::coordinator::{ListRequest, ReadOutcome, SINGLES_AT_ONCE, value_of};
use ringmaster_shared::{
    api::data::{BATCH_MAX, Consistency::Quorum},
    error::ErrorCode,
    key::Key,
};

use super::execute::{Answer, AsUpdate, after_read, failed_write, on_key};
use crate::api::{
    error::{ApiError, ApiResult, not_serving},
    routes::data::service::DataService,
};

/// Keys of one listing within a scan.
const LISTED_AT_ONCE: usize = 1000;

/// It is admitted once, so that an overload does not stop it halfway.
pub async fn delete(service: &mut DataService<'_>, job: &Job) -> ApiResult<Answer> {
    let _slot = service
        .node()
        .admission
        .enter_batch(job.keys.len().min(BATCH_MAX), 0)?;
    let update = AsUpdate::of(job);
    let (mut replies, mut may_have_deleted) = (Vec::new(), false);
    for keys in job.keys.chunks(SINGLES_AT_ONCE) {
        let delete = |key| {
            service
                .update_admitted(key, update.clone())
                .map_err(|error| failed_write(error.into()))
        };
        let results = join_all(keys.iter().map(delete)).await;
        service.begin_next_part();
        may_have_deleted |= results.iter().any(|result| match result {
            Ok(updated) => updated.found.is_some(),
            Err(error) => error.may_have_written(),
        });
        for result in results {
            let updated =
                result.map_err(|error| error.with_unknown_outcome_if(may_have_deleted))?;
            replies.push(job.program.reply(updated.found.as_ref(), updated.now));
        }
    }
    Ok(job.program.combine(replies).into())
}

pub async fn set(service: &mut DataService<'_>, jobs: &[Job]) -> ApiResult<Answer> {
    let mut may_have_written = false;
    for jobs in jobs.chunks(SINGLES_AT_ONCE) {
        let results = join_all(jobs.iter().map(|job| on_key(service, job))).await;
        service.begin_next_part();
        may_have_written |= results
            .iter()
            .any(|result| result.as_ref().err().is_none_or(ApiError::may_have_written));
        if let Some(error) = results.into_iter().find_map(Result::err) {
            return Err(error.with_unknown_outcome_if(may_have_written));
        }
    }
    Ok(Reply::OK.into())
}

async fn read_each(
    service: &DataService<'_>,
    keys: &[Key],
    mut each: impl FnMut(&Key, &ReadOutcome) -> ApiResult<()>,
) -> ApiResult<()> {
    for keys in keys.chunks(BATCH_MAX) {
        for (key, read) in keys.iter().zip(service.read_batch(keys, Quorum).await?) {
            match read {
                Some(read) => each(key, &read?)?,
                None => each(key, &service.read(key, Quorum).await?)?,
            }
        }
    }
    Ok(())
}

pub async fn read(service: &DataService<'_>, job: &Job) -> ApiResult<Answer> {
    let mut replies = Replies::default();
    let add =
        |_: &Key, read: &ReadOutcome| replies.push(after_read(service, &job.program, read).reply);
    read_each(service, &job.keys, add).await?;
    Ok(job.program.combine(replies.all).into())
}

pub async fn scan(service: &DataService<'_>, scan: &Scan) -> ApiResult<Answer> {
    let topology = service.node().topology.current();
    let end = topology
        .ok_or_else(|| not_serving(service.node()))?
        .partition_count();
    let (mut next, mut listed, mut keys) = (scan.cursor, 0, Replies::default());
    while let Some(partitions) = scan.next_partitions(next, listed, end) {
        next = partitions.end;
        let mut request = ListRequest {
            prefix: scan.prefix.clone(),
            limit: LISTED_AT_ONCE,
            except: scan.hidden_prefix(),
            partitions: Some(partitions),
            ..ListRequest::default()
        };
        loop {
            let mut page = service.list(&request).await?;
            listed += page.keys.len();
            if let Some(refusal) = scan.refusal(listed) {
                return Ok(Answer {
                    listed,
                    ..refusal.into()
                });
            }
            page.keys.retain(|key| scan.matches(key.as_str()));
            let mut add = |key: &Key| keys.push(scan.item(key.as_str()));
            if scan.needs_values() {
                let add_wanted = |key: &Key, read: &ReadOutcome| match value_of(&read.record) {
                    Some(value) if scan.wants(value) => add(key),
                    _ => Ok(()),
                };
                read_each(service, &page.keys, add_wanted).await?;
            } else {
                page.keys.iter().try_for_each(add)?;
            }
            request.after = page.after;
            if request.after.is_none() {
                break;
            }
        }
    }
    Ok(Answer {
        listed,
        ..scan.reply(keys.all, next, end).into()
    })
}

/// The items of one reply, within its limit.
#[derive(Default)]
struct Replies {
    all: Vec<Reply>,
    bytes: usize,
}

impl Replies {
    fn push(&mut self, reply: Reply) -> ApiResult<()> {
        self.bytes += reply.size();
        if self.bytes > REPLY_BYTES_MAX {
            let why = format!(
                "the reply would have more than {REPLY_BYTES_MAX} bytes; ask for fewer keys"
            );
            return Err(ApiError::new(ErrorCode::TooLarge, why));
        }
        self.all.push(reply);
        Ok(())
    }
}
