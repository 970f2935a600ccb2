//! Paths between running members that fail: the cause of many other findings, and no reason to restart.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{
    api::health::{PathFault, StatusResponse},
    event::Severity,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{
    case::Case,
    code::Code,
    commands::{host_of, port_of},
    finding::Finding,
    fix::Fix,
};
use crate::{
    cluster::{
        CutPath,
        members::RETURNS_S,
        paths::{stopped_paths, uptime_s},
        same_address,
    },
    format,
};

/// Paths named in one finding.
const NAMED_MAX: usize = 6;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    let (to_old_addresses, cuts): (Vec<&CutPath>, Vec<_>) = case
        .cuts
        .iter()
        .partition(|cut| new_address(case, cut).is_some());
    found.extend(to_old_addresses.first().and_then(|cut| moved(case, cut)));
    found.extend(case.answering().filter_map(|(_, own)| unlisted(case, own)));
    for code in [
        Code::HandshakeRefused,
        Code::LargeMessagesLost,
        Code::PathCut,
    ] {
        let cuts = cuts.iter().copied().filter(|cut| code_of(cut) == code);
        found.extend(finding(case, code, &cuts.collect::<Vec<_>>()));
    }
    found.extend(refused_while_absent(case));
    if case.cuts.is_empty() {
        found.extend(recent_failure(case));
    }
    found
}

/// The address that the node at the end of the path advertises, if the path leads to another.
fn new_address<'a>(case: &Case<'a>, cut: &CutPath) -> Option<&'a String> {
    let own = &case.answer_of(&cut.to)?.node.address;
    (!same_address(own, &cut.address)).then_some(own)
}

/// A node that moves announces its address to the others, unless they have all moved too.
fn moved(case: &Case, cut: &CutPath) -> Option<Finding> {
    let (CutPath { from, to, .. }, address) = (cut, new_address(case, cut)?);
    let (severity, effect) = effect(case, &[cut]);
    let finding = Finding::new(
        severity,
        Code::PathCut,
        format!("{from} knows only the old address of {to}"),
    )
    .explain(format!(
        "{to} has moved, and no message of it has reached {from} since. {effect}"
    ))
    .evidence([format!("{}: {}", cut.sentence(), cut.error)])
    .advise(format!(
        "Add {address} to the seeds of {from}, and restart {from}."
    ));
    Some(finding.about([to]).since(cut.since))
}

/// Members do not store the address of a node outside the ring. After their restart, only that node can make contact.
fn unlisted(case: &Case, own: &StatusResponse) -> Option<Finding> {
    let id = &own.node.id;
    let waits = match own.node.lifecycle {
        Lifecycle::Candidate => true,
        Lifecycle::Joining => own.replication.total_nodes > 1 && !case.is_in_ring(id),
        _ => false,
    };
    if !waits || case.cluster.is_foreign(own) {
        return None;
    }
    let member = case.cluster.serving_with(id, case.now_ms).next()?;
    if case.cluster.member(id).is_some() || uptime_s(own).min(uptime_s(member)) < RETURNS_S {
        return None;
    }
    let (title, address) = (
        format!("{id} has lost contact with its cluster"),
        &member.node.address,
    );
    let finding = Finding::warning(Code::PathCut, title)
        .explain("It is not in the ring, and holds no data. The members do not list it, so it cannot forward requests.")
        .advise(format!("Add {address} to the seeds of {id}, and restart {id}."))
        .advise("If it has that seed, check that UDP and TCP pass between the two.");
    Some(finding.caused_by([id]))
}

fn code_of(cut: &CutPath) -> Code {
    match cut.cause {
        Some(PathFault::Tls) => Code::HandshakeRefused,
        Some(PathFault::LargeMessages) => Code::LargeMessagesLost,
        _ => Code::PathCut,
    }
}

fn finding(case: &Case, code: Code, cuts: &[&CutPath]) -> Option<Finding> {
    // the advice is for the most telling cause
    let first = *cuts
        .iter()
        .min_by_key(|cut| cut.cause.unwrap_or(PathFault::Unknown))?;
    let ends = Ends::of(cuts);
    let (title, (why, fix)) = match code {
        Code::HandshakeRefused => (
            format!("TLS fails between {}", ends.between()),
            certificate_advice(case, ends.suspect().unwrap_or(&first.to)),
        ),
        Code::LargeMessagesLost => (
            format!("Large messages are lost between {}", ends.between()),
            (
                "Small messages pass, and gossip with them. Probably the MTU of an interface is larger than \
                 that of the network, or the network loses many packets. Small values may still work, until they wait behind a large one.",
                mtu_advice(case, first),
            ),
        ),
        _ => (ends.cut_title(cuts), network_advice(case, first, cuts)),
    };
    let (severity, effect) = effect(case, cuts);
    let finding = Finding::new(severity, code, title)
        .explain(format!(
            "{why} {effect} They reconnect automatically within seconds after the repair; a restart \
             would not help."
        ))
        .evidence(cuts.iter().take(NAMED_MAX).map(|cut| {
            let lasts = case.age_of(cut.since);
            format!("{}, for {lasts}: {}", cut.sentence(), cut.error)
        }))
        .steps(fix)
        .about(cuts.iter().map(|cut| &cut.to));
    Some(finding.since(cuts.iter().map(|cut| cut.since).min()))
}

/// What clients notice.
fn effect(case: &Case, cuts: &[&CutPath]) -> (Severity, String) {
    let counts = case.cluster.partition_counts().unwrap_or_default();
    let cut_off = case.cluster.cut_off();
    // they run, but this console cannot ask what they reach
    let mut unheard: Vec<&NodeId> = cuts.iter().map(|cut| &cut.to).collect();
    unheard.retain(|id| case.answer_of(id).is_none());
    unheard.sort();
    unheard.dedup();
    let (are_unheard, unheard) = (!unheard.is_empty(), format::names(&unheard));
    if counts.unavailable > 0 {
        let lack = format!(
            "a quorum for {} of {} partitions",
            counts.unavailable, counts.total
        );
        let effect = if are_unheard {
            format!(
                "No node that answers this console reaches {lack}. It is unknown whether {unheard} can serve them."
            )
        } else {
            format!("No node reaches {lack}, so reads and writes of their keys fail.")
        };
        (Severity::Error, effect)
    } else if !cut_off.is_empty() {
        let nodes = format::names(&cut_off.keys().collect::<Vec<_>>());
        let effect =
            format!("Requests through {nodes} are refused or time out, for lack of a quorum.");
        (Severity::Error, effect)
    } else if cuts.iter().all(|cut| cut.connected) {
        let effect =
            "Connections that are open still carry requests, until they close or a node restarts.";
        (Severity::Warning, effect.to_owned())
    } else if case.cluster.read_only_partitions() > 0 {
        (
            Severity::Error,
            "Not all keys can be written, but all can be read.".to_owned(),
        )
    } else if are_unheard {
        let effect = format!(
            "The other nodes can read and write every key; requests through {unheard} probably fail."
        );
        (Severity::Warning, effect)
    } else {
        let effect = "Every key can still be read and written, with a replica fewer.";
        (Severity::Warning, effect.to_owned())
    }
}

fn certificate_advice(case: &Case, suspect: &NodeId) -> (&'static str, Vec<Fix>) {
    let why = "The network works, but the handshake is refused. A certificate is from another CA, has \
                 expired or is missing, or a clock is wrong.";
    let host = host_of(case.address_of(suspect));
    let fix = vec![
        case.on_machine(
            suspect,
            " and on another one, compare these in the TLS directory:",
        ),
        Fix::shell("openssl x509 -in tls.crt -noout -issuer -dates"),
        Fix::shell("sha256sum ca.crt"),
        Fix::Advice(format!(
            "Issue a new one where the CA of the cluster is: `ringmaster cert create --dir CERTS {suspect}={host}`."
        )),
        Fix::advice("Copy the files to the node, which loads them within 20 seconds."),
    ];
    (why, fix)
}

/// The paths on which the requests of the answering nodes fail.
fn failing_paths(case: &Case) -> Vec<CutPath> {
    let paths = case
        .answering()
        .flat_map(|(from, status)| stopped_paths(status).map(move |path| CutPath::new(from, path)));
    paths.collect()
}

/// A process answers at the address of a member that is marked dead or stopped. It may be another program, so the
/// finding about that member stays.
fn refused_while_absent(case: &Case) -> Option<Finding> {
    let mut refused = failing_paths(case);
    refused.retain(|path| path.cause == Some(PathFault::Tls) && !case.is_in_cut(&path.to));
    let id = &refused.first()?.to;
    let (why, fix) = certificate_advice(case, id);
    let evidence = refused.iter().take(NAMED_MAX);
    let finding = Finding::warning(
        Code::HandshakeRefused,
        format!("{id} cannot rejoin: TLS fails at its address"),
    )
    .explain(format!(
        "{why} If {id} does not run there, another process has its address."
    ))
    .evidence(evidence.map(|path| format!("{}: {}", path.sentence(), path.error)))
    .steps(fix);
    Some(finding.since(refused.iter().map(|path| path.since).min()))
}

fn mtu_advice(case: &Case, cut: &CutPath) -> Vec<Fix> {
    vec![
        case.on_machine(&cut.from, ", find the largest packet that passes:"),
        Fix::Shell(format!(
            "tracepath {}",
            format::shell_word(host_of(&cut.address))
        )),
        Fix::advice(
            "Lower the MTU of the interfaces to that size, and let ICMP pass between the machines. Or let \
             TCP find it, on every machine:",
        ),
        Fix::shell("sudo sysctl net.ipv4.tcp_mtu_probing=1"),
    ]
}

fn network_advice(case: &Case, first: &CutPath, cuts: &[&CutPath]) -> (&'static str, Vec<Fix>) {
    let host = format::shell_word(host_of(&first.address));
    let on_sender = |rest| case.on_machine(&first.from, rest);
    // `/healthz` needs neither TLS nor a token, and that machine may lack their files
    let curl = Fix::Shell(format!("curl http://{}/healthz", first.address));
    let open_firewalls = || {
        let allow = "Open the firewalls, security groups and routes between the machines.";
        let paths = cuts.iter().take(NAMED_MAX).map(|cut| {
            let (from, to, protocols) = (&cut.from, &cut.address, cut.protocols());
            Fix::Advice(format!("Allow {protocols} from {from} to {to}."))
        });
        let test = Fix::Advice(format!("Test it on the machine of {}:", first.from));
        let steps = [Fix::advice(allow)].into_iter().chain(paths);
        steps.chain([test, curl.clone()]).collect::<Vec<_>>()
    };
    match first.cause {
        Some(PathFault::Rejected) => (
            "Something else answers at that address, or rejects the node.",
            vec![
                on_sender(", see what answers:"),
                curl.clone(),
                Fix::Advice(format!(
                    "Correct the DNS name or the route, or the --advertise of {}.",
                    first.to
                )),
            ],
        ),
        Some(PathFault::Name) => (
            "The nodes run, but the name of one does not resolve on the machine of the other.",
            vec![
                on_sender(":"),
                Fix::Shell(format!("getent hosts {host}")),
                Fix::Advice(format!(
                    "Add the name to DNS, or correct the --advertise of {}.",
                    first.to
                )),
            ],
        ),
        Some(PathFault::Refused) => {
            let listens = format!("ss -ltn 'sport = :{}'", port_of(&first.address));
            let check = case.on_machine(&first.to, ", compare the address at which it listens:");
            (
                "The nodes run, but connections are refused. The node listens at another address, has too many \
                 connections, or a firewall rejects them.",
                [vec![check, Fix::Shell(listens)], open_firewalls()].concat(),
            )
        }
        Some(PathFault::Silent) => (
            "Connections open, but no answer comes in time. The network loses large packets, or a proxy or \
             the node itself stalls.",
            [
                mtu_advice(case, first),
                vec![
                    case.on_machine(&first.to, ", look at its load:"),
                    Fix::shell("top -b -n 1 | head -20"),
                ],
            ]
            .concat(),
        ),
        Some(PathFault::Intermittent) => (
            "Probes fail again and again. The network loses packets, or the node stalls.",
            vec![
                on_sender(", count the lost packets:"),
                Fix::Shell(format!("ping -c 20 {host}")),
                Fix::Advice(format!(
                    "Repair the network if some are lost; otherwise give {} more CPU time or memory.",
                    first.to
                )),
            ],
        ),
        Some(
            PathFault::Blocked | PathFault::Tls | PathFault::LargeMessages | PathFault::Unknown,
        )
        | None => (
            "The nodes run, but the network between them drops their packets.",
            open_firewalls(),
        ),
    }
}

/// A path that has only just failed. Its cause is not known yet, but its replica does not count. A node that is down,
/// silent here, too, or has returned since, has a finding of its own.
fn recent_failure(case: &Case) -> Option<Finding> {
    let runs = |id: &NodeId| {
        let is_alive = case.cluster.gossip_status(id) == Some(MemberStatus::Alive);
        is_alive
            && case.is_in_ring(id)
            && case.cluster.error_of(id).is_none()
            && !case.is_unstable(id)
    };
    let is_news = |cut: &CutPath| case.returned_at(&cut.to).is_none_or(|at| cut.since > at);
    // the paths of a new process take a moment in both directions
    let is_restart =
        |cut: &CutPath| case.restarting.contains(&cut.from) || case.restarting.contains(&cut.to);
    let mut failed = failing_paths(case);
    failed.retain(|cut| runs(&cut.to) && is_news(cut) && !is_restart(cut));
    let first = failed.first()?;
    // they may have ended, so the title does not blame the network
    let targets = Vec::from_iter(failed.iter().map(|cut| &cut.to).collect::<BTreeSet<_>>());
    let title = format!("Requests to {} have just failed", format::names(&targets));
    let evidence = failed.iter().take(NAMED_MAX);
    let finding = Finding::warning(Code::PathCut, title)
        .explain("A replica does not count while requests do not reach it. The nodes probe the path every second.")
        .evidence(evidence.map(|cut| format!("{}: {}", cut.sentence(), cut.error)))
        .advise("Look again in ten seconds: then it has passed, or this finding names the cause.");
    Some(finding.since(first.since))
}

/// The nodes at the ends of failing paths.
enum Ends<'a> {
    Pair(&'a NodeId, &'a NodeId),
    /// One node is at an end of each.
    Star(&'a NodeId, Vec<&'a NodeId>),
    Pairs(usize),
}

impl<'a> Ends<'a> {
    fn of(cuts: &[&'a CutPath]) -> Self {
        let pairs: BTreeSet<(&NodeId, &NodeId)> = cuts
            .iter()
            .map(|cut| ((&cut.from).min(&cut.to), (&cut.from).max(&cut.to)))
            .collect();
        if let [(one, other)] = Vec::from_iter(&pairs)[..] {
            return Self::Pair(one, other);
        }
        let mut partners: BTreeMap<&NodeId, Vec<&NodeId>> = BTreeMap::new();
        for (one, other) in &pairs {
            partners.entry(one).or_default().push(other);
            partners.entry(other).or_default().push(one);
        }
        let mut partners = partners.into_iter();
        let common = partners.find(|(_, others)| others.len() == pairs.len());
        common.map_or(Self::Pairs(pairs.len()), |(id, others)| {
            Self::Star(id, others)
        })
    }

    fn suspect(&self) -> Option<&'a NodeId> {
        match self {
            Self::Star(id, _) => Some(id),
            _ => None,
        }
    }

    /// What follows "between".
    fn between(&self) -> String {
        match self {
            Self::Pair(one, other) => format!("{one} and {other}"),
            Self::Star(id, others) => {
                format!("{id} and {}", format::plural(others.len(), "other node"))
            }
            Self::Pairs(count) => format!("{} of nodes", format::plural(*count, "pair")),
        }
    }

    fn cut_title(&self, cuts: &[&CutPath]) -> String {
        match (self, cuts) {
            (_, [one]) => format!("{} does not reach {}", one.from, one.to),
            (Self::Star(id, others), _) => {
                format!("{id} is cut off from {}", format::names(others))
            }
            _ => format!("{} do not reach each other", self.between()),
        }
    }
}
