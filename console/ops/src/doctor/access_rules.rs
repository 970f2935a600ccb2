//! TLS and the login: certificates and tokens that expire, and what will be refused once access is enforced.

use std::{collections::BTreeSet, time::Duration};

use ringmaster_shared::{
    api::health::{InsufficientToken, Problem, ProblemCode},
    id::NodeId,
};

use super::{
    case::{Case, names_of},
    code::Code,
    commands::host_of,
    finding::Finding,
    fix::Fix,
};
use crate::format;

/// How long nodes remember requests that they will refuse.
const REMEMBERED: Duration = Duration::from_secs(3600);
/// Lines of evidence in the finding.
const NAMED_MAX: usize = 12;

pub(super) const ADD_THE_TOKEN: &str = "If the token should be valid, copy the tokens file that \
                                        has it to all nodes. Otherwise use another one \
                                        (--token-file).";

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(certificates_expire(case));
    found.extend(tokens_expire(case));
    let not_loaded = case.reporting(ProblemCode::FileNotLoaded);
    let advice = "Correct or replace the named files; the nodes load them within 20 seconds.";
    found.extend(files_finding(Code::FileNotLoaded, &not_loaded).map(|f| f.advise(advice)));
    found.extend(not_enforced(case));
    found
}

/// Every node has files of its own, so the connected one does not know of the others'.
fn files_finding(code: Code, reports: &[(&NodeId, &Problem)]) -> Option<Finding> {
    let problems = || reports.iter().map(|(_, problem)| problem);
    let worst = problems().max_by_key(|problem| problem.severity)?;
    let title = match reports.len() {
        1 => worst.message.clone(),
        n => format!("{} need new access files", format::plural(n, "node")),
    };
    let finding = Finding::new(worst.severity, code, title)
        .explain("Open connections and the files in use stay as they are.")
        .evidence(problems().map(|problem| problem.message.clone()));
    Some(finding.since(problems().map(|problem| problem.since).min()))
}

fn certificates_expire(case: &Case) -> Option<Finding> {
    let reports = case.reporting(ProblemCode::CertificateExpires);
    let mut finding = files_finding(Code::CertificateExpires, &reports)?;
    let due = case.answering().filter_map(|(_, status)| {
        let chain = status.access.iter().flat_map(|access| &access.chain);
        let due = chain.filter(|c| c.warning_from.as_second() <= status.timestamp);
        due.min_by_key(|c| (c.expires, !c.ca)).filter(|c| c.ca)
    });
    let cas: BTreeSet<_> = due.map(|ca| (ca.expires, &ca.subject)).collect();
    let Some((expires, subject)) = cas.first() else {
        let nodes = reports.iter().map(|(id, _)| id);
        let names = nodes.map(|id| format!("{id}={}", host_of(case.address_of(id))));
        let names = names.collect::<Vec<_>>().join(" ");
        let finding = finding
            .advise(format!(
                "Renew them where the CA is, with all names at which clients reach each node. \
                 If this console created the CA: `ringmaster cert create --dir CERTS {names}`."
            ))
            .advise("Copy the files to the nodes, which load them within 20 seconds.");
        return Some(finding);
    };
    let verb = if *expires < case.utc {
        "expired"
    } else {
        "expires"
    };
    finding.title = format!("The CA \"{subject}\" {verb} at {expires}");
    let finding = finding
        .explain(
            "From then on, clients such as curl refuse the nodes below it. New certificates of \
             the same CA do not help.",
        )
        .advise(
            "If the CA is renewed with the same name and key, replace its certificate on the nodes \
             and clients.",
        )
        .advise(
            "Otherwise list the old and the new CA in ca.crt of all nodes and clients. Then give \
             each node a certificate of the new one, and remove the old one.",
        );
    Some(finding)
}

/// All nodes have the same tokens, but an expired one may be sent to only one of them.
fn tokens_expire(case: &Case) -> Option<Finding> {
    let access = case.answering().filter_map(|(_, s)| s.access.as_ref());
    let tokens = access.flat_map(|access| &access.expiring_tokens);
    let tokens: BTreeSet<_> = tokens.map(|token| (token.expires, &token.name)).collect();
    let lines = tokens.iter().map(|(expires, name)| {
        if case.utc < *expires {
            format!("{name} expires at {expires}")
        } else {
            format!("{name} expired at {expires}, and a client still sends it")
        }
    });
    let lines: Vec<String> = lines.collect();
    let title = match lines.as_slice() {
        [] => return None,
        [one] => format!("The token {one}"),
        [first, more @ ..] => format!("The token {first} (and {} more)", more.len()),
    };
    let reports = case.reporting(ProblemCode::TokenExpires);
    let finding = Finding::warning(Code::TokenExpires, title)
        .explain("A client with an expired token gets 401.")
        .evidence(lines.iter().skip(1).cloned())
        .advise(
            "Create a token under a new name (`ringmaster token create`), and give it to the client. \
             Then revoke the old one (`ringmaster token revoke`).",
        )
        .advise("If you edit the tokens file with --file, copy it to all nodes after each step.");
    Some(finding.since(reports.iter().map(|(_, problem)| problem.since).min()))
}

fn not_enforced(case: &Case) -> Option<Finding> {
    let all = || {
        case.answering()
            .filter_map(|(id, s)| Some((id, s.access.as_ref()?)))
    };
    let mut open: Vec<_> = case.answering().collect();
    open.retain(|(_, s)| !s.access.as_ref().is_some_and(|access| access.enforced));
    if open.is_empty() || all().all(|(_, access)| !access.tls) {
        return None;
    }
    let uptimes = case.answering().map(|(_, s)| s.node.uptime_seconds);
    let counted = Some(Duration::from_secs(uptimes.min()?)).filter(|time| *time < REMEMBERED);
    let requests = all().flat_map(|(_, access)| &access.insufficient);
    let paths = all().flat_map(|(id, access)| {
        access.plain_nodes.iter().map(move |(to, why)| {
            format!("{id} reached {to} without TLS in the last three minutes: {why}")
        })
    });
    let refused: BTreeSet<String> = requests.map(describe).chain(paths).collect();
    let finding = if refused.is_empty() {
        let title = format!("Access is not enforced by {}", names_of(&open));
        let first = "Let each client send a request first: a node forgets them when it restarts.";
        Finding::info(Code::AccessNotEnforced, title)
            .steps(counted.map(|_| Fix::advice(first)))
            .advise(
                "Remove enforce_access = false and verify_incoming = false from the settings of \
                 these nodes, and restart one after the other.",
            )
    } else {
        let what = format::plural_of(refused.len(), "client or path", "clients or paths");
        let title = format!("Enforcing access would refuse {what}");
        Finding::info(Code::AccessNotEnforced, title)
            .evidence_up_to(NAMED_MAX, Vec::from_iter(refused))
            .advise("Give these clients https:// and a sufficient token, and all nodes --tls-dir.")
    };
    Some(finding.explain(format!(
        "Some nodes have certificates, and still accept connections without them. Requests of the \
         last {} count.",
        counted.map_or_else(|| "hour".to_owned(), format::age)
    )))
}

/// `the token of shop lacks write, used at 10.0.0.7`
fn describe(refused: &InsufficientToken) -> String {
    let at = refused.address.as_ref();
    let at = at.map_or(String::new(), |address| format!(" at {address}"));
    match &refused.token {
        Some(name) if refused.missing == "TLS" => {
            format!("the token of {name} is sent without TLS{at}")
        }
        Some(name) => format!("the token of {name} lacks {}, used{at}", refused.missing),
        None => format!("a client{at} sends no valid token"),
    }
}
