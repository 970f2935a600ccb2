//! Causes each accident, and waits until its state stands.

use std::{fs, time::Instant};

use reqwest::Method;
use ringmaster_shared::{api::ring::RingResponse, member::Lifecycle};
use rustix::process::Signal;
use serde_json::json;
use test_support::{
    binaries::{install, write_program},
    process,
    program::Program,
};

use crate::{
    operator::Operator,
    site::{POLL, PORT, Site, Views, run},
    story::{Accident, At},
};

/// For a state to stand. Some never do, such as that of a node that cannot start; the story then continues.
const SETTLES_S: u64 = 20;
pub const TYPO: &str = "no_such_setting = 1";
pub const EDIT: &str = "limits.feeds = 99";
/// One cluster of a split brain has a value under this key, and the other deletes it later.
pub const CONTESTED_KEY: &str = "contested";

/// The accidents that need no waiting. Others are ignored.
pub fn cause_at_once(site: &mut Site, At(accident, n): At<Accident>) {
    let count = site.machines.len();
    let (n, obstacles) = (n % count, &mut site.obstacles);
    let machine = &mut site.machines[n];
    match accident {
        Accident::Kill => machine.kill(),
        Accident::Stop => machine.signal(Signal::INT),
        Accident::Pause => machine.signal(Signal::STOP),
        Accident::Cut => obstacles.cuts.push((n, (n + 1) % count)),
        Accident::Isolate => obstacles.cuts.extend((0..count).map(|other| (n, other))),
        Accident::Dns => obstacles.unresolved.push(n),
        Accident::Tunnel => obstacles.tunnel = Some(n),
        Accident::Firewall => obstacles.firewalled.push(n),
        Accident::Edit if !machine.settings.contains(&EDIT) => machine.settings.push(EDIT),
        Accident::Typo if !machine.settings.contains(&TYPO) => machine.settings.push(TYPO),
        Accident::EditPort => machine.port = PORT + 1,
        Accident::BrokenBinary => {
            let script = "#!/bin/sh\necho 'error while loading shared libraries' >&2\nexit 127\n";
            write_program(script, &machine.binary());
        }
        _ => {}
    }
    match accident {
        Accident::Edit | Accident::Typo | Accident::EditPort => machine.write_config(),
        Accident::Kill | Accident::Stop | Accident::Pause => {}
        _ => site.apply_obstacles(),
    }
}

impl Operator {
    pub async fn cause(&mut self, At(accident, n): At<Accident>) {
        let n = n % self.site.machines.len();
        // a second Ctrl+C would end the process at once
        if accident != Accident::Stop {
            cause_at_once(&mut self.site, At(accident, n));
        }
        match accident {
            Accident::Kill | Accident::Stop | Accident::Pause | Accident::Isolate => {
                if accident == Accident::Stop {
                    self.stop(n).await;
                }
                self.until_marked_down(n).await;
            }
            Accident::Wipe | Accident::Split | Accident::Rename => {
                self.start_empty(accident, n).await;
            }
            Accident::WipeTwo => {
                let next = (n + 1) % self.site.machines.len();
                self.kill_and_lose_data(next).await;
                self.start_empty(Accident::Wipe, n).await;
                self.start_empty(Accident::Wipe, next).await;
            }
            Accident::OtherRestart => {
                self.start_other_console("restart --rolling --pause 600 --yes", "a pause of")
                    .await;
            }
            Accident::LostConsole => {
                self.start_other_console("restart --clean --yes", "holds until")
                    .await;
                self.other_console = None;
            }
            Accident::OldCopy => self.restore_old_copy(n).await,
            Accident::Move => {
                self.stop(n).await;
                self.site.network.move_host(n + 1);
                let machine = &mut self.site.machines[n];
                machine.name.insert_str(0, "new-");
                machine.write_config();
                self.site.apply_obstacles();
                self.start(n).await;
            }
            Accident::Stray
            | Accident::WrongSeed
            | Accident::Candidate
            | Accident::Joining
            | Accident::StalledJoin => self.add_node(accident).await,
            Accident::NewBinary => {
                for machine in &self.site.machines {
                    install(&self.site.programs.ringd, &machine.binary());
                }
                self.stop(n).await;
                self.start(n).await;
            }
            Accident::OlderBinary => {
                self.stop(n).await;
                install(&self.site.programs.older, &self.site.machines[n].binary());
                self.start(n).await;
            }
            _ => {}
        }
    }

    pub async fn until_marked_down(&mut self, n: usize) {
        let is_marked = |site: &mut Site, views: &Views| {
            views
                .all()
                .filter(|(other, _)| *other != n)
                .all(|(_, view)| {
                    let mut members = view.members.cluster_members.values();
                    !members.any(|m| {
                        m.node_id.as_str() == site.machines[n].id && m.status.is_reachable()
                    })
                })
        };
        self.site.until(SETTLES_S, is_marked).await;
    }

    /// Returns when the console has printed `words` after its plan, or has ended.
    async fn start_other_console(&mut self, line: &str, words: &str) {
        let (mut command, log) = (
            self.site.console(&self.site.endpoints()),
            self.site.root.join("other-console"),
        );
        self.other_console = None;
        let _ = fs::remove_file(&log);
        let mut console = Program::start(command.args(line.split(' ')), &log);
        let printed = || fs::read_to_string(&log).unwrap_or_default();
        let has_arrived = || {
            printed()
                .split_once("preflight")
                .is_some_and(|(_, rest)| rest.contains(words))
        };
        let began = Instant::now();
        while console.is_running() && !has_arrived() && began.elapsed().as_secs() < SETTLES_S {
            tokio::time::sleep(POLL / 40).await;
        }
        self.note(&printed());
        self.other_console = Some(console);
    }

    async fn stop(&mut self, n: usize) {
        self.site.machines[n].signal(Signal::CONT);
        self.site.machines[n].signal(Signal::INT);
        self.site
            .until(SETTLES_S, |site, _| !site.machines[n].has_process())
            .await;
    }

    /// Starts a node, and waits until it serves and no ring change is under way, if it can.
    async fn start(&mut self, n: usize) {
        self.site.start(n);
        let has_started = |site: &mut Site, views: &Views| {
            let serves = views
                .serving()
                .any(|(other, view)| other == n && view.ring.transition.is_none());
            serves
                || views.lifecycle(n) == Some(Lifecycle::Candidate)
                || !site.machines[n].has_process()
        };
        self.site.until(SETTLES_S / 2, has_started).await;
    }

    async fn start_empty(&mut self, accident: Accident, n: usize) {
        let views = self.kill_and_lose_data(n).await;
        let others = (0..self.site.machines.len()).filter(|other| *other != n);
        let seeds = others.map(|other| self.site.address(other)).collect();
        let machine = &mut self.site.machines[n];
        if accident == Accident::Rename {
            machine.id.insert_str(0, "new-");
        } else {
            let _ = fs::remove_dir_all(machine.data_dir());
        }
        if accident == Accident::Split {
            machine.seeds.clear();
        } else if machine.seeds.is_empty() {
            machine.seeds = seeds;
        }
        machine.write_config();
        if accident != Accident::Split {
            return self.start(n).await;
        }
        // an empty node that hears from its cluster rejoins it
        let cuts = self.site.obstacles.cuts.clone();
        cause_at_once(&mut self.site, At(Accident::Isolate, n));
        self.start(n).await;
        let (own, other) = (
            self.site.api(n),
            views.serving().find(|(other, _)| *other != n),
        );
        if let Some((other, _)) = other {
            let _ = self
                .site
                .api(other)
                .put(CONTESTED_KEY, &json!("kept"))
                .await;
            let _ = own.put(CONTESTED_KEY, &json!("a test")).await;
            let _ = own
                .send(
                    Method::DELETE,
                    &format!("/api/v1/data/{CONTESTED_KEY}"),
                    None,
                )
                .await;
        }
        self.client.create(&own).await;
        self.site.obstacles.cuts = cuts;
        self.site.apply_obstacles();
    }

    async fn restore_old_copy(&mut self, n: usize) {
        let machine = &mut self.site.machines[n];
        let (data, copy) = (machine.data_dir(), machine.dir.join("copy"));
        if !data.exists() {
            return;
        }
        self.stop(n).await;
        run(process::command("cp").arg("-a").args([&data, &copy]));
        self.start(n).await;
        for key in 0..4 {
            self.client.create(&self.site.api(n)).await;
            self.client.change(&self.site.api(n), key, None).await;
        }
        self.kill_and_lose_data(n).await;
        fs::remove_dir_all(&data).expect("removed");
        fs::rename(copy, data).expect("renamed");
        self.site.machines[n].may_be_behind = true;
        self.start(n).await;
    }

    /// The guarantees make an exception if the node has no replica, or another one has not recovered yet.
    async fn kill_and_lose_data(&mut self, n: usize) -> Views {
        let views = self.site.views().await;
        // a node that is still joining may have no data
        let lost = self.site.machines[n].id.clone();
        let has_other = |ring: &RingResponse| {
            ring.nodes
                .iter()
                .any(|node| node.id.as_str() != lost && !node.joining)
        };
        for (other, view) in views.serving() {
            let machine = &mut self.site.machines[other];
            let is_whole = view.ring.nodes.iter().all(|node| {
                views.serving().any(|(_, own)| {
                    own.status.node.id == node.id && own.ring.epoch == view.ring.epoch
                })
            });
            machine.lacks_data &= !(is_whole && view.ring.nodes.len() > 1);
        }
        let is_replicated = |ring: &RingResponse| {
            ring.nodes.len() > 1 && has_other(ring) && ring.replication_factor() > 1
        };
        let has_replica = views.of(n).map_or_else(
            || views.all().all(|(_, v)| is_replicated(&v.ring)) && views.all().count() > 0,
            |view| is_replicated(&view.ring),
        );
        self.site.machines[n].kill();
        // with a third replica, the latest writes survive an older copy and a loss
        let is_pair = views
            .all()
            .any(|(_, view)| view.ring.nodes.iter().filter(|node| !node.joining).count() <= 2);
        self.site.machines[n].may_be_behind = false;
        let mut machines = self.site.machines.iter();
        if !has_replica
            || machines.any(|machine| machine.lacks_data || (machine.may_be_behind && is_pair))
        {
            self.note("this loss is an exception to the guarantees");
            self.client.excuse_all();
            self.may_have_lost_data = true;
        }
        self.site.machines[n].lacks_data = true;
        views
    }

    async fn add_node(&mut self, accident: Accident) {
        let seeds = match accident {
            Accident::Stray => Vec::new(),
            Accident::WrongSeed => vec![format!("nowhere:{PORT}")],
            _ => (0..self.site.machines.len())
                .map(|n| self.site.address(n))
                .collect(),
        };
        let manual = (accident == Accident::Candidate).then_some("join = \"manual\"");
        let n = self.site.add(seeds, manual.into_iter().collect());
        self.site.machines[n].is_unused = accident == Accident::Stray;
        if matches!(accident, Accident::Stray | Accident::Candidate) {
            return self.start(n).await;
        }
        self.site.start(n);
        let stands = |_: &mut Site, views: &Views| match accident {
            Accident::WrongSeed => views
                .of(n)
                .is_some_and(|view| view.status.node.uptime_seconds > 2),
            _ => {
                views.all().any(|(_, view)| view.ring.transition.is_some())
                    || views.lifecycle(n) == Some(Lifecycle::Serving)
            }
        };
        self.site.until(SETTLES_S / 2, stands).await;
        if accident == Accident::StalledJoin {
            self.site.machines[n].signal(Signal::STOP);
        }
    }
}
