//! Plays one story: forms a cluster, takes the steps, follows the doctor, and reboots all machines.

use std::{path::Path, time::Instant};

use ringmaster_shared::member::Lifecycle;
use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::program::Program;

use crate::{
    Programs,
    accidents::CONTESTED_KEY,
    client::Client,
    site::{Machine, Obstacles, POLL, PORT, Site, Views},
    story::{Step, Story},
    verdict::{Report, Rule, Verdict},
};

const FORMS_S: u64 = 90;
/// For clients to agree with a good verdict of the doctor, which includes a cluster that is settling.
const HEALS_S: u64 = 40;
const FIRST_KEYS: usize = 24;

pub struct Operator {
    pub site: Site,
    pub client: Client,
    pub report: Report,
    /// An accident has destroyed more replicas than the guarantees allow.
    pub may_have_lost_data: bool,
    /// The ID that `ring plan` has printed last.
    pub plan_id: Option<String>,
    /// The last command of the doctor, if it has failed.
    pub failed_advice: Option<String>,
    pub has_started_all: bool,
    /// The story is one accident, and nothing else has changed the cluster.
    pub is_one_accident: bool,
    /// That of a second operator.
    pub other_console: Option<Program>,
    began: Instant,
}

pub async fn play(programs: Programs, root: &Path, story: &Story) -> Report {
    let mut operator = Operator {
        site: Site::new(programs, root),
        client: Client::default(),
        report: Report::default(),
        may_have_lost_data: false,
        plan_id: None,
        has_started_all: false,
        is_one_accident: matches!(story.steps[..], [Step::Accident(_)]),
        failed_advice: None,
        other_console: None,
        began: Instant::now(),
    };
    operator.report.fault = Box::pin(operator.play(story)).await.err();
    if operator.report.fault.is_some() {
        operator.print_logs();
    }
    operator.report
}

impl Operator {
    /// A line of the transcript.
    pub fn note(&self, text: &str) {
        for line in text.lines() {
            eprintln!("{:6.1}  {line}", self.began.elapsed().as_secs_f64());
        }
    }

    fn print_logs(&self) {
        for machine in &self.site.machines {
            eprintln!("--- log of {}\n{}", machine.name, machine.log());
        }
    }

    async fn play(&mut self, story: &Story) -> Verdict {
        self.form(story.members).await?;
        tokio::spawn(self.client.clone().run());
        for step in &story.steps {
            self.note(&format!("== {step}"));
            self.update_client();
            match *step {
                Step::Accident(accident) => self.cause(accident).await,
                Step::Run(subcommand, accident) => _ = self.try_step(subcommand, accident).await?,
            }
        }
        for choice in &story.choices {
            self.note(&format!("== {choice}"));
            self.update_client();
            self.report.choices += 1;
            if self.try_step(*choice, None).await? {
                self.is_one_accident = false;
                break;
            }
        }
        self.note("== follow the doctor");
        self.follow_doctor().await?;
        if self.site.machines.iter().any(|machine| machine.is_paused) {
            self.note("== resume the processes that the cluster does not miss");
            self.site
                .machines
                .iter_mut()
                .for_each(|machine| machine.signal(Signal::CONT));
            self.site
                .until(HEALS_S / 2, |site, views| unwell(site, views).is_none())
                .await;
            self.follow_doctor().await?;
        }
        if self.is_node_unknown_at_tunnel().await {
            self.note("== name the new nodes as endpoints, too");
            self.site.obstacles.tunnel = None;
            self.site.apply_obstacles();
            self.follow_doctor().await?;
        }
        self.client.stop().await;
        self.check_with_clients().await?;
        self.check_hidden_value().await?;
        self.note("== reboot all machines");
        self.reboot().await?;
        self.check_with_clients().await
    }

    /// Whether a node runs to which neither the only endpoint nor its members lead, so that no doctor could find it.
    async fn is_node_unknown_at_tunnel(&mut self) -> bool {
        let views = self.site.views().await;
        let Some(end) = self.site.obstacles.tunnel.and_then(|n| views.of(n)) else {
            return false;
        };
        let known = &end.members.cluster_members;
        views
            .all()
            .any(|(_, view)| !known.contains_key(&view.status.node.id))
    }

    /// As in the operations guide, the first node has no seed, and is the seed of the others.
    async fn form(&mut self, members: usize) -> Verdict {
        for n in 0..members {
            let seeds = (n > 0).then(|| format!("host-1:{PORT}"));
            self.site.add(seeds.into_iter().collect(), Vec::new());
            self.site.start(n);
        }
        let has_formed = self
            .site
            .until(FORMS_S, |site, views| unwell(site, views).is_none())
            .await;
        Rule::Setup.requires(has_formed, "the cluster does not form")?;
        for key in 0..FIRST_KEYS {
            self.client.create(&self.site.api(key % members)).await;
        }
        self.client
            .change(&self.site.api(0), FIRST_KEYS - 1, None)
            .await;
        Ok(())
    }

    pub fn update_client(&self) {
        let used = (0..self.site.machines.len()).filter(|n| !self.site.machines[*n].is_unused);
        self.client
            .use_nodes(used.map(|n| self.site.api(n)).collect());
    }

    /// Every node that runs takes writes for one cluster, and the keys have their values.
    async fn check_with_clients(&mut self) -> Verdict {
        let began = Instant::now();
        loop {
            let why = match self.try_clients().await {
                Ok(Ok(checked)) => {
                    self.report.keys_checked += checked;
                    return Ok(());
                }
                Ok(Err(wrong)) => return Rule::KeepsData.broken(wrong),
                Err(why) => why,
            };
            Rule::AdviceHeals.requires(
                began.elapsed().as_secs() < HEALS_S,
                format!("the doctor is content, but {why}"),
            )?;
            tokio::time::sleep(POLL * 2).await;
        }
    }

    async fn try_clients(&mut self) -> Result<Result<usize, String>, String> {
        let views = self.site.views().await;
        unwell(&mut self.site, &views).map_or(Ok(()), Err)?;
        let nodes: Vec<_> = views.all().map(|(n, _)| self.site.api(n)).collect();
        for (n, node) in nodes.iter().enumerate() {
            let (value, reader) = (
                json!(self.began.elapsed().as_nanos() as u64),
                &nodes[(n + 1) % nodes.len()],
            );
            let _ = node.put("healthy", &value).await;
            if reader.value("healthy").await.ok().flatten() != Some(value) {
                return Err("a write through one node is not read through the next".to_owned());
            }
        }
        self.client
            .verify(&nodes[0])
            .await
            .ok_or_else(|| "the keys cannot be read".to_owned())
    }

    async fn check_hidden_value(&mut self) -> Verdict {
        let views = self.site.views().await;
        let Some((n, _)) = views.serving().next() else {
            return Ok(());
        };
        let reply = self.site.api(n).read(CONTESTED_KEY).await;
        let error = reply
            .ok()
            .and_then(|reply| reply.json::<Value>().ok())
            .unwrap_or_default();
        if !error["details"]["siblings"].to_string().contains("kept") {
            return Ok(());
        }
        let listed = self.console(&["list", "--siblings"], None).await?;
        Rule::MergeKeeps.requires(
            listed.out.contains(CONTESTED_KEY),
            "`list --siblings` omits a value that a merge has hidden",
        )
    }

    /// A power failure. Obstacles that have caused no symptom end with it.
    async fn reboot(&mut self) -> Verdict {
        let running: Vec<usize> = self.site.views().await.all().map(|(n, _)| n).collect();
        self.site.obstacles = Obstacles::default();
        self.site.apply_obstacles();
        self.site.machines.iter_mut().for_each(Machine::kill);
        for n in running {
            self.start_by_hand(n).await;
        }
        if !self
            .site
            .until(HEALS_S / 2, |site, views| unwell(site, views).is_none())
            .await
        {
            self.follow_doctor().await?;
            self.client.stop().await;
        }
        Ok(())
    }
}

/// Why the processes are not one cluster at rest, with all its members.
fn unwell(site: &mut Site, views: &Views) -> Option<String> {
    let Some((_, first)) = views.all().next() else {
        return Some("no node answers".to_owned());
    };
    for (n, machine) in site.machines.iter_mut().enumerate() {
        let (id, has_process) = (machine.id.clone(), machine.has_process());
        let Some(view) = views.of(n) else {
            if has_process {
                return Some(format!("{id} does not answer"));
            }
            continue;
        };
        let (own, count) = (&view.status, views.all().count());
        if own.node.lifecycle != Lifecycle::Serving {
            return Some(format!("{id} is {}", own.node.lifecycle.as_str()));
        }
        if own.cluster.cluster_id != first.status.cluster.cluster_id {
            return Some(format!("{id} belongs to another cluster"));
        }
        if view.ring.nodes.len() != count
            || view.members.alive_members != count
            || view.ring.transition.is_some()
        {
            return Some(format!(
                "the ring or the live members of {id} are not the {count} nodes that run"
            ));
        }
    }
    None
}
