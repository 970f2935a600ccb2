//! Runs commands in the cluster: a program as a read, a plain write or an update, and a scan as a listing.

use std::{sync::Arc, time::Duration};

use futures_util::{TryFutureExt, future::join_all};
use ringd_node::{Node, access::tokens::Need};
use ringd_redis::{Access, Job, Program, REPLY_BYTES_MAX, Reply, Scan};
use ringd_replication::coordinator::{
    Condition, ListRequest, ReadOutcome, SINGLES_AT_ONCE, Update, WriteRequest, value_of,
};
use ringmaster_shared::{
    api::data::{BATCH_MAX, Consistency::Quorum},
    error::ErrorCode,
    id::NodeId,
    key::Key,
    version::Value,
};

use crate::api::{
    data::service::DataService,
    error::{ApiError, ApiResult, not_serving},
    login::{self, Permit},
};

/// Keys of one listing within a scan.
const LISTED_AT_ONCE: usize = 1000;

/// A command that needs the cluster.
pub enum Work {
    Job(Job),
    Scan(Scan),
}

/// A reply, and what Top shows of its command.
pub struct Answer {
    pub reply: Reply,
    /// The keys that a scan has read.
    pub listed: usize,
    pub slowest: Option<NodeId>,
    /// Behind other writes of the key.
    pub waited: Duration,
}

impl From<Reply> for Answer {
    fn from(reply: Reply) -> Self {
        Self {
            reply,
            listed: 0,
            slowest: None,
            waited: Duration::ZERO,
        }
    }
}

impl Work {
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Job(job) if job.program.access() != Access::Read)
    }

    pub async fn run(&self, node: &Node, permit: Option<&Permit>) -> ApiResult<Answer> {
        let service = DataService::open(node)?;
        let job = match self {
            Self::Job(job) => job,
            Self::Scan(request) => {
                login::check(permit, Need::List(&request.prefix))?;
                // rare, so boxed: its state would enlarge the future of every connection
                return Box::pin(scan(&service, request)).await;
            }
        };
        let need = if self.is_write() {
            Need::Write
        } else {
            Need::Read
        };
        for key in &job.keys {
            login::check(permit, need(key.as_str()))?;
        }
        let replies = match &job.keys[..] {
            [key] => {
                let answer = on_key(&service, job, key).await?;
                let reply = job.program.combine(vec![answer.reply]);
                return Ok(Answer { reply, ..answer });
            }
            _ if self.is_write() => Box::pin(delete_each(&service, job)).await?,
            _ => Box::pin(read_each(&service, job)).await?,
        };
        Ok(job.program.combine(replies).into())
    }
}

#[derive(Debug)]
struct AsUpdate(Arc<Program>);

impl Update for AsUpdate {
    fn apply(&self, held: Option<&Value>, now: u64) -> Option<Value> {
        self.0.value_after(held, now)
    }

    fn only_deletes(&self) -> bool {
        self.0.access() == Access::Delete
    }

    fn may_set_deadline(&self) -> bool {
        self.0.may_set_deadline()
    }
}

async fn on_key(service: &DataService<'_>, job: &Job, key: &Key) -> ApiResult<Answer> {
    // without anchors, plain writes and elections have no common order
    let has_anchors = || {
        service
            .node()
            .topology
            .current()
            .is_some_and(|t| t.accepts_anchors)
    };
    let written = match job.program.access() {
        Access::Read => {
            return Ok(after_read(
                service,
                &job.program,
                &service.read(key, Quorum).await?,
            ));
        }
        Access::Overwrite if has_anchors() => overwrite(service, &job.program, key).await,
        Access::Overwrite | Access::Delete | Access::Update => {
            let update = Arc::new(AsUpdate(Arc::clone(&job.program)));
            let updated = service.update(key, update, job.bytes).await;
            updated.map(|updated| Answer {
                waited: updated.waited,
                ..job
                    .program
                    .reply(updated.found.as_ref(), updated.now)
                    .into()
            })
        }
    };
    written.map_err(failed_write)
}

/// Storage can fail after other replicas have stored the write.
pub fn failed_write(error: ApiError) -> ApiError {
    let is_of_storage = error.code() == ErrorCode::StorageUnavailable;
    error.with_unknown_outcome_if(is_of_storage)
}

fn after_read(service: &DataService<'_>, program: &Program, read: &ReadOutcome) -> Answer {
    let now = service.coordinator().time_to_show();
    Answer {
        slowest: read.responded.last().cloned(),
        ..program.reply(value_of(&read.record), now).into()
    }
}

async fn overwrite(service: &DataService<'_>, program: &Program, key: &Key) -> ApiResult<Answer> {
    let now = if program.may_set_deadline() {
        service.time_for_deadlines().await?
    } else {
        0
    };
    let request = WriteRequest {
        key: key.clone(),
        value: program.value_after(None, now),
        context: None,
        condition: Condition::Always,
        keeps_deadline: false,
        consistency: Quorum,
        timeout: service.timeout(),
        time: None,
    };
    let written = service.write(request).await?;
    Ok(Answer {
        slowest: written.slowest,
        waited: written.waited,
        ..Reply::OK.into()
    })
}

/// It is admitted once, so that an overload does not stop it halfway.
async fn delete_each(service: &DataService<'_>, job: &Job) -> ApiResult<Vec<Reply>> {
    let _slot = service
        .node()
        .admission
        .enter_batch(job.keys.len().min(BATCH_MAX), 0)?;
    let update = Arc::new(AsUpdate(Arc::clone(&job.program)));
    let (mut replies, mut may_have_deleted) = (Vec::new(), false);
    for keys in job.keys.chunks(SINGLES_AT_ONCE) {
        let delete = |key| {
            service
                .update_admitted(key, update.clone())
                .map_err(failed_write)
        };
        let results = join_all(keys.iter().map(delete)).await;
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
    Ok(replies)
}

async fn read_each(service: &DataService<'_>, job: &Job) -> ApiResult<Vec<Reply>> {
    let mut replies = Replies::default();
    for keys in job.keys.chunks(BATCH_MAX) {
        for (key, read) in keys.iter().zip(service.read_batch(keys, Quorum).await?) {
            let read = match read {
                Some(read) => read?,
                None => service.read(key, Quorum).await?,
            };
            replies.push(after_read(service, &job.program, &read).reply)?;
        }
    }
    Ok(replies.all)
}

/// Lists whole partitions, twice as many in each round, until it has read enough keys.
async fn scan(service: &DataService<'_>, scan: &Scan) -> ApiResult<Answer> {
    let topology = service.node().topology.current();
    let end = topology
        .ok_or_else(|| not_serving(service.node()))?
        .partition_count();
    let (mut next, mut listed, mut keys) = (scan.cursor, 0, Replies::default());
    while next < end && listed < scan.count {
        let partitions = next..next.saturating_add(next - scan.cursor + 1).min(end);
        next = partitions.end;
        let mut request = ListRequest {
            prefix: scan.prefix.clone(),
            limit: LISTED_AT_ONCE,
            partitions: Some(partitions),
            ..ListRequest::default()
        };
        loop {
            let page = service.list(&request).await?;
            listed += page.keys.len();
            for key in page.keys.iter().filter(|key| scan.matches(key.as_str())) {
                keys.push(Reply::text(key.as_str()))?;
            }
            request.after = page.after;
            if request.after.is_none() {
                break;
            }
        }
    }
    let cursor = if next < end { next } else { 0 };
    let reply = Reply::Array(vec![
        Reply::text(cursor.to_string()),
        Reply::Array(keys.all),
    ]);
    Ok(Answer {
        listed,
        ..reply.into()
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
