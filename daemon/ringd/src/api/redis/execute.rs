//! Runs commands in the cluster: a program as a read, a plain write or an update.

use std::{sync::Arc, time::Duration};

use ringd_node::{Node, access::tokens::Need};
use ringd_redis::{Access, Job, Pipeline, Program, Reply, Work};
use ringd_replication::coordinator::{ReadOutcome, Scope, Update, Updated, WriteRequest, value_of};
use ringmaster_shared::{
    api::data::Consistency::Quorum,
    clock::Now,
    error::ErrorCode,
    id::NodeId,
    key::Key,
    version::{Revision, Value},
};
use tokio::time::Instant;

use super::{rename, several_keys};
use crate::api::{
    error::{ApiError, ApiResult},
    middleware::login::{self, Permit},
    routes::data::service::DataService,
};

/// A reply, and what Top shows of its command.
pub struct Answer {
    pub reply: Reply,
    /// The keys that a scan has read.
    pub listed: usize,
    pub slowest: Option<NodeId>,
    /// Behind other writes of the key.
    pub waited: Duration,
    /// What `WATCH` has read.
    pub revision: Option<Box<Revision>>,
}

impl From<Reply> for Answer {
    fn from(reply: Reply) -> Self {
        Self {
            reply,
            listed: 0,
            slowest: None,
            waited: Duration::ZERO,
            revision: None,
        }
    }
}

pub async fn run(
    work: &Work,
    node: &Node,
    permit: Option<&Permit>,
    arrived: Instant,
) -> ApiResult<Answer> {
    let mut service = DataService::open_since(node, arrived)?;
    for key in work.keys() {
        login::check(permit, need(work.is_write(), key))?;
    }
    // all but the first are rare, so boxed: their state would enlarge the future of every connection
    match work {
        Work::Job(job) if job.keys.len() == 1 => single(&service, job).await,
        Work::Job(job) if work.is_write() => {
            Box::pin(several_keys::delete(&mut service, job)).await
        }
        Work::Job(job) => Box::pin(several_keys::read(&service, job)).await,
        Work::SetEach(jobs) => Box::pin(several_keys::set(&mut service, jobs)).await,
        Work::Rename(rename) => Box::pin(rename::run(&service, rename)).await,
        Work::Scan(scan) => {
            login::check(permit, Need::List(&scan.prefix))?;
            Box::pin(several_keys::scan(&service, scan)).await
        }
        Work::Watch(key) => {
            let read = Box::pin(service.read(key, Quorum)).await?;
            Ok(Answer {
                revision: Some(Box::new(read.record.revision())),
                ..Reply::OK.into()
            })
        }
    }
}

pub fn need(is_write: bool, key: &Key) -> Need<'_> {
    if is_write {
        Need::Write(key.as_str())
    } else {
        Need::Read(key.as_str())
    }
}

/// The whole reply of a job with one key.
pub async fn single(service: &DataService<'_>, job: &Job) -> ApiResult<Answer> {
    let answer = on_key(service, job).await?;
    let reply = job.program.combine(vec![answer.reply]);
    Ok(Answer { reply, ..answer })
}

/// One program, or several of a pipeline.
#[derive(Debug)]
pub struct AsUpdate(pub Pipeline);

impl AsUpdate {
    pub fn of(job: &Job) -> Arc<Self> {
        Arc::new(Self(Pipeline(vec![Arc::clone(&job.program)])))
    }
}

impl Update for AsUpdate {
    fn apply(&self, held: Option<&Value>, now: Now) -> (Option<Value>, bool) {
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

    fn watched(&self) -> Option<&Revision> {
        self.0.0.first()?.watched()
    }
}

/// For a job with one key.
pub async fn on_key(service: &DataService<'_>, job: &Job) -> ApiResult<Answer> {
    let (program, key) = (&job.program, &job.keys[0]);
    let written = match program.access() {
        Access::Read => {
            return Ok(after_read(
                service,
                program,
                &service.read(key, Quorum).await?,
            ));
        }
        Access::Overwrite => overwrite(service, program, key).await,
        Access::Delete | Access::Update => {
            let updated = match service.update(key, AsUpdate::of(job), job.bytes).await {
                Err(full) if is_full(&full) && program.may_remove() => {
                    Box::pin(without_storing(service, job, full)).await
                }
                updated => updated,
            };
            updated.map(|updated| Answer {
                waited: updated.waited,
                ..Answer::from(if updated.is_skipped {
                    Reply::NullArray
                } else {
                    program.reply(updated.found.as_ref(), updated.now)
                })
            })
        }
    };
    written.map_err(failed_write)
}

/// Whether full disks have refused the write before it stored anything.
pub fn is_full(error: &ApiError) -> bool {
    error.code() == ErrorCode::ReadOnly && !error.may_have_written()
}

/// A program that has no effect unless it deletes its key, so full disks take it.
#[derive(Debug)]
struct OnlyDeleting(Arc<Program>);

impl Update for OnlyDeleting {
    fn apply(&self, held: Option<&Value>, now: Now) -> (Option<Value>, bool) {
        (self.0.outcome(held, now).value.and(held.cloned()), false)
    }

    fn scope(&self) -> Scope {
        Scope::Delete
    }

    fn may_set_deadline(&self) -> bool {
        self.0.may_set_deadline()
    }

    fn watched(&self) -> Option<&Revision> {
        self.0.watched()
    }
}

/// Only the key's value shows whether a script releases a lock. If it would store a value, the `refusal` stands.
async fn without_storing(
    service: &DataService<'_>,
    job: &Job,
    refusal: ApiError,
) -> ApiResult<Updated> {
    let update = Arc::new(OnlyDeleting(Arc::clone(&job.program)));
    let updated = service.update(&job.keys[0], update, job.bytes).await?;
    let outcome = job.program.outcome(updated.found.as_ref(), updated.now);
    let stores = outcome.is_new || (outcome.value.is_some() && outcome.value != updated.found);
    if stores && !updated.is_skipped {
        return Err(refusal);
    }
    Ok(updated)
}

/// Storage can fail after other replicas have stored the write.
pub fn failed_write(error: ApiError) -> ApiError {
    let is_of_storage = error.code() == ErrorCode::StorageUnavailable;
    error.with_unknown_outcome_if(is_of_storage)
}

pub fn after_read(service: &DataService<'_>, program: &Program, read: &ReadOutcome) -> Answer {
    let reply = match program.watched() {
        Some(watched) if *watched != read.record.revision() => Reply::NullArray,
        _ => program.reply(
            value_of(&read.record),
            Now::exactly(service.coordinator().time_to_show()),
        ),
    };
    Answer {
        slowest: read.responded.last().cloned(),
        ..reply.into()
    }
}

async fn overwrite(service: &DataService<'_>, program: &Program, key: &Key) -> ApiResult<Answer> {
    let ttl = program.ttl();
    let now = if ttl.is_some() {
        Now::exactly(service.coordinator().time_to_show())
    } else if program.may_set_deadline() {
        // an absolute deadline that has passed makes it a delete
        service.time_for_deadlines().await?
    } else {
        Now::exactly(0)
    };
    let outcome = program.outcome(None, now);
    if outcome.reply != Reply::OK {
        return Ok(outcome.reply.into());
    }
    let request = WriteRequest {
        ttl,
        ..WriteRequest::plain(key.clone(), outcome.value, service.timeout())
    };
    let written = service.write(request).await?;
    Ok(Answer {
        slowest: written.slowest,
        waited: written.waited,
        ..Reply::OK.into()
    })
}
