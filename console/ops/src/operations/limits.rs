//! The limits of clients and prefixes, in words.

use jiff::Timestamp;
use ringmaster_shared::api::{
    limits::{Limit, LimitOrder, LimitsResponse, Selector},
    top::Absence,
};

use crate::format::{age, between, names, printable, shell_word};

/// `agent worker, address 10.0.3.7: limited to 500 requests a second for another 29 min`
pub fn sentence(limit: &Limit, now: Timestamp) -> String {
    let (what, rate) = (limit.selector.describe(true), limit.rate_in_words());
    let by = limit
        .set_by
        .as_ref()
        .map_or(String::new(), |name| format!(", set by {name}"));
    let left = age(between(now, limit.until));
    printable(&format!("{what}: limited to {rate} for another {left}{by}"))
}

/// For a response without limits. A member that has not answered may still apply one.
pub fn none_in_force(response: &LimitsResponse) -> String {
    let silent = response
        .missing
        .iter()
        .filter(|(_, why)| **why != Absence::TooOld);
    match &silent.map(|(id, _)| id).collect::<Vec<_>>()[..] {
        [] => "no limit is in force".to_owned(),
        silent => format!(
            "the members that answer have no limit; no answer from {}",
            names(silent)
        ),
    }
}

/// Where the limits do not hold, or not as meant.
pub fn warnings(response: &LimitsResponse) -> Vec<String> {
    let group = |absence, what: &str| {
        let members = response.missing.iter().filter(|(_, why)| **why == absence);
        let members: Vec<_> = members.map(|(id, _)| id).collect();
        (!members.is_empty()).then(|| format!("{}: {what}", names(&members)))
    };
    let groups = [
        group(Absence::TooOld, "too old to limit clients; upgrade"),
        group(
            Absence::Unreachable,
            "unreachable; limits apply there after the return",
        ),
    ];
    groups
        .into_iter()
        .flatten()
        .chain(response.warnings.clone())
        .collect()
}

/// The subcommand that gives this order.
pub fn command_line(order: &LimitOrder) -> String {
    let Selector {
        token,
        address,
        agent,
        prefix,
    } = &order.selector;
    let address = address.map(|address| address.to_string());
    let flags = [
        ("token-name", token),
        ("address", &address),
        ("agent", agent),
        ("prefix", prefix),
    ];
    let flag = |(name, value): (&str, &Option<String>)| {
        Some(format!(" --{name}={}", shell_word(value.as_ref()?)))
    };
    let flags: String = flags.into_iter().filter_map(flag).collect();
    match order.seconds {
        0 => format!("ringmaster limit remove{flags}"),
        seconds => format!(
            "ringmaster limit add{flags} --rate {} --for {seconds}s",
            order.rate
        ),
    }
}
