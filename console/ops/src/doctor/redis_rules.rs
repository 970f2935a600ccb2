//! Clients of the Redis port that ask for what it lacks, or whose commands queue.
//!
//! Many libraries hide an error, so a limiter lets all pass.

use std::collections::BTreeSet;

use ringmaster_shared::api::health::RedisRefusal;

use super::{case::Case, code::Code, finding::Finding, fix::Operation, redis_refusals};
use crate::format;

/// Fewer refusals are probably those of a person with `redis-cli`.
const PERSISTENT: u64 = 10;
const CURRENT_MS: u64 = 60_000;
const REMEMBERED_MS: u64 = 3_600_000;
const QUEUES_REMEMBERED_MS: u64 = 600_000;
const NAMED_MAX: usize = 10;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    let all = redis_refusals::merged(case.answering().map(|(_, status)| status));
    let (selects, mut others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|refusal| refusal.is_of_database);
    others.retain(|refusal| case.ms_since(refusal.last) < REMEMBERED_MS);
    found.extend(unsupported(case, &others));
    found.extend(shared_databases(case, &selects));
    found.extend(queues(case));
    found
}

fn queues(case: &Case) -> Option<Finding> {
    let all = case
        .answering()
        .filter_map(|(id, status)| Some((id, status.redis_queues.as_ref()?)));
    let (id, queues) = all
        .filter(|(_, queues)| {
            queues.count >= PERSISTENT && case.ms_since(queues.last) < QUEUES_REMEMBERED_MS
        })
        .max_by_key(|(_, queues)| queues.count)?;
    let title = format::printable(&format!(
        "The commands of the Redis client {} wait for each other",
        queues.client.name()
    ));
    let (count, age) = (format::count(queues.count), case.age_of(queues.last));
    Some(
        Finding::info(Code::RedisCommandsQueue, title)
            .explain(
                "A connection runs one command at a time, and each waits for other nodes. That limits a client \
                 that shares one connection, as Node.js programs do.",
            )
            .evidence([format!("{id}: {count} queues, the last {age} ago")])
            .advise(
                "If no client relies on the order of commands for different keys, set redis_overlap = true on all \
                 nodes and restart them (docs/using/redis.md#pipelines).",
            ),
    )
}

fn evidence(case: &Case, refusals: &[RedisRefusal]) -> Vec<String> {
    let lines = refusals.iter().map(|refusal| {
        let age = case.age_of(refusal.last);
        format!("{}, the last {age} ago", redis_refusals::describe(refusal))
    });
    lines.collect()
}

fn unsupported(case: &Case, refusals: &[RedisRefusal]) -> Option<Finding> {
    let persists = |r: &&RedisRefusal| r.count >= PERSISTENT && case.ms_since(r.last) < CURRENT_MS;
    let persistent = refusals.iter().find(persists);
    let RedisRefusal { client, lacks, .. } = persistent.or(refusals.first())?;
    let title = format::printable(&format!(
        "The Redis client {} uses an unsupported feature: {lacks}",
        client.name()
    ));
    let finding = match persistent {
        Some(_) => Finding::warning(Code::RedisUnsupported, title),
        None => Finding::info(Code::RedisUnsupported, title),
    };
    Some(
        finding
            .explain(
                "The nodes refuse these commands, and change nothing. Many libraries hide such an error: a rate \
                 limiter then lets every request pass, and a session store saves nothing.",
            )
            .evidence_up_to(NAMED_MAX, evidence(case, refusals))
            .advise("Look the library up in docs/using/redis.md, which names a setting or another library."),
    )
}

/// A client selects its database only when it connects, so these do not age.
fn shared_databases(case: &Case, refusals: &[RedisRefusal]) -> Option<Finding> {
    let asked: BTreeSet<_> = refusals.iter().map(|refusal| &refusal.lacks).collect();
    let code = Code::RedisDatabasesShared;
    let finding = match asked.len() {
        0 => return None,
        1 => Finding::info(code, "Redis clients ask for a database, and get database 0"),
        _ => Finding::warning(
            code,
            "Redis clients that ask for different databases share their keys",
        ),
    };
    Some(
        finding
            .explain(
                "This cluster has only database 0, so it refuses SELECT, and most clients continue in that \
                 database. That works for one application. Two applications can read each other's sessions.",
            )
            .evidence_up_to(NAMED_MAX, evidence(case, refusals))
            .advise("Set the application that must keep its keys to database 0. Then separate the others:")
            .step(case.run(Operation::EnableDatabases)),
    )
}
