//! What a restart would do, for the operator to confirm. Pure.

use ringmaster_shared::time::TimeFormat;

use std::time::Duration;

use super::{Refusal, clean, lease::LEASE_SECONDS, rolling, takeover};
use crate::{
    cluster::{Cluster, Target, link::EndpointView, same_address},
    format,
    operations::progress::{Job, Preview, ProcedureKind},
};

const UPGRADE_TITLE: &str = "Rolling restart of the nodes that still run their old binary";

/// What the operator asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestartAction {
    Begin(Job),
    /// Take over the restart of another console and continue it.
    Finish,
    Abort,
}

/// The title and the plan. `pause` is that of a rolling restart.
pub fn plan(
    cluster: &Cluster,
    action: &RestartAction,
    pause: Duration,
) -> Result<(String, Preview), Refusal> {
    let (title, job) = match action {
        RestartAction::Begin(Job::Upgrade) => (UPGRADE_TITLE, Job::Upgrade),
        RestartAction::Begin(job) => (job.kind().title(), job.clone()),
        RestartAction::Finish | RestartAction::Abort => return plan_takeover(cluster, action),
    };
    Ok((title.to_owned(), plan_begin(cluster, job, pause)?))
}

fn plan_begin(cluster: &Cluster, job: Job, pause: Duration) -> Result<Preview, Refusal> {
    let (steps, effects, is_safe, order) = if let Job::Clean(options) = &job {
        if let Some(sides) = &options.merge {
            return clean::merge_first::preview(cluster, sides, options);
        }
        let plan = clean::plan(cluster, options, None)?;
        (plan.steps(), plan.effects(), plan.is_safe(), plan.order)
    } else {
        let plan = rolling::plan(cluster, job == Job::Upgrade)?;
        (plan.steps(), plan.effects(pause), true, plan.order)
    };
    Ok(Preview {
        job,
        nodes: order.into_iter().map(|t| t.id).collect(),
        steps,
        effects,
        is_safe,
        blocked: Vec::new(),
    })
}

fn plan_takeover(cluster: &Cluster, action: &RestartAction) -> Result<(String, Preview), Refusal> {
    let running = cluster.procedure_under_way(cluster.picture_ms());
    let running = running.ok_or_else(|| {
        Refusal(format!(
            "no restart is under way. Without contact to its console, nodes resume \
             automatically after {LEASE_SECONDS} s"
        ))
    })?;
    let (title, nodes) = (
        running.sentence(&TimeFormat::Script),
        running.procedure.nodes.clone(),
    );
    let taken = running.procedure;
    let ((steps, effects), job) = match action {
        RestartAction::Finish => {
            takeover::may_finish(cluster, &taken).map_err(Refusal)?;
            (takeover::finishes(&taken), Job::Finish(taken))
        }
        _ => (takeover::aborts(&taken), Job::Abort(taken)),
    };
    let plan = Preview {
        job,
        nodes,
        steps,
        effects,
        is_safe: false,
        blocked: Vec::new(),
    };
    Ok((title, plan))
}

/// What `job` would do, as far as the dashboard knows the cluster; it polls only the endpoints in
/// `asked`. The runner asks all members again before it acts.
///
/// The job of the result has the options that a clean restart needs; its effects name them.
pub fn preview(job: &Job, cluster: &Cluster, asked: &[EndpointView], now_ms: u64) -> Preview {
    let blocked = |why: String| Preview {
        job: job.clone(),
        nodes: Vec::new(),
        steps: Vec::new(),
        effects: Vec::new(),
        is_safe: false,
        blocked: vec![why],
    };
    if cluster.is_stale(now_ms) {
        return blocked("the known state of the cluster is too old to act on".to_owned());
    }
    if cluster.topology.is_none() {
        return blocked("the ring is not known yet".to_owned());
    }
    if let Some(why) = cluster.lacks_operate() {
        return blocked(why);
    }
    if let Some(why) = unpolled_message(job.kind(), &cluster.targets(), asked) {
        return blocked(why);
    }
    let job = match job {
        Job::Clean(options) => Job::Clean(clean::needed(cluster, options)),
        other => other.clone(),
    };
    plan_begin(cluster, job, rolling::PAUSE).unwrap_or_else(|refusal| blocked(refusal.0))
}

/// Why the dashboard cannot decide, if so: it polls only a limited number of nodes.
fn unpolled_message(
    kind: ProcedureKind,
    members: &[Target],
    asked: &[EndpointView],
) -> Option<String> {
    let is_asked = |t: &Target| asked.iter().any(|e| same_address(&e.address, &t.address));
    let others = members.iter().filter(|t| !is_asked(t)).count();
    let through = asked.first().filter(|_| others > 0)?;
    let flag = match kind {
        ProcedureKind::CleanRestart => "--clean",
        ProcedureKind::RollingRestart => "--rolling",
    };
    Some(format!(
        "this dashboard does not poll {} of {}, so it cannot tell whether they may restart; in a shell, \
         `ringmaster restart {flag} -e {}` asks all of them",
        others,
        format::plural(members.len(), "member"),
        through.address
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn two_clusters_block_a_rolling_restart_and_a_clean_one_merges_them() {
        let scene = fixture::healthy();
        let two = fixture::changes::two_clusters();
        for kind in ProcedureKind::ALL {
            let fine = preview(
                &Job::begin(kind),
                &scene.cluster,
                &scene.link.endpoints,
                scene.now_ms,
            );
            assert_eq!(fine.blocked, Vec::<String>::new(), "{kind:?}");
            let split = preview(
                &Job::begin(kind),
                &two.cluster,
                &two.link.endpoints,
                two.now_ms,
            );
            if let Job::Clean(options) = &split.job {
                assert_eq!(
                    options.merge.as_ref().expect("a merge").losing,
                    ["localhost:8089"]
                );
                assert!(split.effects[0].contains("merges node-9 into"), "{split:?}");
                continue;
            }
            let why = split.blocked.join("; ");
            assert!(why.contains("2 clusters"), "{kind:?}: {why}");
            assert!(why.contains("localhost:8089 (node-9)"), "{kind:?}: {why}");
            assert!(split.steps.is_empty());
        }
    }

    /// The dashboard polls only some nodes of a large cluster.
    #[test]
    fn nodes_that_are_not_polled_are_not_reported_as_silent() {
        let mut scene = fixture::one_dead();
        let effects = preview_of(&scene).effects;
        assert!(effects[0].starts_with("without node-3"), "{effects:?}");
        scene
            .link
            .endpoints
            .retain(|e| e.address != fixture::address(2));
        let [why] = &preview_of(&scene).blocked[..] else {
            panic!("one reason");
        };
        for part in [
            "does not poll 1 of 3 members",
            "ringmaster restart --clean -e localhost:8081",
        ] {
            assert!(why.contains(part), "no {part}: {why}");
        }
    }

    fn preview_of(scene: &fixture::Scene) -> Preview {
        let (cluster, asked) = (&scene.cluster, &scene.link.endpoints);
        let job = Job::begin(ProcedureKind::CleanRestart);
        preview(&job, cluster, asked, scene.now_ms)
    }
}
