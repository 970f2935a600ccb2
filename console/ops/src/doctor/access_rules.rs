//! TLS and the login while they are introduced: what will be refused once access is enforced.

use std::{collections::BTreeSet, time::Duration};

use ringmaster_shared::{
    api::health::{AccessStatus, InsufficientToken, Problem},
    event::Severity,
    id::NodeId,
};

use super::{Case, Finding, code::Code, host_of};
use crate::format;

/// How long nodes remember requests that they will refuse.
const REMEMBERED: Duration = Duration::from_secs(3600);
/// Lines of evidence in the finding.
const NAMED_MAX: usize = 12;

/// Problems that a node reports of its own files.
const OF_FILES: [Code; 2] = [Code::CertificateExpires, Code::FileNotLoaded];

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    files(case, found);
    not_enforced(case, found);
}

/// Every node has files of its own, so the connected one does not know of the others'.
fn files(case: &Case, found: &mut Vec<Finding>) {
    for code in OF_FILES {
        let problems = case.answering().filter_map(|(id, node)| {
            let problems = &node.status.as_ref()?.value.cluster.problems;
            let found = problems
                .iter()
                .find(|problem| problem.code == <&str>::from(code));
            Some((id, found?))
        });
        let (nodes, problems): (Vec<&NodeId>, Vec<&Problem>) = problems.unzip();
        let Some(worst) = problems.iter().max_by_key(|problem| problem.severity) else {
            continue;
        };
        found.push(Finding {
            code,
            severity: worst.severity,
            title: match problems.len() {
                1 => worst.message.clone(),
                n => format!("{} need new access files", format::plural(n, "node")),
            },
            explanation: "Open connections and the files in use stay as they are.".to_owned(),
            evidence: problems
                .iter()
                .map(|problem| problem.message.clone())
                .collect(),
            fix: match code {
                Code::CertificateExpires => new_certificates(case, &nodes),
                _ => vec![
                    "Put new files in place; the nodes load them within 20 seconds.".to_owned(),
                ],
            },
            since: problems.iter().map(|problem| problem.since).min(),
        });
    }
}

fn new_certificates(case: &Case, nodes: &[&NodeId]) -> Vec<String> {
    let names = nodes
        .iter()
        .map(|id| format!(" {id}={}", host_of(case.address_of(id))));
    let names: String = names.collect();
    vec![
        format!(
            "Renew them where the CA is, with all names at which clients reach each node: \
             `ringmaster cert create --dir CERTS{names}`."
        ),
        "Copy the files to the nodes, which load them within 20 seconds.".to_owned(),
    ]
}

fn not_enforced(case: &Case, found: &mut Vec<Finding>) {
    let status = |(id, node): (_, &crate::cluster::NodeRecord)| {
        let status = node.status.as_ref()?.value.access.clone();
        Some((id, status.unwrap_or_default()))
    };
    let all: Vec<(&NodeId, AccessStatus)> = case.answering().filter_map(status).collect();
    let open = all.iter().filter(|(_, access)| !access.enforced);
    let open: Vec<&NodeId> = open.map(|(id, _)| *id).collect();
    if open.is_empty() || all.iter().all(|(_, access)| !access.tls) {
        return;
    }
    let uptimes = case.answering();
    let uptimes =
        uptimes.filter_map(|(_, node)| Some(node.status.as_ref()?.value.node.uptime_seconds));
    let counted = Duration::from_secs(uptimes.min().unwrap_or(0));
    let requests = all.iter().flat_map(|(_, access)| &access.insufficient);
    let paths = all.iter().flat_map(|(id, access)| {
        let plain = access.plain_nodes.iter();
        plain.map(move |(to, why)| {
            format!("{id} reached {to} without TLS in the last three minutes: {why}")
        })
    });
    let refused: BTreeSet<String> = requests.map(describe).chain(paths).collect();
    let mut evidence: Vec<String> = refused.iter().take(NAMED_MAX).cloned().collect();
    if refused.len() > NAMED_MAX {
        evidence.push(format!("and {} more", refused.len() - NAMED_MAX));
    }
    let mut fix = Vec::new();
    if refused.is_empty() {
        if counted < REMEMBERED {
            fix.push(
                "Let each client send a request first: a node forgets them when it restarts."
                    .to_owned(),
            );
        }
        fix.push(
            "Remove enforce_access = false and verify_incoming = false from the settings of these nodes, and restart \
             one after the other."
                .to_owned(),
        );
    } else {
        fix.push(
            "Give these clients https:// and a sufficient token, and all nodes --tls-dir."
                .to_owned(),
        );
    }
    found.push(Finding {
        code: Code::AccessNotEnforced,
        severity: Severity::Info,
        title: match refused.len() {
            0 => format!("Access is not enforced by {}", format::names(&open)),
            n => format!("Enforcing access would refuse {}", format::plural_of(n, "client or path", "clients or paths")),
        },
        explanation: format!(
            "Some nodes have certificates, and still accept connections without them. Requests of the last {} count.",
            if counted < REMEMBERED { format::age(counted) } else { "hour".to_owned() }
        ),
        evidence,
        fix,
        since: None,
    });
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{
        doctor::diagnose,
        fixture::Scene,
        fixture::{self, id},
    };

    fn findings(scene: &Scene) -> Vec<Finding> {
        let found = diagnose(&scene.cluster, &scene.link, scene.now_ms, scene.utc);
        let of_access = found
            .into_iter()
            .filter(|f| f.code == Code::AccessNotEnforced);
        of_access.collect()
    }

    #[test]
    fn what_will_be_refused_is_listed_until_all_nodes_enforce_access() {
        let mut scene = fixture::healthy();
        let mut set = |node: &str, access: AccessStatus| {
            let node = scene.cluster.nodes.get_mut(&id(node)).expect("a node");
            node.status.as_mut().expect("answered").value.access = Some(access);
            findings(&scene)
        };
        let enforced = || AccessStatus {
            tls: true,
            login: true,
            enforced: true,
            ..AccessStatus::default()
        };
        let refused = |token: Option<&str>, missing: &str| InsufficientToken {
            token: token.map(str::to_owned),
            address: Some("10.0.0.7".into()),
            missing: missing.into(),
            last: fixture::utc(),
        };
        let found = set(
            "node-1",
            AccessStatus {
                enforced: false,
                plain_nodes: BTreeMap::from([("b:1".into(), "it does not use TLS".into())]),
                insufficient: vec![refused(Some("shop"), "write"), refused(None, "token")],
                ..enforced()
            },
        );
        assert_eq!(
            found[0].evidence,
            [
                "a client at 10.0.0.7 sends no valid token",
                "node-1 reached b:1 without TLS in the last three minutes: it does not use TLS",
                "the token of shop lacks write, used at 10.0.0.7",
            ]
        );
        let found = set("node-1", enforced());
        assert!(
            found[0].title.contains("node-2 and node-3"),
            "{}",
            found[0].title
        );
        assert!(found[0].fix[0].starts_with("Remove"), "{:?}", found[0].fix);
        set("node-2", enforced());
        assert_eq!(set("node-3", enforced()).len(), 0);
    }

    #[test]
    fn an_empty_list_says_little_after_a_restart() {
        let mut scene = fixture::healthy();
        let mut fix = |uptime: u64| {
            let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
            let status = &mut node.status.as_mut().expect("answered").value;
            status.node.uptime_seconds = uptime;
            status.access = Some(AccessStatus {
                tls: true,
                ..AccessStatus::default()
            });
            findings(&scene).remove(0).fix
        };
        assert_eq!(fix(3_600).len(), 1);
        assert!(fix(20)[0].starts_with("Let each client send a request first"));
    }

    #[test]
    fn files_of_every_node_are_looked_at() {
        let mut scene = fixture::healthy();
        let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
        let status = &mut node.status.as_mut().expect("answered").value;
        status.cluster.problems.push(Problem {
            code: "FILE_NOT_LOADED".into(),
            severity: Severity::Warning,
            message: "node-3 does not use a new file".into(),
            since: fixture::utc(),
        });
        let found = diagnose(&scene.cluster, &scene.link, scene.now_ms, scene.utc);
        let codes: Vec<Code> = found.iter().map(|f| f.code).collect();
        assert_eq!(codes, [Code::FileNotLoaded]);
    }
}
