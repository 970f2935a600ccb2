//! The commands that several rules suggest, above all those that start a node. None starts a node that may run.

use std::net::IpAddr;

use ringmaster_shared::{
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    settings,
};

use super::{
    case::Case,
    containers::Task,
    fix::{Connection, Fix, Machine, Operation, curl},
    needs::checks::has_changed_settings,
};
use crate::{
    cluster::{FailureCause, NodeError},
    format::shell_word,
};

/// Ends the advice about a wrong clock.
pub const SET_THE_CLOCK: &str = "Set the clock, and turn on NTP. Keep the node's data directory.";

/// Comes before the last resort for nodes that have lost their data.
pub const USE_THE_OLD_DIRECTORY: &str = "If the old data directory of one of them still exists, as on a volume that is not mounted, stop that node and start it there.";

impl Case<'_> {
    /// A command of the console that reaches this cluster.
    pub fn run(&self, operation: Operation) -> Fix {
        let first = self.link.endpoints.first().map(|first| &first.address);
        let endpoint = self.link.endpoint.as_ref().or(first).cloned();
        let access = self.link.access.clone();
        Fix::Run(operation, Connection { endpoint, access })
    }

    pub fn curl(&self, options: &[&str], target: &str) -> Fix {
        curl(&self.link.access, options, target)
    }

    pub fn curl_status(&self, address: &str) -> Fix {
        self.curl(&[], &format!("{address}/api/v1/status"))
    }

    /// What to do instead of starting `id`, if it runs or may run: two processes must not use one
    /// data directory.
    pub fn advice_if_running(&self, id: &NodeId) -> Option<Vec<Fix>> {
        let only = |advice| Some(vec![Fix::Advice(advice)]);
        let runs = |lifecycle: Lifecycle| {
            let doing = lifecycle.as_str();
            only(format!("{id} runs and is {doing}: do not start it again."))
        };
        if let Some(own) = self.answer_of(id) {
            if own.node.lifecycle != Lifecycle::Standby {
                return runs(own.node.lifecycle);
            }
            let advice =
                format!("{id} is in standby: do not start a second process, end the standby:");
            return Some(
                [
                    vec![Fix::Advice(advice)],
                    self.end_standby(vec![id.clone()]),
                ]
                .concat(),
            );
        }
        if self.cluster.is_displaced(id) {
            return only(format!(
                "A node of another cluster has the address of {id}: merge or stop that node first."
            ));
        }
        if let Some(successor) = self.successor_at_address_of(id) {
            return Some(self.advice_if_renamed(id, successor));
        }
        if self.restarting.contains(id) {
            return only(format!("{id} is restarting: wait for it."));
        }
        if let Some(viewer) = self.isolated_viewer() {
            let viewer = &viewer.node.id;
            let advice = format!("{viewer} cannot tell whether {id} runs; check first:");
            let check = self.curl_status(self.address_of(id));
            return Some(vec![Fix::Advice(advice), check]);
        }
        let member = self.cluster.member(id)?;
        match member.status {
            MemberStatus::Alive => runs(member.lifecycle),
            MemberStatus::Suspected => only(format!(
                "{id} is suspected: wait a few seconds until it is alive or dead."
            )),
            MemberStatus::Dead | MemberStatus::Stopped | MemberStatus::Left => None,
        }
    }

    /// One command for all, and one for each that has moved in its standby. Those that refuse their data directories follow.
    pub fn end_standby(&self, ids: Vec<NodeId>) -> Vec<Fix> {
        let (refusing, mut ids): (Vec<_>, Vec<_>) =
            (ids.into_iter()).partition(|id| self.refused_directory(id).is_some());
        let mut commands = Vec::new();
        ids.retain(|id| {
            let at = self
                .answer_of(id)
                .and_then(|own| self.cluster.own_endpoint(own));
            let start = Box::new(Operation::Start(vec![id.clone()]));
            commands.extend(at.clone().map(|at| Operation::At(at, start)));
            at.is_none()
        });
        commands.extend((!ids.is_empty()).then_some(Operation::Start(ids)));
        let commands = commands.into_iter().map(|command| self.run(command));
        let cold_starts = refusing.iter().flat_map(|id| self.cold_start(id));
        commands.chain(cold_starts).collect()
    }

    /// Why a node in standby would refuse `start`, although its settings are unchanged.
    fn refused_directory(&self, id: &NodeId) -> Option<&String> {
        let own = self
            .answer_of(id)
            .filter(|own| !has_changed_settings(own))?;
        self.cluster.refused_starts.get(&own.node.address)
    }

    /// A cold start cannot tell that a data directory is older. So it is not proposed while another member may have later data.
    fn cold_start(&self, id: &NodeId) -> Vec<Fix> {
        let why = self
            .refused_directory(id)
            .map_or("", |why| why.trim_end_matches('.'));
        let mut steps = vec![Fix::Advice(format!("{why}."))];
        let awaited = self.unavailable(self.ring_members());
        if awaited
            .iter()
            .any(|other| self.refused_directory(other).is_none())
        {
            steps.push(Fix::Advice(format!("Start the other members before {id}.")));
            return steps;
        }
        let process = self.process_of(id).unwrap_or_default();
        steps.push(self.on_machine(
            id,
            ", once its data directory is complete, stop the process and start it again:",
        ));
        match (self.container_command(id, Task::Restart), &process.unit) {
            (Some(restart), _) => steps.push(restart),
            (None, Some(unit)) => steps.push(Fix::Shell(format!(
                "systemctl restart {}",
                shell_word(unit)
            ))),
            (None, None) => steps.extend([
                Fix::Shell(format!("kill {}", process.pid)),
                self.start_command(id),
            ]),
        }
        steps
    }

    /// Whether starting `id` is all there is to do: it neither runs nor hangs.
    pub fn has_ended(&self, id: &NodeId) -> bool {
        self.advice_if_running(id).is_none() && !self.may_hang(id) && !self.may_be_in_standby(id)
    }

    /// Gossip lists a node in standby as stopped, so only its own answer tells them apart. To start a service or a
    /// container that runs does no harm.
    fn may_be_in_standby(&self, id: &NodeId) -> bool {
        let is_hidden =
            |error: &NodeError| error.cause == FailureCause::Timeout || self.cluster.uses_tunnel();
        let is_managed = self.container_of(id).is_some()
            || self.process_of(id).is_some_and(|p| p.unit.is_some());
        self.cluster.gossip_status(id) == Some(MemberStatus::Stopped)
            && self.cluster.error_of(id).is_some_and(is_hidden)
            && !is_managed
    }

    /// How to get `ids` serving again: advice for those that run, then `how` and the commands that
    /// start the others.
    pub fn start_advice<'i>(
        &self,
        how: &str,
        ids: impl IntoIterator<Item = &'i NodeId>,
    ) -> Vec<Fix> {
        let (mut steps, mut down) = (Vec::new(), Vec::new());
        for id in ids {
            match self.advice_if_running(id) {
                Some(advice) => steps.extend(advice),
                None if self.may_hang(id) && self.container_of(id).is_none() => {
                    steps.extend(self.resume_or_start(id));
                }
                None if self.may_be_in_standby(id) => steps.extend(self.check_or_start(id)),
                None => down.push(id),
            }
        }
        // of those with one address, only the latest can start there
        for id in down.clone() {
            if let Some(new) = down.iter().find(|new| self.has_taken_address(new, id)) {
                steps.extend(self.advice_if_renamed(id, new));
                down.retain(|other| *other != id);
            }
        }
        let follows_other_node = !steps.is_empty() && how.is_empty();
        if !down.is_empty() && !how.is_empty() {
            steps.push(Fix::advice(how));
        }
        // each runs in the foreground of its machine, so they are copied one by one
        for id in &down {
            // one command may start several pods
            if self.container_of(id).is_some() && steps.contains(&self.start_command(id)) {
                continue;
            }
            if follows_other_node {
                steps.push(self.on_machine(id, ", start it again:"));
            } else if down.len() > 1 || self.host_of_machine(id).is_some() {
                steps.push(self.on_machine(id, ":"));
            }
            steps.push(self.start_command(id));
            steps.extend(self.if_service_fails(id));
        }
        steps
    }

    fn resume_or_start(&self, id: &NodeId) -> Vec<Fix> {
        let (which, pid) = match self.hung_process(id) {
            Some(pid) => (format!("-p {pid}"), pid.to_string()),
            None => ("-A | grep '[r]ingd'".to_owned(), "<its PID>".to_owned()),
        };
        let mut steps = vec![
            self.on_machine(
                id,
                ", check whether its process exists; state T means paused:",
            ),
            Fix::Shell(format!("ps -o pid,stat,etime,args {which}")),
            Fix::Shell(format!("kill -CONT {pid}")),
            Fix::StillThere("If it is not there, start it again:".to_owned()),
            self.start_command(id),
        ];
        steps.extend(self.if_service_fails(id));
        steps
    }

    fn check_or_start(&self, id: &NodeId) -> Vec<Fix> {
        vec![
            self.on_machine(id, ", check whether its process exists:"),
            Fix::Shell("ps -o pid,stat,etime,args -A | grep '[r]ingd'".to_owned()),
            Fix::StillThere("If the process exists, the node is in standby: run the doctor on that machine. State T means paused, which kill -CONT ends.".to_owned()),
            Fix::StillThere("If it is not there, start it again:".to_owned()),
            self.start_command(id),
        ]
    }

    /// A service reports to its journal why it does not start; a node in a terminal prints it.
    fn if_service_fails(&self, id: &NodeId) -> Vec<Fix> {
        if let Some(steps) = self.if_container_fails(id) {
            return steps;
        }
        let process = self.process_of(id).unwrap_or_default();
        let Some(unit) = &process.unit else {
            return Vec::new();
        };
        let mut steps = vec![
            Fix::StillThere(
                "If it does not start, or a restart has failed, find the reason:".to_owned(),
            ),
            Fix::Shell(format!("journalctl -u {} -n 50", shell_word(unit))),
        ];
        if !process.start_flags.is_empty() {
            let ringd = shell_word(process.program.as_deref().unwrap_or("ringd"));
            let flags: Vec<_> = process.start_flags.iter().map(|f| shell_word(f)).collect();
            steps.push(Fix::Shell(format!("{ringd} --check {}", flags.join(" "))));
        }
        steps
    }

    /// The command that starts `new` with an empty data directory, and otherwise like the member `lost`.
    /// Under another ID it waits as a candidate.
    pub fn new_node_command(&self, lost: &NodeId, new: &NodeId) -> Fix {
        let mut flags = vec![format!("--node-id={new}")];
        let address = self.address_of(lost);
        if is_local(address) {
            flags.push("--port=<a free port>".to_owned());
        } else {
            flags.push(format!("--port={}", port_of(address)));
            flags.push("--bind=<its address>".to_owned());
        }
        flags.push("--data-dir=<an empty directory>".to_owned());
        let is_inherited = |flag: &String| {
            settings::of_flag(flag.trim_start_matches('\'')).is_none_or(|setting| !setting.is_own)
        };
        let inherited = self.flags_of(lost).into_iter().filter(is_inherited);
        // the lost node's file has its address, its directory and its certificate
        let is_config = |flag: &str| flag.trim_start_matches('\'').starts_with("--config=");
        flags.extend(inherited.map(|flag| {
            if is_config(&flag) {
                "--config=<its own config file>".to_owned()
            } else {
                flag
            }
        }));
        flags.extend((new != lost).then(|| "--join=manual".to_owned()));
        let (flags, seed) = (flags.join(" "), self.seed_for(lost));
        Fix::Shell(format!("ringd {flags} --seed-node={seed}"))
    }

    /// [`Self::known_seed`], or a placeholder.
    pub fn seed_for(&self, id: &NodeId) -> String {
        self.known_seed(id)
            .unwrap_or_else(|| "<a running node>".to_owned())
    }

    /// The address of a seed for `id`, which must be in its cluster: a serving node that answers, else another
    /// member, at best one that is alive.
    pub fn known_seed(&self, id: &NodeId) -> Option<String> {
        let mut serving = self.cluster.serving_with(id, self.now_ms);
        let serving = serving.find(|other| other.node.id != *id);
        let listed = || {
            let view = &self.cluster.members.as_ref()?.value;
            // a node without a cluster admits no other
            if self.cluster.cluster_of(id) != Some(&view.cluster_id) {
                return None;
            }
            let others = self.members().filter(|m| m.node_id != *id);
            let others = others.filter(|m| m.status.is_reachable() || self.is_in_ring(&m.node_id));
            let best = others.min_by_key(|m| !m.status.is_reachable());
            best.map(|m| m.address.clone())
        };
        serving
            .map(|other| other.node.address.clone())
            .or_else(listed)
    }

    /// The command that starts `id` with its previous flags and a seed. Only for a node that is down,
    /// or is stopped first.
    ///
    /// Unknown values are placeholders in angle brackets, which a shell rejects: a guess could start
    /// an empty node, or one that the others refuse.
    pub fn start_command(&self, id: &NodeId) -> Fix {
        if let Some(start) = self.container_command(id, Task::Start) {
            return start;
        }
        let process = self.process_of(id).unwrap_or_default();
        if let Some(unit) = &process.unit {
            return Fix::Shell(format!("systemctl start {}", shell_word(unit)));
        }
        let flags = self.flags_of(id);
        let ringd = shell_word(process.program.as_deref().unwrap_or("ringd"));
        let flags = flags.join(" ");
        // a member finds its cluster in its data directory; if that is another one, a seed would end it
        if self.is_in_ring(id)
            && (self.known_seed(id).is_none() || super::cluster_rules::was_foreign(self, id))
        {
            return Fix::Shell(format!("{ringd} {flags}"));
        }
        Fix::Shell(format!("{ringd} {flags} --seed-node={}", self.seed_for(id)))
    }

    /// The flags of the last process of `id`, quoted for a shell.
    fn flags_of(&self, id: &NodeId) -> Vec<String> {
        match &self.process_of(id).unwrap_or_default().start_flags[..] {
            [] => self.guessed_flags(id),
            reported => reported.iter().map(|flag| shell_word(flag)).collect(),
        }
    }

    /// For a node that never answered: flags derived from its address and from the other nodes.
    fn guessed_flags(&self, id: &NodeId) -> Vec<String> {
        let address = self.address_of(id);
        let mut flags = vec![format!("--node-id={id}")];
        flags.push(format!("--port={}", port_of(address)));
        flags.extend(address_flags(address));
        flags.push(match self.likely_data_dir(id) {
            Some(dir) => format!("--data-dir=<probably {}>", shell_word(&dir)),
            None => "--data-dir=<its data dir>".to_owned(),
        });
        // in another zone it would change the ring
        let zone = self.cluster.member(id).map(|m| &m.zone);
        let zone = zone.filter(|zone| *zone != "default");
        flags.extend(zone.map(|zone| shell_word(&format!("--zone={zone}"))));
        // other settings are the same on all nodes, except for paths, and for ports on one machine
        let statuses = self.cluster.last_statuses();
        let mut others = statuses.map(|status| &status.node.start_flags[..]);
        let like = others.find(|flags| !flags.is_empty()).unwrap_or_default();
        if like.iter().any(|flag| flag.starts_with("--config=")) {
            flags.push("--config=<its config file>".to_owned());
        }
        flags.extend(like.iter().filter_map(|flag| {
            let setting = settings::of_flag(flag).filter(|s| !s.is_own && s.key != "zone")?;
            let placeholder = match setting.value_name {
                "FILE" => "its file",
                "DIR" => "its directory",
                "PORT" if is_local(address) => "its port",
                _ => return Some(shell_word(flag)),
            };
            Some(format!("--{}=<{placeholder}>", setting.flag()))
        }));
        flags
    }

    /// The data directory of `id`, if those of all other nodes follow one pattern.
    fn likely_data_dir(&self, id: &NodeId) -> Option<String> {
        let others = self.cluster.nodes.keys().filter_map(|other| {
            let node = &self.cluster.last_status(other)?.node;
            let dir = node.data_dir.as_deref()?;
            Some(match dir.rsplit_once(other.as_str()) {
                Some((before, after)) => Some(format!("{before}{id}{after}")),
                // on one machine, no two nodes share a directory
                None => (host_of(self.address_of(other)) != host_of(self.address_of(id)))
                    .then(|| dir.to_owned()),
            })
        });
        let dirs: Vec<String> = others.collect::<Option<_>>()?;
        let first = dirs.first()?;
        dirs.iter().all(|dir| dir == first).then(|| first.clone())
    }

    /// `On the machine of node-2 (10.0.0.2)`, and the `rest` of the sentence; without the host where all
    /// run on one machine.
    pub fn on_machine(&self, id: &NodeId, rest: &str) -> Fix {
        let machine = Machine {
            node: id.clone(),
            host: self.host_of_machine(id).map(str::to_owned),
        };
        Fix::OnMachine(machine, rest.to_owned())
    }

    /// The address of a container is not that of its machine.
    fn host_of_machine(&self, id: &NodeId) -> Option<&str> {
        let address = self.address_of(id);
        (!is_local(address) && self.container_of(id).is_none()).then(|| host_of(address))
    }

    /// The command that shows the free space on the disk of a node.
    pub fn disk_command(&self, id: &NodeId) -> Fix {
        let process = self.process_of(id).unwrap_or_default();
        let reported = self
            .cluster
            .last_status(id)
            .and_then(|status| status.node.data_dir.as_deref());
        match reported {
            Some(dir) if process.container.is_none() => {
                Fix::Shell(format!("df -h {}", shell_word(dir)))
            }
            _ => Fix::shell("df -h"),
        }
    }
}

/// The flags that give a node this `host:port`; none on loopback, where it is by default. Without them it
/// would announce an address that no other node reaches.
fn address_flags(address: &str) -> Vec<String> {
    match host_of(address).parse::<IpAddr>() {
        _ if is_local(address) => vec![],
        Ok(ip) => vec![format!("--bind={ip}")],
        Err(_) => vec![
            "--bind=<its address>".to_owned(),
            shell_word(&format!("--advertise={address}")),
        ],
    }
}

fn is_local(address: &str) -> bool {
    let host = host_of(address);
    matches!(host, "" | "localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The host of `host:port`, without brackets.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// The port of `host:port`, or a placeholder.
pub fn port_of(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((_, port)) if !port.is_empty() => port,
        _ => "<port>",
    }
}
