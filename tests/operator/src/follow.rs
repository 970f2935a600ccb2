//! Follows the doctor: takes the steps of its first finding that has any, and asks again, until none is left.
//!
//! The operator knows nothing but the findings. It skips consequences, because the report gives no steps for them.

use std::{
    fs,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde::Deserialize;
use test_support::process;

use crate::{
    commands::Line,
    operator::Operator,
    report,
    site::{Machine, PORT, Site, Views},
    story::{At, Subcommand},
    verdict::{Rule, Verdict},
};

/// How long the doctor may find a problem and offer no step.
const WAIT_MAX: Duration = Duration::from_secs(75);
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// One command more often than this is a circle.
const REPEATS_MAX: usize = 3;

#[derive(Deserialize)]
struct Diagnosis {
    ok: bool,
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    code: String,
    severity: String,
    title: String,
    evidence: Vec<String>,
    fix: Vec<String>,
    consequence_of: Option<String>,
}

impl Diagnosis {
    /// The story itself kills nodes, and that warning lasts ten minutes.
    fn is_content(&self) -> bool {
        let mut problems = self
            .findings
            .iter()
            .filter(|finding| finding.severity != "info")
            .peekable();
        self.ok
            || (problems.peek().is_some() && problems.all(|finding| finding.code == "NODE_CRASHES"))
    }
}

impl Finding {
    /// The steps before the first alternative to a command, and before the last resort.
    fn first_remedy(&self) -> impl Iterator<Item = &str> {
        let mut has_command = false;
        self.fix.iter().map(String::as_str).take_while(move |step| {
            let begins = |words: [&str; 2]| words.iter().any(|word| step.starts_with(word));
            let is_alternative = begins(["Or ", "or "])
                || (has_command
                    && begins(["If ", "Otherwise "])
                    && !step.starts_with("If it is not there"));
            has_command |= step.starts_with("$ ")
                && ["ringd ", "ringmaster ", "kill "]
                    .iter()
                    .any(|word| step.contains(word));
            !is_alternative
                && !step.contains("will not come back")
                && !step.starts_with("If it should join")
        })
    }

    fn text(&self) -> String {
        format!(
            "{}\n{}\n{}",
            self.title,
            self.evidence.join("\n"),
            self.fix.join("\n")
        )
    }
}

impl Operator {
    pub async fn follow_doctor(&mut self) -> Verdict {
        let (mut taken, mut waits_since): (Vec<String>, _) = (Vec::new(), Instant::now());
        // the codes of the findings whose text was judged last
        let mut judged = Vec::new();
        loop {
            self.site.views().await;
            self.update_client();
            let diagnosis = self.diagnose().await?;
            let mut step = None;
            match &diagnosis {
                None => step = Some(self.restore_access().await.to_owned()),
                Some(diagnosis) => {
                    let findings = diagnosis.findings.iter();
                    let codes: Vec<String> = findings.clone().map(|f| f.code.clone()).collect();
                    if !codes.is_empty() && codes != judged {
                        let text = self.console(&["doctor"], None).await?.out;
                        report::judge(&text, self.is_one_accident)?;
                        judged = codes;
                    }
                    for finding in findings.filter(|f| f.consequence_of.is_none()) {
                        step = self.take_steps(finding).await?;
                        if step.is_some() {
                            break;
                        }
                    }
                }
            }
            if let Some(step) = step {
                let repeats = taken.iter().filter(|earlier| **earlier == step).count();
                Rule::AdviceHeals.requires(
                    repeats < REPEATS_MAX,
                    format!("the advice is a circle: {step}"),
                )?;
                // a remedy may need a while to end its finding
                tokio::time::sleep(ROUND_PAUSE * (repeats * repeats) as u32 * 2).await;
                taken.push(step);
                waits_since = Instant::now();
            } else if let Some(diagnosis) = diagnosis.filter(|diagnosis| !diagnosis.is_content()) {
                let first = diagnosis
                    .findings
                    .first()
                    .map_or("no verdict".to_owned(), |f| {
                        format!("{} {}", f.code, f.title)
                    });
                Rule::AdviceHeals.requires(
                    waits_since.elapsed() < WAIT_MAX,
                    format!("no step cures {first}"),
                )?;
                tokio::time::sleep(ROUND_PAUSE).await;
            } else {
                return Ok(());
            }
        }
    }

    /// `None` if no endpoint answers.
    async fn diagnose(&mut self) -> Verdict<Option<Diagnosis>> {
        let ended = self.console(&["doctor", "--output", "json"], None).await?;
        if ended.code == 3 {
            return Ok(None);
        }
        let Ok(diagnosis) = serde_json::from_str::<Diagnosis>(&ended.out) else {
            return Rule::AdviceWorks.broken(format!("the doctor fails: {}", ended.err));
        };
        for finding in &diagnosis.findings {
            self.note(&format!(
                "    {} {}",
                finding.code,
                finding.text().replace('\n', "\n        ")
            ));
        }
        Ok(Some(diagnosis))
    }

    /// Returns the last step that it took.
    async fn take_steps(&mut self, finding: &Finding) -> Verdict<Option<String>> {
        if let Some(repair) = self.repair_by_hand(&finding.code, &finding.text()).await {
            self.note(&format!("== by hand: {repair}"));
            return Ok(Some(repair.to_owned()));
        }
        // the machine of the test is busy, which the story has not caused
        if finding.code == "NODE_SLOW" {
            return Ok(None);
        }
        let mut taken = None;
        for command in finding
            .first_remedy()
            .filter_map(|step| step.strip_prefix("$ "))
        {
            let has_run = match command.split_once(' ') {
                Some(("ringmaster", arguments)) => {
                    self.run_advised(finding, &Line::parse(arguments)).await?
                }
                Some(("ringd", arguments)) if arguments.starts_with("--salvage ") => {
                    self.salvage(arguments).await?
                }
                Some((program, _)) if program.ends_with("ringd") => {
                    self.start_advised(finding, command).await?
                }
                Some(("kill", _)) => self.resume_advised(command).await,
                _ => false,
            };
            if has_run {
                taken = Some(command.to_owned());
            }
        }
        Ok(taken)
    }

    async fn run_advised(&mut self, finding: &Finding, line: &Line) -> Verdict<bool> {
        if line.only_reads() {
            return Ok(false);
        }
        let name = line.name();
        if ["refill", "remove", "replace"].contains(&name.as_str())
            && finding.code != "VOTES_FORGOTTEN"
        {
            if let Some(intact) = self.intact_member_given_up(line).await {
                return Rule::AdviceKeepsData.broken(format!(
                    "{} proposes `{name}`, although {intact} has its data",
                    finding.code
                ));
            }
            let is_needless = name == "refill" && !self.may_have_lost_data;
            Rule::AdviceKeepsData.requires(
                !is_needless,
                "the doctor proposes to accept a loss, although a quorum has the data",
            )?;
        }
        let ended = self.run_judged(line, None).await?.ended;
        if ended.code == 0 && name == "ring plan" {
            self.try_step(At(Subcommand::Apply, 0), None).await?;
        }
        if ended.code == 0 {
            self.failed_advice = None;
            return Ok(true);
        }
        if self.opens_path_of_merge(line, &ended) {
            return Ok(true);
        }
        // the cluster may have changed since the doctor saw it
        let what = format!(
            "{} proposes `{name}`, which fails: {}",
            finding.code,
            ended.last_line()
        );
        Rule::AdviceWorks.requires(self.failed_advice.replace(name.clone()) != Some(name), what)?;
        Ok(true)
    }

    /// A member that has its data, and that the command removes or does without.
    async fn intact_member_given_up(&mut self, line: &Line) -> Option<String> {
        // a busy node may miss one request
        let all_answer = |site: &mut Site, views: &Views| {
            let mut machines = site.machines.iter_mut().enumerate();
            machines.all(|(n, machine)| views.of(n).is_some() || !machine.runs())
        };
        let views = self.site.views().await;
        let have_answered = self.site.until(10, all_answer).await;
        let members: Vec<_> = views.all().flat_map(|(_, view)| &view.ring.nodes).collect();
        let removed = match line.operands()[..] {
            ["remove" | "replace", id, ..] => Some(id),
            _ => None,
        };
        let mut machines = self.site.machines.iter_mut().enumerate();
        machines.find_map(|(n, machine)| {
            let is_down = !machine.runs() || (views.of(n).is_none() && !have_answered);
            let is_member = members.iter().any(|node| node.id.as_str() == machine.id);
            (is_member && !machine.lacks_data && (is_down || removed == Some(&machine.id)))
                .then(|| machine.id.clone())
        })
    }

    async fn start_advised(&mut self, finding: &Finding, command: &str) -> Verdict<bool> {
        let id = command
            .split(' ')
            .find_map(|word| word.strip_prefix("--node-id="))
            .unwrap_or_default();
        let renamed = format!("new-{id}");
        if let Some(n) = self
            .site
            .machines
            .iter()
            .position(|machine| machine.id == renamed)
            && self.is_rename_hidden(n).await
        {
            self.undo_rename(n).await;
            return Ok(true);
        }
        // after a rename was undone, the new ID needs a machine of its own
        let is_undone = |machine: &Machine| format!("new-{}", machine.id) == id;
        if let Some(old) = self.site.machines.iter().position(is_undone)
            && self.site.machines.iter().all(|machine| machine.id != id)
        {
            self.start_beside(old).await;
            return Ok(true);
        }
        let mut machines = self.site.machines.iter_mut();
        let Some(n) = machines.position(|machine| machine.id == id && !machine.has_process())
        else {
            let has_checked = finding.text().contains("$ ps ");
            let what = format!(
                "{} proposes to start {id}, but a process has its port",
                finding.code
            );
            Rule::AdviceWorks.requires(has_checked, what)?;
            return Ok(self.revive(id));
        };
        self.note(&format!("$ {command}"));
        let words = shlex::split(command).unwrap_or_default();
        loop {
            if command.contains('<') {
                // only a person knows the values of placeholders
                self.start_by_hand(n).await;
            } else {
                self.site.start_with(n, &words);
            }
            // a node answers before its seed does, which may still refuse it
            if self.has_started(n).await {
                self.until_marked_alive(n).await;
            }
            if self.site.machines[n].has_process()
                || !self.repair_machine(n, &self.site.machines[n].last_words())
            {
                break;
            }
        }
        // the doctor cannot know that of a node that is down; without the seed, it shows a split brain
        if !self.site.machines[n].has_process()
            && self.site.machines[n]
                .last_words()
                .contains("the seed belongs to another cluster")
        {
            self.site.machines[n].seeds.clear();
            self.site.machines[n].write_config();
            self.start_by_hand(n).await;
            self.until_marked_alive(n).await;
        }
        let machine = &mut self.site.machines[n];
        let what = format!(
            "{} proposes to start {id}, which ends: {}",
            finding.code,
            machine.last_words()
        );
        Rule::AdviceWorks.requires(machine.has_process(), what)?;
        Ok(true)
    }

    /// Whether only a person can know that this is the machine of the old ID: the renamed node has never run, has moved
    /// too, or is known neither to the console nor to a member.
    async fn is_rename_hidden(&mut self, n: usize) -> bool {
        let views = self.site.views().await;
        let is_hidden = self.site.obstacles.hides(n);
        let machine = &mut self.site.machines[n];
        let mut listed = views
            .all()
            .filter(|(other, _)| *other != n)
            .flat_map(|(_, view)| view.members.cluster_members.keys());
        let is_unknown = is_hidden && listed.all(|id| id.as_str() != machine.id);
        !machine.has_process()
            || machine.name.starts_with("new-")
            || machine.port != PORT
            || is_unknown
    }

    /// `--salvage STORE > FILE`, the import of that file, and the removal of the store.
    async fn salvage(&mut self, arguments: &str) -> Verdict<bool> {
        self.note(&format!("$ ringd {arguments}"));
        let words = shlex::split(arguments).unwrap_or_default();
        let [flag, store, _, file] = &words[..] else {
            return Rule::AdviceWorks.broken(format!("cannot read `ringd {arguments}`"));
        };
        // the node notices the removal with a delay
        if !fs::exists(store).unwrap_or(true) {
            return Ok(false);
        }
        let mut salvage = process::command(&self.site.programs.ringd);
        let saved = salvage.args([flag, store]).output().expect("it starts");
        let report = String::from_utf8_lossy(&saved.stderr);
        self.note(&report);
        Rule::AdviceWorks.requires(saved.status.success(), format!("a salvage fails: {report}"))?;
        fs::write(self.site.root.join(file), &saved.stdout).expect("written");
        // without a quorum, the steps of another finding come first
        let is_imported = saved.stdout.is_empty()
            || self.console(&["import", file, "--yes"], None).await?.code == 0;
        if is_imported {
            fs::remove_dir_all(store).expect("removed");
        }
        Ok(is_imported)
    }

    /// `kill -CONT PID`; without such a process, the advice is to start the node.
    async fn resume_advised(&mut self, command: &str) -> bool {
        let pid = command.rsplit(' ').next().and_then(|pid| pid.parse().ok());
        let is_meant = |machine: &Machine| {
            machine.is_paused && pid.is_none_or(|pid| machine.pid() == Some(pid))
        };
        let Some(n) = self.site.machines.iter().position(is_meant) else {
            return false;
        };
        self.note(&format!("$ {command}"));
        self.site.machines[n].signal(Signal::CONT);
        self.until_marked_alive(n).await;
        true
    }

    async fn until_marked_alive(&mut self, n: usize) {
        let is_marked = |_: &mut _, views: &Views| {
            views
                .of(n)
                .is_some_and(|view| view.members.alive_members > 1)
        };
        self.site.until(5, is_marked).await;
    }
}
