//! What only a person can do: repair the network or a machine. Each repair needs a message that names its cause.

use rustix::process::Signal;
use test_support::binaries::install;

use crate::{
    accidents::TYPO,
    commands::Line,
    console::Ended,
    operator::Operator,
    site::{Machine, Obstacles, PORT},
};

/// For a node to answer or to end.
const STARTS_S: u64 = 90;

impl Operator {
    /// What a person does if the console reaches no node.
    pub async fn restore_access(&mut self) -> &'static str {
        (self.site.obstacles.tunnel, self.site.obstacles.firewalled) = (None, Vec::new());
        self.site.apply_obstacles();
        for n in 0..self.site.machines.len() {
            self.site.machines[n].signal(Signal::CONT);
            if !self.site.machines[n].has_process() {
                self.start_by_hand(n).await;
            }
        }
        "start all nodes"
    }

    /// No node reports a cut between two clusters, so only the refusal of their merge names it.
    pub fn opens_path_of_merge(&mut self, line: &Line, ended: &Ended) -> bool {
        line.name() == "adopt" && ended.code == 4 && self.repair_network(&ended.err)
    }

    /// Whether the message names a cut or a name that does not resolve, which this repairs.
    pub fn repair_network(&mut self, message: &str) -> bool {
        let Obstacles {
            cuts, unresolved, ..
        } = &mut self.site.obstacles;
        let is_named = |words: &[&str]| words.iter().any(|word| message.contains(word));
        if !cuts.is_empty()
            && is_named(&[
                "UDP and TCP",
                "TCP and UDP",
                "check its network",
                "no answer within",
            ])
        {
            cuts.clear();
        } else if !unresolved.is_empty() && is_named(&["resolve", "lookup", "DNS"]) {
            unresolved.clear();
        } else {
            return false;
        }
        self.site.apply_obstacles();
        true
    }

    /// For a node whose process exists: resumes it, or repairs the network of its machine. Returns whether either was due.
    pub fn revive(&mut self, id: &str) -> bool {
        let Some(n) = self
            .site
            .machines
            .iter()
            .position(|machine| machine.id == id)
        else {
            return false;
        };
        let (machine, obstacles) = (&mut self.site.machines[n], &mut self.site.obstacles);
        let count = |obstacles: &Obstacles| {
            obstacles.cuts.len() + obstacles.firewalled.len() + obstacles.tunnel.iter().len()
        };
        let (was_paused, before) = (machine.is_paused, count(obstacles));
        machine.signal(Signal::CONT);
        obstacles.cuts.retain(|(a, b)| *a != n && *b != n);
        obstacles.firewalled.retain(|other| *other != n);
        // the node may be in standby, so the operator runs the console where it reaches that node
        obstacles.tunnel.take_if(|_| !was_paused);
        let was_cut = count(obstacles) < before;
        self.site.apply_obstacles();
        was_paused || was_cut
    }

    /// The steps that only a person can take, if the finding asks for one that is due.
    pub async fn repair_by_hand(&mut self, code: &str, text: &str) -> Option<&'static str> {
        if self.repair_network(text) || (code == "PATH_CUT" && self.repair_network("UDP and TCP")) {
            return Some("repair the network");
        }
        let Obstacles {
            tunnel, firewalled, ..
        } = &mut self.site.obstacles;
        let about_console = [
            "NODE_UNREACHABLE",
            "CONSOLE_TUNNELLED",
            "CONSOLE_SEES_ONE",
            "OTHER_CLUSTER",
        ]
        .contains(&code)
            || text.contains("run the console where it reaches");
        if about_console && (tunnel.is_some() || !firewalled.is_empty()) {
            (*tunnel, *firewalled) = (None, Vec::new());
            self.site.apply_obstacles();
            return Some("let the console reach all nodes");
        }
        let asks_for_nodes = ["bring it back first", "Start the node at one of its seeds"]
            .iter()
            .any(|words| text.contains(words));
        // once, because a node that has left the ring does not come back
        if asks_for_nodes && !std::mem::replace(&mut self.has_started_all, true) {
            return Some(self.restore_access().await);
        }
        let has_departed = |machine: &Machine| machine.last_words().contains("to join again");
        let machines = &mut self.site.machines;
        if text.contains("it founds a new cluster")
            && machines.iter_mut().all(|m| m.runs() || has_departed(m))
            && let Some(n) = machines.iter_mut().position(Machine::runs)
        {
            machines[n].seeds.clear();
            machines[n].write_config();
            self.start_by_hand(n).await;
            return Some("found a new cluster");
        }
        let undone = text
            .split_once("run both: start new-")
            .and_then(|(_, rest)| rest.split(' ').next());
        if let Some(old) = undone.and_then(|id| {
            self.site
                .machines
                .iter()
                .position(|machine| machine.id == id)
        }) && code == "QUORUM_LOST"
        {
            self.start_beside(old).await;
            return Some("start a renamed node under both IDs");
        }
        self.repair_machines(code, text).await
    }

    async fn repair_machines(&mut self, code: &str, text: &str) -> Option<&'static str> {
        for n in 0..self.site.machines.len() {
            let machine = &mut self.site.machines[n];
            let is_named = text
                .split(|c: char| !c.is_alphanumeric() && c != '-')
                .any(|word| word == machine.id);
            let is_older = std::fs::metadata(machine.binary()).ok()?.len()
                == std::fs::metadata(&self.site.programs.older).ok()?.len();
            if code == "VERSIONS_MIXED" && is_older {
                install(&self.site.programs.ringd, &machine.binary());
                return Some("install the same binary on all machines");
            }
            // after a second rename, no node knows the ID of this machine
            let first_id = machine.id.trim_start_matches("new-");
            let is_meant = is_named || text.contains(&format!("has the address of {first_id},"));
            if is_meant && text.contains("under its old ID") && machine.id.starts_with("new-") {
                self.undo_rename(n).await;
                return Some("start a renamed node under its old ID");
            }
            if text.contains(&format!("{} was removed from the ring: stop", machine.id)) {
                machine.kill();
                return Some("stop a node that was removed");
            }
            if is_named && text.contains("Stop the node, and start it again") {
                self.start_by_hand(n).await;
                return Some("restart a node outside the ring");
            }
            if text.contains(&format!(
                "old port back into the config file of {} ",
                machine.id
            )) {
                machine.port = PORT;
                machine.write_config();
                return Some("undo the change of a port");
            }
            let seed = format!(" to the seeds of {},", machine.id);
            if let Some((_, address)) = text
                .split_once(&seed)
                .and_then(|(start, _)| start.rsplit_once(' '))
            {
                machine.seeds.push(address.to_owned());
                machine.write_config();
                self.start_by_hand(n).await;
                return Some("add a seed");
            }
            if is_named && self.repair_machine(n, text) {
                return Some("repair a binary or a config file");
            }
        }
        None
    }

    /// Starts the ID that a machine had before [`Self::undo_rename`] on a new one, with that data directory.
    pub async fn start_beside(&mut self, old: usize) {
        let seeds = (0..self.site.machines.len())
            .map(|n| self.site.address(n))
            .collect();
        let (id, dir) = (
            format!("new-{}", self.site.machines[old].id),
            self.site.machines[old].dir.clone(),
        );
        let n = self.site.add(seeds, Vec::new());
        let machine = &mut self.site.machines[n];
        (machine.id, machine.lacks_data) = (id, true);
        machine.write_config();
        let _ = std::fs::rename(dir.join(format!("data-{}", machine.id)), machine.data_dir());
        self.start_by_hand(n).await;
    }

    pub async fn undo_rename(&mut self, n: usize) {
        let machine = &mut self.site.machines[n];
        machine.id.drain(.."new-".len());
        machine.write_config();
        machine.lacks_data = false;
        self.start_by_hand(n).await;
    }

    /// Starts a node with its config file, and repairs what its error message names.
    pub async fn start_by_hand(&mut self, n: usize) {
        self.site.start(n);
        while !self.has_started(n).await
            && self.repair_machine(n, &self.site.machines[n].last_words())
        {
            self.site.start(n);
        }
    }

    pub async fn has_started(&mut self, n: usize) -> bool {
        self.site
            .until(STARTS_S, |site, views| {
                views.of(n).is_some() || !site.machines[n].has_process()
            })
            .await;
        self.site.machines[n].has_process()
    }

    /// Whether `message` names a broken or too old binary, a typo or an old copy of the data directory, which this repairs.
    pub fn repair_machine(&mut self, n: usize, message: &str) -> bool {
        let machine = &mut self.site.machines[n];
        let has_typo = machine.settings.contains(&TYPO) && message.contains("no_such_setting");
        let is_broken = std::fs::metadata(machine.binary()).is_ok_and(|file| file.len() < 1000)
            && message.contains("shared libraries");
        // the doctor knows the flags of the last process, but not the binary that has replaced it since
        let is_broken = is_broken || message.contains("unknown flag --history-prefixes");
        if has_typo {
            machine.settings.retain(|line| *line != TYPO);
            machine.write_config();
        }
        if is_broken {
            install(&self.site.programs.ringd, &machine.binary());
        }
        let is_outdated =
            machine.lacks_data && message.contains("or start with an empty --data-dir");
        let is_emptied = is_outdated && std::fs::remove_dir_all(machine.data_dir()).is_ok();
        has_typo || is_broken || is_emptied
    }
}
