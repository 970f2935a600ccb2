//! Runs a subcommand with its plan, and compares the cluster before and after. The rules are the same for all.

use std::{collections::BTreeSet, time::Instant};

use futures_util::future::join_all;
use ringmaster_shared::{
    api::{health::WaitingCause, ring::ClusterResponse},
    member::Lifecycle,
};
use serde_json::json;

use crate::{
    commands::{Line, cluster},
    console::Ended,
    operator::Operator,
    site::{Machine, POLL, Site, Views},
    story::{Accident, At, Subcommand},
    verdict::{Rule, Verdict},
};

/// For a cluster to take writes again after a subcommand has returned.
const RECOVERS_S: u64 = 20;
/// Enough to meet each set of replicas in a small ring.
const PROBE_KEYS: usize = 12;
/// A plan with one of these warns that keys will be unavailable.
const QUORUM_WARNINGS: [&str; 3] = [
    "lose their quorum",
    "without a quorum",
    "no node would answer",
];

/// The cluster just before a subcommand.
struct Before {
    views: Views,
    processes: Vec<bool>,
    writable: BTreeSet<String>,
    has_bundle: bool,
    log_lengths: Vec<usize>,
}

pub struct Outcome {
    pub ended: Ended,
    /// Whether a node has restarted, or a lifecycle, a cluster or a ring has changed.
    pub has_changed: bool,
}

impl Operator {
    /// A step of a story; returns whether it has changed the nodes or the ring.
    pub async fn try_step(
        &mut self,
        step: At<Subcommand>,
        accident: Option<At<Accident>>,
    ) -> Verdict<bool> {
        let views = self.site.views().await;
        let Some(line) = self.line_of(step, &views) else {
            return Ok(false);
        };
        let expired = expired_leases(&self.site);
        let outcome = self.run_judged(&line, accident).await?;
        let mut has_changed = outcome.has_changed;
        if let Some(accident) = accident {
            self.cause(accident).await;
        } else if outcome.ended.code == 4 {
            has_changed |= self.follow_refusal(&outcome.ended, expired).await?;
        }
        if step.0 == Subcommand::Cancel && outcome.ended.code == 0 {
            has_changed |= Box::pin(self.try_step(At(Subcommand::Apply, 0), None)).await?;
        }
        Ok(has_changed)
    }

    /// Tries the first command that a refusal proposes. One with a plan only has to be accepted.
    ///
    /// `expired` is the result of [`expired_leases`] before the refusal.
    async fn follow_refusal(&mut self, refusal: &Ended, expired: usize) -> Verdict<bool> {
        let Some(line) = refusal.proposed() else {
            return Ok(false);
        };
        let (ended, has_changed) = if line.has_plan() {
            let mut plan = self.console(&line.0, None).await?;
            if self.opens_path_of_merge(&line, &plan) {
                plan = self.console(&line.0, None).await?;
            }
            (plan, false)
        } else {
            let outcome = self.run_judged(&line, None).await?;
            (outcome.ended, outcome.has_changed)
        };
        // a restart without its console may end between the refusal and the command that takes it over
        let has_ended = |site: &mut Site, _: &Views| expired_leases(site) > expired;
        if ended.err.contains("no restart is under way") && self.site.until(5, has_ended).await {
            return Ok(has_changed);
        }
        let what = format!(
            "a refusal proposes `{}`, which fails: {}",
            line.0.join(" "),
            ended.last_line()
        );
        Rule::AdviceWorks.requires(ended.code == 0 && !announces_refusal(&ended), what)?;
        Ok(has_changed)
    }

    pub async fn run_judged(
        &mut self,
        line: &Line,
        accident: Option<At<Accident>>,
    ) -> Verdict<Outcome> {
        let name = line.name();
        let mut words = line.0.clone();
        let (mut plan, mut was_at_rest) = (None, true);
        if line.has_plan() {
            was_at_rest = is_at_rest(&self.site.views().await);
            plan = Some(self.console(&words, None).await?);
            words.push("--yes".to_owned());
        }
        let before = self.before().await;
        let ended = self.console(&words, accident).await?;
        // a busy node may miss one request
        self.site
            .until(5, |site, views| {
                before
                    .views
                    .all()
                    .all(|(n, _)| views.of(n).is_some() || !site.machines[n].runs())
            })
            .await;
        let after = self.site.views().await;
        let column = if ended.code == 0 {
            0
        } else if ended.did_nothing() {
            1
        } else {
            2
        };
        self.report.runs.entry(name.clone()).or_default()[column] += 1;
        if let Some(id) = ended
            .out
            .lines()
            .find_map(|line| line.strip_prefix("apply with: ringmaster ring apply "))
        {
            self.plan_id = Some(id.to_owned());
        }
        let unasked = self.changed_unasked(&before);
        let change = self.change(&before, &after, &unasked);
        let outcome = |ended| Outcome {
            ended,
            has_changed: change.is_some() || !unasked.is_empty(),
        };
        if accident.is_some() {
            return Ok(outcome(ended));
        }
        let why = ended.last_line();
        let is_at_rest = is_at_rest(&before.views);
        match (&change, ended.code) {
            (_, 0) => {
                let missing = self
                    .missing_effect(line, &ended.text(), &before.views, &after)
                    .await;
                missing.map_or(Ok(()), |what| {
                    Rule::SuccessIsTrue.broken(format!("`{name}` exits with 0, but {what}"))
                })?;
            }
            (_, 1) if why.contains("has stopped answering, as it does at the end") => {}
            (_, 1) if self.has_only_tried_seed(line, &before, &after, &ended) => {}
            _ if ended.left_joining => Rule::ExplainsWaits.requires(
                self.has_to_wait_for_join(line, &before.views, &after),
                format!("`{name}` waits for a join that nothing holds up, or that it has caused"),
            )?,
            (Some(change), code) if is_at_rest => {
                let rule = if ended.did_nothing() {
                    Rule::RefusalChangesNothing
                } else {
                    Rule::FailsEarly
                };
                return rule.broken(format!("`{name}` exits with {code}, but {change}: {why}"));
            }
            _ => {}
        }
        if ended.did_nothing() {
            let has_file = !before.has_bundle && self.has_bundle();
            Rule::RefusalChangesNothing.requires(
                !has_file,
                format!(
                    "`{name}` exits with {}, but has written its file",
                    ended.code
                ),
            )?;
            let was_accepted = was_at_rest
                && unasked.is_empty()
                && plan
                    .as_ref()
                    .is_some_and(|plan| plan.code == 0 && !announces_refusal(plan));
            Rule::FailsEarly.requires(
                !(was_accepted && is_at_rest),
                format!("`{name}` is refused after a good plan: {why}"),
            )?;
        }
        if change.is_some() {
            self.check_harm(
                line,
                &plan.map(|plan| plan.text()).unwrap_or_default(),
                &before,
            )
            .await?;
            self.check_merge(&before.views, &after)?;
        }
        Ok(outcome(ended))
    }

    async fn before(&mut self) -> Before {
        let log_lengths = self.site.machines.iter().map(|m| m.log().len()).collect();
        let views = self.site.views().await;
        Before {
            log_lengths,
            writable: self.writable_clusters(&views).await,
            processes: self
                .site
                .machines
                .iter_mut()
                .map(Machine::has_process)
                .collect(),
            has_bundle: self.has_bundle(),
            views,
        }
    }

    /// Whether the story has left anything that can keep node `n` from joining through a good seed.
    fn hinders_join(&self, n: usize, views: &Views) -> bool {
        let obstacles = &self.site.obstacles;
        let is_up = |id| {
            let mut own = views.all();
            own.any(|(other, view)| {
                let node = &view.status.node;
                node.id == id && (other == n || node.lifecycle == Lifecycle::Serving)
            })
        };
        let mut members = views.all().flat_map(|(_, view)| &view.ring.nodes);
        !obstacles.cuts.is_empty()
            || !obstacles.unresolved.is_empty()
            || !members.all(|member| is_up(member.id.clone()))
    }

    /// Whether the named node did not serve before, is joining, and has a reason for that.
    fn has_to_wait_for_join(&self, line: &Line, before: &Views, after: &Views) -> bool {
        named_view(line, after).is_some_and(|(n, view)| {
            let is_good = |seed: &String| {
                let mut serving = after.serving();
                serving.any(|(other, _)| self.site.address(other) == *seed)
            };
            let has_good_seed = self.site.machines[n].seeds.iter().any(is_good);
            view.status.node.lifecycle == Lifecycle::Joining
                && before.lifecycle(n) != Some(Lifecycle::Serving)
                && (!has_good_seed || self.hinders_join(n, after))
        })
    }

    /// A node without a cluster can try a seed only after its standby, whose end is no irreversible step.
    fn has_only_tried_seed(
        &self,
        line: &Line,
        before: &Before,
        after: &Views,
        ended: &Ended,
    ) -> bool {
        named_view(line, after).is_some_and(|(n, view)| {
            let excused = [self.changed_unasked(before), vec![n]].concat();
            line.has("--seed")
                && ended.out.contains("waiting for a seed to answer")
                && before.views.lifecycle(n) == Some(Lifecycle::Standby)
                && cluster(view).is_empty()
                && self.hinders_join(n, after)
                && self.change(before, after, &excused).is_none()
        })
    }

    fn has_bundle(&self) -> bool {
        self.site.root.join("bundle.json.gz").exists()
    }

    /// A node without a cluster keeps trying its seeds, and the only member of an empty cluster merges automatically.
    /// A node with an old copy restarts when a peer notifies it.
    fn changed_unasked(&self, before: &Before) -> Vec<usize> {
        const SIGNS: [&str; 5] = [
            "its data directory is outdated",
            "is outdated: it misses writes",
            "code=CLUSTER_JOINED",
            "code=CLUSTER_ADOPTED",
            "which recognised it",
        ];
        let has_changed = |n: &usize| {
            let log = self.site.machines[*n].log();
            let new = log.get(before.log_lengths[*n]..).unwrap_or_default();
            SIGNS.iter().any(|sign| new.contains(sign)) && !new.contains("code=ORDER_RECEIVED")
        };
        (0..before.log_lengths.len()).filter(has_changed).collect()
    }

    /// The first difference that only a subcommand makes in a cluster at rest.
    fn change(&self, before: &Before, after: &Views, unasked: &[usize]) -> Option<String> {
        let mut others = before.views.all().filter(|(n, _)| !unasked.contains(n));
        others.find_map(|(n, old)| {
            let id = &self.site.machines[n].id;
            let Some(new) = after.of(n) else {
                return Some(format!("{id} has stopped answering"));
            };
            let held = [old, new].map(|view| {
                Some(view.status.node.lifecycle)
                    .filter(|is| [Lifecycle::Draining, Lifecycle::Standby].contains(is))
                    .filter(|_| !refuses_keys(view))
            });
            let differences = [
                (
                    "has restarted",
                    old.status.node.generation != new.status.node.generation,
                ),
                ("has another lifecycle", held[0] != held[1]),
                ("is in another cluster", cluster(old) != cluster(new)),
                (
                    "has another ring",
                    unasked.is_empty() && old.ring.epoch != new.ring.epoch,
                ),
            ];
            differences
                .iter()
                .find(|(_, differs)| *differs)
                .map(|(what, _)| format!("{id} {what}"))
        })
    }

    /// The clusters in which some node takes a write for every partition.
    async fn writable_clusters(&self, views: &Views) -> BTreeSet<String> {
        let mut writable = BTreeSet::new();
        for (n, view) in views
            .serving()
            .filter(|(_, view)| view.status.replication.quorum_available)
        {
            if writable.contains(cluster(view)) || self.site.machines[n].is_unused {
                continue;
            }
            let api = self.site.api(n);
            let write = async |key| {
                api.put(&format!("probe-{key}"), &json!(1))
                    .await
                    .is_ok_and(|reply| reply.status == 200)
            };
            if join_all((0..PROBE_KEYS).map(write))
                .await
                .into_iter()
                .all(|is_stored| is_stored)
            {
                writable.insert(cluster(view).to_owned());
            }
        }
        writable
    }

    async fn check_harm(&mut self, line: &Line, plan: &str, before: &Before) -> Verdict {
        let name = line.name();
        let may_end = |id: &str| line.operands() == ["leave", id] || name == "ring apply";
        for (machine, had_process) in self.site.machines.iter_mut().zip(&before.processes) {
            let has_ended = *had_process && !machine.has_process() && !may_end(&machine.id);
            let has_left = before
                .views
                .all()
                .any(|(_, view)| view.ring.nodes.iter().any(|node| node.leaving));
            let what = format!(
                "`{name}` has ended {}: {}",
                machine.id,
                machine.last_words()
            );
            Rule::PlanNamesHarm.requires(!has_ended || has_left, what)?;
        }
        // the only member of a cluster may be drained, as its help says
        let drains_only_member = name == "drain"
            && before
                .views
                .all()
                .any(|(_, view)| view.ring.nodes.len() == 1);
        if drains_only_member || QUORUM_WARNINGS.iter().any(|warning| plan.contains(warning)) {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            let views = self.site.views().await;
            let writable = self.writable_clusters(&views).await;
            let remains = |id: &&String| {
                views
                    .all()
                    .any(|(_, view)| cluster(view) == *id && !refuses_keys(view))
            };
            if before
                .writable
                .iter()
                .filter(remains)
                .all(|id| writable.contains(id))
            {
                return Ok(());
            }
            Rule::PlanNamesHarm.requires(
                began.elapsed().as_secs() < RECOVERS_S,
                format!("after `{name}`, a cluster takes no writes"),
            )?;
            tokio::time::sleep(POLL * 2).await;
        }
    }

    /// No node with clients has merged into a cluster without any.
    fn check_merge(&mut self, before: &Views, after: &Views) -> Verdict {
        let machines = &mut self.site.machines;
        let is_used = |id: &str| {
            before
                .all()
                .any(|(n, view)| cluster(view) == id && !machines[n].is_unused)
        };
        let moved = before
            .all()
            .filter_map(|(n, old)| Some((n, cluster(old), cluster(after.of(n)?))));
        let moved: Vec<_> = moved
            .filter(|(_, old, new)| old != new && !old.is_empty() && !new.is_empty())
            .collect();
        if let Some((n, ..)) = moved
            .iter()
            .find(|(_, old, new)| is_used(old) && !is_used(new))
        {
            return Rule::MergeKeeps.broken(format!(
                "{} has merged into a cluster without clients",
                machines[*n].id
            ));
        }
        for (n, ..) in moved {
            machines[n].is_unused = false;
        }
        Ok(())
    }
}

/// The machine and the view of the one node that `start` or `restart` names.
fn named_view<'a>(line: &Line, views: &'a Views) -> Option<(usize, &'a ClusterResponse)> {
    let ["start" | "restart", id] = line.operands()[..] else {
        return None;
    };
    let mut views = views.all();
    views.find(|(_, view)| view.status.node.id.as_str() == id)
}

/// The plan of a command for single nodes exits with 0 in any case.
fn announces_refusal(plan: &Ended) -> bool {
    plan.err.contains("would be refused")
}

/// How often a node has left a restart because the console was gone.
fn expired_leases(site: &Site) -> usize {
    let logs: String = site.machines.iter().map(Machine::log).collect();
    logs.matches("the lease of the procedure has expired")
        .count()
}

/// Whether nothing changes without a subcommand: no ring change or restart is under way, and none is due.
fn is_at_rest(views: &Views) -> bool {
    views.all().all(|(_, view)| {
        let (own, ring) = (&view.status, &view.ring);
        let is_alone = view.members.cluster_members.len() <= 1;
        let is_due = matches!(
            own.node.lifecycle,
            Lifecycle::Joining | Lifecycle::Recovering
        ) && !is_alone;
        let has_moved = ring
            .nodes
            .iter()
            .any(|node| node.id == own.node.id && node.address != own.node.address);
        let is_behind = views
            .all()
            .any(|(_, other)| cluster(other) == cluster(view) && other.ring.epoch > ring.epoch);
        // its request to join may be waiting for a majority
        let has_lost_newcomer = view.members.cluster_members.values().any(|member| {
            member.status.is_reachable()
                && ring.nodes.iter().all(|node| node.id != member.node_id)
                && views
                    .all()
                    .all(|(_, other)| other.status.node.id != member.node_id)
        });
        ring.transition.is_none()
            && !has_lost_newcomer
            && own.node.procedure.is_none()
            && !is_due
            && !has_moved
            && !is_behind
    })
}

/// A second cluster does so from the first call of the other, whichever subcommand is running then.
fn refuses_keys(view: &ClusterResponse) -> bool {
    view.status.node.waiting_cause == Some(WaitingCause::SecondCluster)
}
