//! Runs commands in the cluster: a program as a read, a plain write or an update, and a scan as a listing.

use std::{sync::Arc, time::Duration};

use futures_util::{TryFutureExt, future::join_all};
use ringd_node::{Node, access::tokens::Need};
use ringd_redis::{Access, Job, Pipeline, Plan, Program, REPLY_BYTES_MAX, Reply, Scan};
use ringd_replication::coordinator::{
    ListRequest, ReadOutcome, SINGLES_AT_ONCE, Scope, Update, WriteRequest, value_of,
};
use ringmaster_shared::{
    api::data::{BATCH_MAX, Consistency::Quorum},
    error::ErrorCode,
    id::NodeId,
    key::Key,
    version::Value,
};
use tokio::time::Instant;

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

    pub async fn run(
        &self,
        node: &Node,
        permit: Option<&Permit>,
        arrived: Instant,
    ) -> ApiResult<Answer> {
        let mut service = DataService::open_since(node, arrived)?;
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
            _ if self.is_write() => Box::pin(delete_each(&mut service, job)).await?,
            _ => Box::pin(read_each(&service, job)).await?,
        };
        Ok(job.program.combine(replies).into())
    }
}

/// One program, or several of a pipeline.
#[derive(Debug)]
pub struct AsUpdate(pub Pipeline);

impl AsUpdate {
    fn of(job: &Job) -> Arc<Self> {
        Arc::new(Self(Pipeline(vec![Arc::clone(&job.program)])))
    }
}

impl Update for AsUpdate {
    fn apply(&self, held: Option<&Value>, now: u64) -> (Option<Value>, bool) {
        let (value, is_new, _) = self.0.run(held, now);
        (value, is_new)
    }

    fn scope(&self) -> Scope {
        let of_program = |program: &Arc<Program>| match program.access() {
            Access::Delete if program.is_bare_delete() => Scope::BareDelete,
            Access::Delete => Scope::Delete,
            _ => Scope::Store,
        };
        self.0
            .0
            .iter()
            .map(of_program)
            .max()
            .unwrap_or(Scope::Store)
    }

    fn may_set_deadline(&self) -> bool {
        self.0.0.iter().any(|p| p.may_set_deadline())
    }
}

async fn on_key(service: &DataService<'_>, job: &Job, key: &Key) -> ApiResult<Answer> {
    let program = &job.program;
    let plan = program.plan(service.node().topology.current().as_deref());
    let written = match plan {
        Plan::Read => {
            return Ok(after_read(
                service,
                program,
                &service.read(key, Quorum).await?,
            ));
        }
        Plan::PlainWrite => overwrite(service, program, key).await,
        Plan::Update => {
            let updated = service.update(key, AsUpdate::of(job), job.bytes).await;
            updated.map(|updated| Answer {
                waited: updated.waited,
                ..program.reply(updated.found.as_ref(), updated.now).into()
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
    let request = WriteRequest::plain(
        key.clone(),
        program.value_after(None, now),
        service.timeout(),
    );
    let written = service.write(request).await?;
    Ok(Answer {
        slowest: written.slowest,
        waited: written.waited,
        ..Reply::OK.into()
    })
}

/// It is admitted once, so that an overload does not stop it halfway.
async fn delete_each(service: &mut DataService<'_>, job: &Job) -> ApiResult<Vec<Reply>> {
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

async fn scan(service: &DataService<'_>, scan: &Scan) -> ApiResult<Answer> {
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
    Ok(Answer {
        listed,
        ..Scan::reply(keys.all, next, end).into()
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
