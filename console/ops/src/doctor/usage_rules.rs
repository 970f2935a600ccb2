//! What someone may have forgotten: a limit, or a lock. Either may be intended, so they fail no check.

use super::{case::Case, code::Code, finding::Finding, fix::Operation};
use crate::{
    cluster::locks::Held,
    format::{self, key_line},
};

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(limits(case));
    found.extend(old_locks(case));
    found
}

fn limits(case: &Case) -> Option<Finding> {
    let all = case.answering().filter_map(|(_, status)| status.limits);
    let limits = all.max_by_key(|limits| limits.until)?;
    let (count, left) = (
        format::plural(limits.count, "limit"),
        format::between(case.utc, limits.until),
    );
    let finding = Finding::info(Code::LimitActive, format!("{count} in force for another {}", format::age(left)))
        .explain("An operator has limited a client or a prefix. Requests beyond its rate get 429 or TRYAGAIN.")
        .step(case.run(Operation::ShowLoad));
    Some(
        finding.advise(
            "To end it early, press L on its row in Top, or run `ringmaster limit remove`.",
        ),
    )
}

fn old_locks(case: &Case) -> Option<Finding> {
    let locks = case.cluster.locks.as_ref()?.fresh(case.now_ms)?;
    let is_old = |lock: &&Held| locks.may_be_forgotten(lock, case.utc);
    let mut old: Vec<_> = locks.held.iter().filter(is_old).collect();
    old.sort_by_key(|lock| lock.claim.since);
    let since = old.first()?.claim.since;
    let count = format::plural_of(
        old.len(),
        "lock without a TTL has",
        "locks without a TTL have",
    );
    let finding = Finding::info(
        Code::LockHeldLong,
        format!("{count} been held for up to {}", case.age_of(since)),
    )
    .explain("Such a lock stays if its holder is killed, and other processes then wait for ever.")
    .evidence(old.iter().map(|lock| {
        let claim = &lock.claim;
        format::printable(&format!(
            "{}: {} (pid {}), for {}",
            key_line(&lock.key),
            claim.holder,
            claim.pid,
            case.age_of(claim.since)
        ))
    }))
    .advise("If that process has ended, release the lock: x on Top, or `ringmaster del`.");
    Some(finding.step(case.run(Operation::ListLocks)).since(since))
}
