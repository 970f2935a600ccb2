//! Diagnosis: turns what the console knows into findings that an operator can act on.
//!
//! Pure: the same state gives the same findings. The rules cover the four problems of the
//! operations guide (split brain, a node that does not join, inconsistent views, a disconnected
//! console) and what the cluster's metrics and events report.

mod access_rules;
mod cluster_rules;
pub mod code;
mod gossip_rules;
mod link_rules;
mod node_rules;
mod path_rules;
mod procedure_rules;
mod quorum_rules;
mod ring_rules;
mod storage_rules;
mod trouble_rules;
pub mod verdict;

use std::{net::IpAddr, path::PathBuf};

use jiff::Timestamp;
use ringmaster_client::admin::Access;
use ringmaster_shared::{
    api::{
        health::{ProcessInfo, StatusResponse},
        membership::MemberInfo,
    },
    event::Severity,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};
use serde::Serialize;

use self::code::Code;
use crate::{
    cluster::{Cluster, CutPath, NodeRecord, Trouble},
    format,
    link::LinkView,
};

/// How long membership views may differ after a change; the guide allows 30 to 60 seconds.
pub const CONVERGENCE_MS: u64 = 30_000;
/// How long an event that reports a lasting condition counts as current.
const EVENT_FRESH_MS: u64 = 300_000;
/// Pending hints of all nodes together that are worth a finding.
const HINTS_MANY: u64 = 1_000;
/// Free disk space of a node below which there is a finding.
const DISK_FREE_LOW_BYTES: u64 = 1_000_000_000;
/// A member that has been dead for this long may be lost: the fix then offers to remove it.
const LONG_GONE_MS: u64 = 600_000;
/// Largest clock difference without a finding.
const SKEW_MAX_MS: i64 = 500;

const KEYRING_FLAG: &str = "--gossip-keyring-file=";

/// A problem, or one that is about to occur.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub code: Code,
    pub severity: Severity,
    /// One line, without a full stop.
    pub title: String,
    /// Cause and consequences, in a few sentences.
    pub explanation: String,
    /// Observations, one line each.
    pub evidence: Vec<String>,
    /// What to do, in order; a line that starts with `$ ` is a command to run as printed.
    pub fix: Vec<String>,
    pub since: Option<Timestamp>,
}

/// The input of the rules.
pub(crate) struct Case<'a> {
    pub cluster: &'a Cluster,
    pub link: &'a LinkView,
    pub now_ms: u64,
    pub utc: Timestamp,
    pub cuts: Vec<CutPath>,
}

/// All findings, the most urgent first.
pub fn diagnose(cluster: &Cluster, link: &LinkView, now_ms: u64, utc: Timestamp) -> Vec<Finding> {
    let case = Case {
        cluster,
        link,
        now_ms,
        utc,
        cuts: cluster.cut_paths(now_ms),
    };
    let mut found = Vec::new();
    link_rules::check(&case, &mut found);
    path_rules::check(&case, &mut found);
    cluster_rules::check(&case, &mut found);
    quorum_rules::check(&case, &mut found);
    node_rules::check(&case, &mut found);
    storage_rules::check(&case, &mut found);
    ring_rules::check(&case, &mut found);
    trouble_rules::check(&case, &mut found);
    gossip_rules::check(&case, &mut found);
    access_rules::check(&case, &mut found);
    reported(&case, &mut found);
    procedure_rules::check(&case, &mut found);
    let fixes = found.iter_mut().flat_map(|f| &mut f.fix);
    fixes.for_each(|fix| {
        add_endpoint(&case, fix);
        add_access(&link.access, fix);
    });
    // the sort is stable: within one severity, rules run in order of urgency
    found.sort_by_key(|f| std::cmp::Reverse(f.severity));
    found
}

/// Without an endpoint, a suggested command would go to the default ones instead of this cluster.
fn add_endpoint(case: &Case, fix: &mut String) {
    let usual = |e: &str| crate::link::ENDPOINTS_DEFAULT.split(',').any(|d| d == e);
    let known = case.link.endpoints.iter().filter(|e| !e.learned);
    let known: Vec<&str> = known.map(|e| e.address.as_str()).collect();
    let names_some = fix.contains(" --endpoint") || fix.contains(" --into ");
    let is_plain = !case.link.access.https;
    let is_usual = is_plain && known.iter().any(|e| usual(e));
    if fix.starts_with("$ ringmaster ") && !names_some && !is_usual {
        let at = case.link.endpoint.as_deref().or(known.first().copied());
        if let Some(at) = at {
            append(fix, &format!("--endpoint {at}"));
        }
    }
}

/// Without it, a suggested command would connect without TLS.
fn add_access(access: &Access, fix: &mut String) {
    let word = |file: &PathBuf| format::shell_word(&file.to_string_lossy());
    let ca_file = access.ca_file.as_ref().map(word);
    let token_file = access.token_file.as_ref().map(word);
    // `/healthz` needs neither TLS nor a token, and is asked from machines that lack these files
    if !access.uses_tls() || fix.ends_with("/healthz") {
        return;
    }
    if let Some(rest) = fix.strip_prefix("$ curl ") {
        let ca = ca_file.map(|file| format!("--cacert {file} "));
        // other users can see the arguments of curl, but not what it reads
        let token =
            token_file.map(|file| format!("-H @<(sed 's/^/Authorization: Bearer /' {file}) "));
        let rest = rest.replacen("http://", "https://", 1);
        let (ca, token) = (ca.unwrap_or_default(), token.unwrap_or_default());
        *fix = format!("$ curl {ca}{token}{rest}");
    } else if fix.starts_with("$ ringmaster ") {
        match ca_file {
            Some(file) => append(fix, &format!("--ca-file {file}")),
            None => *fix = fix.replace(" --endpoint ", " --endpoint https://"),
        }
        if let Some(file) = token_file {
            append(fix, &format!("--token-file {file}"));
        }
    }
}

/// Adds a flag to a command, before a redirection.
fn append(command: &mut String, flag: &str) {
    let end = command.find(" > ").unwrap_or(command.len());
    command.insert_str(end, &format!(" {flag}"));
}

/// Problems that the daemon reports and no rule covers.
fn reported(case: &Case, found: &mut Vec<Finding>) {
    let Some(status) = &case.cluster.status else {
        return;
    };
    // covered by rules, which also know when there is nothing to say
    let own = [
        "HINTS_OWED",
        "MEMBER_DEAD",
        "MEMBER_DRAINING",
        "MEMBER_RECOVERING",
        "MEMBER_STOPPED",
        "MEMBER_SUSPECTED",
        "NODE_DRAINING",
        // the header says so
        "OPEN_TO_NETWORK",
        "QUORUM_LOST",
        "RING_CHANGE",
    ];
    // covered by a rule under another code
    let has_finding = |code: &str| {
        let name = match code {
            "NODE_CANDIDATE" => Code::CandidateWaiting,
            "STORAGE_STOPPED" => Code::StoragePoisoned,
            "MEMBER_UNSEEN" => Code::ConsoleSeesOne,
            _ => return false,
        };
        found.iter().any(|f| f.code == name)
    };
    // MEMBER_UNSEEN does not matter while every member answers this console
    let mut ring = case.cluster.topology.iter().flat_map(|ring| &ring.members);
    let all_answer = ring.all(|m| case.answer_of(&m.id).is_some());
    let covered: Vec<&str> = status
        .value
        .cluster
        .problems
        .iter()
        .map(|p| p.code.as_str())
        .filter(|code| has_finding(code) || (*code == "MEMBER_UNSEEN" && all_answer))
        .collect();
    for problem in &status.value.cluster.problems {
        let is_covered = own.contains(&problem.code.as_str())
            || covered.contains(&problem.code.as_str())
            || found.iter().any(|f| <&str>::from(f.code) == problem.code);
        if !is_covered {
            found.push(Finding {
                code: Code::Reported,
                severity: problem.severity,
                title: problem.message.trim_end_matches('.').to_owned(),
                explanation: format!(
                    "{} reports this with code {}.",
                    status.value.node.id, problem.code
                ),
                evidence: vec![],
                fix: vec![format!(
                    "$ curl -s http://{}/api/v1/status | jq .cluster.problems",
                    status.value.node.address
                )],
                since: Some(problem.since),
            });
        }
    }
}

impl<'a> Case<'a> {
    /// Milliseconds from `then` to now; 0 if `then` is in the future.
    fn ms_since(&self, then: Timestamp) -> u64 {
        let ms = self.utc.as_millisecond() - then.as_millisecond();
        ms.try_into().unwrap_or(0)
    }

    /// The nodes that answer this console now.
    fn answering(&self) -> impl Iterator<Item = (&'a NodeId, &'a NodeRecord)> {
        let now_ms = self.now_ms;
        let nodes = self.cluster.nodes.iter();
        nodes.filter(move |(_, node)| node.answer(now_ms).is_some())
    }

    /// The status of `id`, if it answers this console now.
    fn answer_of(&self, id: &NodeId) -> Option<&'a StatusResponse> {
        self.cluster.nodes.get(id)?.answer(self.now_ms)
    }

    /// Whether `id` comes and goes, which is a finding of its own.
    fn is_unstable(&self, id: &NodeId) -> bool {
        let trouble = self.cluster.troubles.get(id);
        matches!(trouble, Some(Trouble::Unstable { .. }))
    }

    /// Whether it runs, but does not reach some other member, or is not reached by it.
    fn is_in_cut(&self, id: &NodeId) -> bool {
        self.cuts.iter().any(|cut| cut.from == *id || cut.to == *id)
    }

    /// How the last process of `id` was started, from itself or from the members that remember it.
    fn process_of(&self, id: &NodeId) -> Option<ProcessInfo> {
        let own = self.cluster.nodes.get(id).and_then(|n| n.status.as_ref());
        let own = own.map(|s| {
            let node = &s.value.node;
            ProcessInfo {
                pid: node.pid,
                commit: node.commit.clone(),
                start_flags: node.start_flags.clone(),
                unit: node.unit.clone(),
                program: node.program.clone(),
            }
        });
        own.or_else(|| self.member(id)?.process.clone())
    }

    fn member(&self, id: &NodeId) -> Option<&'a MemberInfo> {
        self.cluster.member(id)
    }

    /// The node this console is connected to, if it does not know the state of the others.
    fn isolated_viewer(&self) -> Option<&'a StatusResponse> {
        self.cluster.isolated_viewer(self.now_ms)
    }

    /// What to do instead of starting `id`, if it runs or may run: two processes must not use one
    /// data directory.
    fn advice_if_running(&self, id: &NodeId) -> Option<Vec<String>> {
        let waits = |doing: &str| vec![format!("{id} runs and is {doing}: do not start it again.")];
        if let Some(own) = self.answer_of(id) {
            if own.node.lifecycle == Lifecycle::Standby {
                return Some(vec![
                    format!("{id} is in standby: do not start a second process, end the standby:"),
                    format!("$ ringmaster start {id}"),
                ]);
            }
            return Some(waits(own.node.lifecycle.as_str()));
        }
        if let Some(viewer) = self.isolated_viewer() {
            let blind = &viewer.node.id;
            return Some(vec![
                format!("{blind} cannot tell whether {id} runs; check first:"),
                format!("$ curl http://{}/api/v1/status", self.address_of(id)),
            ]);
        }
        let member = self.member(id)?;
        match member.status {
            MemberStatus::Alive => Some(waits(member.lifecycle.as_str())),
            MemberStatus::Suspected => Some(vec![format!(
                "{id} is suspected: wait a few seconds until it is alive or dead."
            )]),
            MemberStatus::Dead | MemberStatus::Stopped | MemberStatus::Left => None,
        }
    }

    /// How to get `ids` serving again: advice for those that run, then `how` and the commands that
    /// start the others.
    fn start_advice<'i>(
        &self,
        how: &str,
        ids: impl IntoIterator<Item = &'i NodeId>,
    ) -> Vec<String> {
        let (mut lines, mut commands) = (Vec::new(), Vec::new());
        for id in ids {
            match (self.advice_if_running(id), self.hung_process(id)) {
                (Some(what), _) => lines.extend(what),
                (None, Some(pid)) => {
                    lines.push(format!(
                        "{}, look whether its process is there; state T means paused:",
                        self.on_machine(id)
                    ));
                    lines.push(format!("$ ps -o pid,stat,etime,args -p {pid}"));
                    lines.push(format!("$ kill -CONT {pid}"));
                    lines.push("If it is not there, start it again:".to_owned());
                    lines.push(self.start_command(id));
                }
                (None, None) => commands.push((id, self.start_command(id))),
            }
        }
        if !commands.is_empty() && !how.is_empty() {
            lines.push(how.to_owned());
        }
        // each runs in the foreground of its machine, so they are copied one by one
        let has_many = commands.len() > 1;
        for (id, command) in commands {
            if has_many || !self.is_local(id) {
                lines.push(format!("{}:", self.on_machine(id)));
            }
            lines.push(command);
        }
        lines
    }

    /// The process of a dead member whose port does not refuse this console. It may still exist, and then
    /// a second one cannot start.
    fn hung_process(&self, id: &NodeId) -> Option<u32> {
        let node = self.cluster.nodes.get(id)?;
        let is_silent = node.error.as_ref()?.is_timeout;
        let is_dead = self.member(id)?.status == MemberStatus::Dead;
        (is_dead && is_silent).then_some(self.process_of(id)?.pid)
    }

    /// The address of a seed for `id`, which must be in its cluster: a serving node that answers, else one
    /// listed as alive.
    fn seed_for(&self, id: &NodeId) -> String {
        let mut serving = self.cluster.serving_with(id, self.now_ms);
        let serving = serving.find(|other| other.node.id != *id);
        let listed = || {
            let view = &self.cluster.members.as_ref()?.value;
            if self.cluster.cluster_of(id).unwrap_or_default() != view.cluster_id {
                return None;
            }
            let alive = |m: &&MemberInfo| &m.node_id != id && m.status.is_reachable();
            let mut members = view.cluster_members.values();
            members.find(alive).map(|m| m.address.clone())
        };
        serving
            .map(|other| other.node.address.clone())
            .or_else(listed)
            .unwrap_or_else(|| "<a running node>".to_owned())
    }

    /// The command that starts `id` with its previous flags and a seed. Only for a node that is down,
    /// or is stopped first.
    ///
    /// Unknown values are placeholders in angle brackets, which a shell rejects: a guess could start
    /// an empty node, or one that the others refuse.
    fn start_command(&self, id: &NodeId) -> String {
        let process = self.process_of(id).unwrap_or_default();
        if let Some(unit) = &process.unit {
            return format!("$ systemctl start {}", format::shell_word(unit));
        }
        let reported = process.start_flags;
        let flags: Vec<String> = if reported.is_empty() {
            self.guessed_flags(id)
        } else {
            reported.iter().map(|f| format::shell_word(f)).collect()
        };
        let seed = self.seed_for(id);
        let ringd = process.program.unwrap_or_else(|| "ringd".to_owned());
        let ringd = format::shell_word(&ringd);
        format!("$ {ringd} {} --seed-node={seed}", flags.join(" "))
    }

    /// The flags that a node last reported; empty if it never answered.
    fn flags_of(&self, id: &NodeId) -> &'a [String] {
        let node = self.cluster.nodes.get(id);
        let status = node.and_then(|n| n.status.as_ref());
        status.map_or(&[], |s| &s.value.node.start_flags)
    }

    /// For a node that never answered: flags derived from its address and from the other nodes.
    fn guessed_flags(&self, id: &NodeId) -> Vec<String> {
        let member = self.member(id);
        let mut flags = vec![
            format!("--node-id={id}"),
            format!("--port={}", port_of(self.address_of(id))),
        ];
        flags.extend(address_flags(self.address_of(id)));
        flags.push("--data-dir=<its data dir>".to_owned());
        // in another zone it would change the ring
        let zone = member.map(|m| &m.zone).filter(|z| *z != "default");
        flags.extend(zone.map(|z| format::shell_word(&format!("--zone={z}"))));
        // gossip flags are the same on all nodes, except for the path of the keyring
        let like = self
            .cluster
            .nodes
            .keys()
            .find(|n| !self.flags_of(n).is_empty());
        let like = like.map_or(&[][..], |n| self.flags_of(n));
        if like.iter().any(|flag| flag.starts_with("--config=")) {
            flags.push("--config=<its config file>".to_owned());
        }
        let gossip = like.iter();
        flags.extend(gossip.filter(|f| f.starts_with("--gossip-")).map(|f| {
            if f.starts_with(KEYRING_FLAG) {
                format!("{KEYRING_FLAG}<its keyring>")
            } else {
                format::shell_word(f)
            }
        }));
        flags
    }

    /// `On the machine of node-2 (10.0.0.2)`; without the host where all run on one machine.
    fn on_machine(&self, id: &NodeId) -> String {
        if self.is_local(id) {
            return format!("On the machine of {id}");
        }
        let host = host_of(self.address_of(id));
        format!("On the machine of {id} ({host})")
    }

    fn is_local(&self, id: &NodeId) -> bool {
        let host = host_of(self.address_of(id));
        host.is_empty()
            || host == "localhost"
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// The command that shows the free space on the disk of a node.
    fn disk_command(&self, id: &NodeId) -> String {
        let process = self.process_of(id).unwrap_or_default();
        let mut flags = process.start_flags.iter();
        let dir = flags.find_map(|flag| flag.strip_prefix("--data-dir="));
        let dir = dir.map_or(String::new(), |dir| format!(" {}", format::shell_word(dir)));
        format!("$ df -h{dir}")
    }

    /// The last known address of a node; empty if unknown.
    fn address_of(&self, id: &NodeId) -> &'a str {
        let ring = || self.cluster.topology.as_ref()?.member(id);
        let own = || self.cluster.nodes.get(id)?.status.as_ref();
        let listed = self.member(id).map(|m| m.address.as_str());
        listed
            .or_else(|| ring().map(|m| m.address.as_str()))
            .or_else(|| own().map(|s| s.value.node.address.as_str()))
            .unwrap_or("")
    }

    /// When the last event with this code happened.
    fn newest(&self, code: ringmaster_shared::event::EventCode) -> Option<Timestamp> {
        let mut events = self.cluster.events.iter().rev();
        events.find(|e| e.code == code).map(|e| e.time)
    }

    /// When the status of a member last changed.
    fn last_change(&self) -> Option<Timestamp> {
        let members = &self.cluster.members.as_ref()?.value.cluster_members;
        members.values().map(|m| m.status_since).max()
    }
}

/// The flags that give a node this `host:port`; none on loopback, where it is by default. Without them it
/// would announce an address that no other node reaches.
fn address_flags(address: &str) -> Vec<String> {
    let host = host_of(address);
    match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() => vec![],
        Ok(ip) => vec![format!("--bind={ip}")],
        Err(_) if host.is_empty() || host == "localhost" => vec![],
        Err(_) => vec![
            "--bind=<its address>".to_owned(),
            format::shell_word(&format!("--advertise={address}")),
        ],
    }
}

/// The host of `host:port`, without brackets.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// The port of `host:port`, or a placeholder.
fn port_of(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((_, port)) if !port.is_empty() => port,
        _ => "<port>",
    }
}
