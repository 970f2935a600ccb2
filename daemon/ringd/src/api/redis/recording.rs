//! Counts commands in the metrics and for Top, as the REST requests that they resemble, and logs failures.

use std::time::Duration;

use jiff::Timestamp;
use ringd_base::time::unix_ms;
use ringd_node::{Node, usage};
use ringd_redis::{Access, Job, Login, Reply, Session, Work};
use ringmaster_shared::{
    api::top::{LoggedRequest, Operation},
    error::ErrorCode,
    id::NodeId,
};

use super::{credentials::Credentials, execute::Answer};
use crate::{
    api::{
        error::{ApiError, ApiResult},
        middleware::{login::not_authenticated, recording::Delay},
    },
    logging::failures::{self, Cause, FailedRequest},
};

/// In the metrics, whose `method` is the command.
const ROUTE: &str = "redis";
const UNSUPPORTED: Cause = Cause {
    code: ErrorCode::BadRequest,
    status: 400,
    reason: "the Redis port does not support it",
};

pub fn client<'a>(credentials: &'a Credentials<'_>, session: &'a Session<'_>) -> usage::Client<'a> {
    usage::Client {
        token: credentials.token_name().unwrap_or_default(),
        address: credentials.client.from.ip().to_canonical(),
        agent: session.client_name(),
    }
}

/// One command, as far as Top shows it.
struct Command<'a> {
    name: &'static str,
    operation: Operation,
    keys: Vec<&'a str>,
    /// Of its request.
    bytes: usize,
}

/// For a command that the node has answered without the cluster. Top shows it only if it was refused.
pub fn record_reply(
    node: &Node,
    (credentials, session): (&Credentials, &Session),
    name: &'static str,
    reply: &Reply,
    took: Duration,
) {
    let is_wrong_token = matches!(reply, Reply::Error(text) if text.starts_with("WRONGPASS"));
    let refused = match reply {
        Reply::Error(_) | Reply::Unsupported(_)
            if is_wrong_token || !credentials.is_logged_in() =>
        {
            let has_token = is_wrong_token || credentials.secret.is_some();
            Some((not_authenticated(has_token).cause(), None))
        }
        _ => lacks(reply).map(|lacks| (UNSUPPORTED, Some(lacks))),
    };
    node.metrics.answered(name, ROUTE, status(reply), took);
    if let Some((cause, lacks)) = refused {
        let (client, code) = (client(credentials, session), cause.code);
        log_failure(client, name, cause, &[]);
        let command = Command {
            name,
            operation: Operation::Unknown,
            keys: Vec::new(),
            bytes: 0,
        };
        let access = usage::Access::of(command.operation, None, true, 0, 0);
        node.recorder.count(unix_ms() / 1000, client, [access]);
        let request = LoggedRequest {
            status: code.http_status(),
            error: Some(code),
            ..command.logged(node, client, took)
        };
        log(node, lacks, request, name);
    }
}

pub fn record(
    node: &Node,
    client: usage::Client<'_>,
    name: &'static str,
    work: &Work,
    result: &ApiResult<Answer>,
    took: Duration,
) {
    let (command, answer) = (Command::of(name, work), result.as_ref().ok());
    let lacks = answer.and_then(|answer| lacks(&answer.reply));
    let (status, error) = match result {
        Ok(answer) => (status(&answer.reply), lacks.map(|_| ErrorCode::BadRequest)),
        Err(error) => {
            if !error.is_limited() {
                node.metrics.rates.record_error(unix_ms(), error.code());
            }
            (error.code().http_status(), Some(error.code()))
        }
    };
    node.metrics.answered(name, ROUTE, status, took);
    let (listed, bytes) = answer.map_or((0, 0), |answer| (answer.listed, answer.reply.size()));
    let (keys, bytes) = (&command.keys, (command.bytes + bytes) as u64);
    let whole = usage::Access::of(
        command.operation,
        None,
        error.is_some(),
        listed as u64,
        bytes,
    );
    let accesses = keys.iter().map(|key| whole.part(key, keys.len()));
    node.recorder.count(unix_ms() / 1000, client, accesses);
    let (waited_for, queued) = match result {
        Ok(answer) => match Delay::of(took, answer.slowest.as_ref(), answer.waited) {
            _ if lacks.is_some() => (Vec::new(), Duration::ZERO),
            Some(delay) => (Vec::from_iter(delay.replica), delay.queued),
            None => return,
        },
        Err(error) => (error.missing_replicas(), Duration::ZERO),
    };
    let cause = result.as_ref().err().map(ApiError::cause);
    if let Some(cause) = cause.or(lacks.map(|_| UNSUPPORTED)) {
        log_failure(client, name, cause, &waited_for);
    }
    let request = LoggedRequest {
        status,
        error,
        limited: result.as_ref().is_err_and(ApiError::is_limited),
        keys: listed.max(keys.len()) as u64,
        bytes,
        waited_for,
        queued_ms: queued.as_millis() as u64,
        ..command.logged(node, client, took)
    };
    log(node, lacks, request, name);
}

pub fn log_failure(client: usage::Client<'_>, operation: &str, cause: Cause, missing: &[NodeId]) {
    failures::log(&FailedRequest {
        cause,
        client,
        operation,
        request_id: "",
        missing,
    });
}

fn log(node: &Node, lacks: Option<&str>, mut request: LoggedRequest, name: &str) {
    if let Some(lacks) = lacks {
        let has_databases = node
            .topology
            .current()
            .is_some_and(|t| t.has_redis_databases);
        let is_of_database = name == "SELECT" && !has_databases;
        node.redis
            .note_refusal(request.client.clone(), is_of_database, lacks, request.at);
        request.lacks = Some(lacks.to_owned());
    }
    node.recorder.log(request);
}

fn lacks(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Unsupported(refusal) => refusal.lacks.as_deref(),
        _ => None,
    }
}

fn status(reply: &Reply) -> u16 {
    match reply {
        Reply::Error(_) | Reply::Unsupported(_) => 400,
        _ => 200,
    }
}

impl<'a> Command<'a> {
    fn of(name: &'static str, work: &'a Work) -> Self {
        let keys = work.names().collect();
        let (operation, bytes) = match work {
            Work::Job(job) => (operation(job), job.bytes),
            Work::SetEach(jobs) => (Operation::BatchPut, jobs.iter().map(|job| job.bytes).sum()),
            Work::Rename(_) => (Operation::BatchPut, 0),
            Work::Watch(_) => (Operation::Get, 0),
            Work::Scan(_) => (Operation::List, 0),
        };
        Self {
            name,
            operation,
            keys,
            bytes,
        }
    }

    fn logged(&self, node: &Node, client: usage::Client<'_>, took: Duration) -> LoggedRequest {
        LoggedRequest {
            at: Timestamp::now(),
            node: node.facts.id.clone(),
            request_id: format!("{ROUTE}:{}", self.name),
            operation: self.operation,
            key: self.keys.first().map(|key| (*key).to_owned()),
            client: client.id(),
            took_ms: took.as_millis() as u64,
            status: 200,
            error: None,
            lacks: None,
            limited: false,
            keys: 1,
            bytes: 0,
            waited_for: Vec::new(),
            queued_ms: 0,
            repeats: 0,
        }
    }
}

fn operation(job: &Job) -> Operation {
    match (job.program.access(), job.keys.len()) {
        (Access::Read, 1) => Operation::Get,
        (Access::Read, _) => Operation::BatchGet,
        (Access::Delete, 1) => Operation::Delete,
        (Access::Delete, _) => Operation::BatchDelete,
        (Access::Overwrite | Access::Update, _) => Operation::Put,
    }
}
