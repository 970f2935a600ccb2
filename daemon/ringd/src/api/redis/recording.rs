//! Counts commands in the metrics and for Top, as the REST requests that they resemble.

use std::time::Duration;

use jiff::Timestamp;
use ringd_base::time::unix_ms;
use ringd_node::{Node, usage};
use ringd_redis::{Access, Reply, Session};
use ringmaster_shared::{
    api::top::{LoggedRequest, Operation},
    error::ErrorCode,
    key::Key,
};

use super::{
    credentials::Credentials,
    execute::{Answer, Work},
};
use crate::api::{
    error::{ApiError, ApiResult},
    recording::Delay,
};

/// In the metrics, whose `method` is the command.
const ROUTE: &str = "redis";

pub fn client<'a>(credentials: &'a Credentials<'_>, session: &'a Session<'_>) -> usage::Client<'a> {
    usage::Client {
        token: credentials.token_name().unwrap_or_default(),
        address: credentials.client.from.ip().to_canonical(),
        agent: session.client_name(),
    }
}

/// Returns the status that it has counted.
pub fn count(
    node: &Node,
    name: &'static str,
    result: Result<&Reply, ErrorCode>,
    took: Duration,
) -> u16 {
    let status = match result {
        Ok(Reply::Error(_)) => 400,
        Ok(_) => 200,
        Err(code) => {
            node.metrics.rates.record_error(unix_ms(), code);
            code.http_status()
        }
    };
    node.metrics.answered(name, ROUTE, status, took);
    status
}

pub fn record(
    node: &Node,
    client: usage::Client<'_>,
    name: &'static str,
    work: &Work,
    result: &ApiResult<Answer>,
    took: Duration,
) {
    let reply = result
        .as_ref()
        .map(|answer| &answer.reply)
        .map_err(ApiError::code);
    let status = count(node, name, reply, took);
    let (keys, received): (Vec<&str>, _) = match work {
        Work::Job(job) => (job.keys.iter().map(Key::as_str).collect(), job.bytes),
        Work::Scan(scan) => (vec![&scan.prefix], 0),
    };
    let (operation, bytes) = (operation(work), received + reply.map_or(0, Reply::size));
    let listed = result.as_ref().map_or(0, |answer| answer.listed);
    let whole = usage::Access::of(
        operation,
        None,
        result.is_err(),
        listed as u64,
        bytes as u64,
    );
    let accesses = keys.iter().map(|key| whole.part(key, keys.len()));
    node.recorder.count(unix_ms() / 1000, client, accesses);
    let (waited_for, queued) = match result {
        Ok(answer) => match Delay::of(took, answer.slowest.as_ref(), answer.waited) {
            Some(delay) => (Vec::from_iter(delay.replica), delay.queued),
            None => return,
        },
        Err(error) => (error.missing_replicas(), Duration::ZERO),
    };
    node.recorder.log(LoggedRequest {
        at: Timestamp::now(),
        node: node.facts.id.clone(),
        request_id: format!("{ROUTE}:{name}"),
        operation,
        key: keys.first().map(|key| (*key).to_owned()),
        client: client.id(),
        took_ms: took.as_millis() as u64,
        status,
        error: reply.err(),
        keys: listed.max(keys.len()) as u64,
        bytes: bytes as u64,
        waited_for,
        queued_ms: queued.as_millis() as u64,
        repeats: 0,
    });
}

fn operation(work: &Work) -> Operation {
    let Work::Job(job) = work else {
        return Operation::List;
    };
    match (job.program.access(), job.keys.len()) {
        (Access::Read, 1) => Operation::Get,
        (Access::Read, _) => Operation::BatchGet,
        (Access::Delete, 1) => Operation::Delete,
        (Access::Delete, _) => Operation::BatchDelete,
        (Access::Overwrite | Access::Update, _) => Operation::Put,
    }
}
