//! `ringmaster check`: the findings of the doctor by named check, one line each.

use ringmaster_client::Client;
use ringmaster_ops::{
    cluster::Cluster,
    diagnosis::Diagnosis,
    doctor::{Finding, code::Check, fix::Fix},
    format,
};
use ringmaster_shared::{api::membership::MemberInfo, id::NodeId, quorum::PartitionCounts};
use serde::Serialize;
use strum::IntoEnumIterator;

use crate::{
    cli::{args::OutputArgs, error::Result},
    exit::{self, Exit},
};

/// Evidence quoted for one finding.
const EVIDENCE_MAX: usize = 3;

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckResult {
    pub check: Check,
    pub ok: bool,
    /// What was seen.
    pub message: String,
}

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let found = Diagnosis::take(client).await?;
    let results = results(&found);
    let ok = results.iter().all(|r| r.ok);
    let mark = |ok| if ok { "ok    " } else { "FAILED" };
    let lines = results.iter();
    let lines = lines.map(|r| format!("{}  {:<16} {}", mark(r.ok), r.check, r.message));
    let advice = (!ok).then(|| "`ringmaster doctor` says what to do.".to_owned());
    let document = serde_json::json!({"ok": ok, "verdict": found.verdict, "checks": results});
    args.output.print(&document, lines.chain(advice))?;
    Ok(exit::ok_if(ok))
}

fn results(found: &Diagnosis) -> Vec<CheckResult> {
    if found.verdict.is_none() {
        return vec![CheckResult {
            check: Check::MembersAnswer,
            ok: false,
            message: found.no_verdict_message(),
        }];
    }
    Check::iter()
        .map(|check| result(check, &found.cluster, &found.findings))
        .collect()
}

fn result(check: Check, cluster: &Cluster, findings: &[Finding]) -> CheckResult {
    let counts = cluster.partition_counts().unwrap_or_default();
    let mut failures: Vec<String> = findings
        .iter()
        .filter(|f| f.check() == Some(check))
        .map(describe)
        .collect();
    // another finding may explain what fails this check, too
    if failures.is_empty() {
        failures.extend(seen(check, cluster, counts));
    }
    CheckResult {
        check,
        ok: failures.is_empty(),
        message: if failures.is_empty() {
            passed(check, cluster)
        } else {
            failures.join("; ")
        },
    }
}

/// What fails the check, whatever the reason.
fn seen(check: Check, cluster: &Cluster, counts: PartitionCounts) -> Option<String> {
    let partitions =
        |n: u16, what| (n > 0).then(|| format!("{n} of {} partitions have {what}", counts.total));
    let without = |is_fine: fn(&MemberInfo) -> bool, what| {
        let ring = cluster.topology.iter().flat_map(|t| &t.members);
        let members = ring.filter_map(|m| cluster.member(&m.id));
        let names: Vec<&NodeId> = members
            .filter(|m| !is_fine(m))
            .map(|m| &m.node_id)
            .collect();
        (!names.is_empty()).then(|| format!("{} {what}", format::names(&names)))
    };
    match check {
        Check::Quorum => partitions(counts.unavailable, "no quorum"),
        Check::AllReplicas => partitions(counts.total - counts.all_replicas, "a missing replica"),
        Check::MembersAnswer => without(|m| m.status.is_reachable(), "cannot be reached"),
        Check::MembersServe => without(|m| m.status.is_reachable(), "cannot serve"),
        Check::NoHintsOwed => {
            let answers = cluster
                .nodes
                .values()
                .filter_map(|node| node.status.as_ref());
            let hints = answers.flat_map(|s| s.value.storage.hints_owed.values());
            let hints: u64 = hints.sum();
            (hints > 0).then(|| format!("{} pending", format::plural(hints as usize, "hint")))
        }
        _ => None,
    }
}

/// The finding in one line.
pub fn describe(finding: &Finding) -> String {
    let evidence = finding.evidence.iter().take(EVIDENCE_MAX);
    let evidence: Vec<&str> = evidence.map(String::as_str).collect();
    let mut text = finding.title.clone();
    if !evidence.is_empty() {
        text = format!("{text} ({})", evidence.join("; "));
    }
    let own = finding.fix.iter().find(|fix| fix.operation().is_some());
    if let Some(command) = own.and_then(Fix::command) {
        text = format!("{text}: `{command}`");
    }
    text
}

fn passed(check: Check, cluster: &Cluster) -> String {
    let members = cluster.topology.as_ref().map_or(0, |t| t.members.len());
    let own = cluster.status.as_ref().map(|known| &known.value.cluster);
    let of = |read: fn(&ringmaster_shared::api::health::ClusterStatus) -> String| {
        own.map(read).unwrap_or_default()
    };
    match check {
        Check::MembersAnswer => format!("all {members} members answer"),
        Check::MembersServe => format!("{members} members serve"),
        Check::OneCluster => format!(
            "one cluster everywhere: {}",
            of(|own| own.cluster_id.clone())
        ),
        Check::ViewsAgree => format!(
            "one membership digest everywhere: {}",
            of(|own| own.membership_digest.clone())
        ),
        Check::EpochsAgree => format!(
            "one ring epoch everywhere: {}",
            of(|own| format!("{} ({})", own.ring_epoch, own.ring_digest))
        ),
        Check::NoRingChange => "no ring change is under way".to_owned(),
        Check::Quorum => "every partition has a quorum".to_owned(),
        Check::AllReplicas => "every partition has all replicas".to_owned(),
        Check::NoHintsOwed => "no hints are pending".to_owned(),
        Check::DisksWritable => "every node takes writes".to_owned(),
        Check::PathsOpen => "all members reach each other".to_owned(),
        Check::NodesKeepUp => "no node is slow or overloaded".to_owned(),
        Check::AccessEnforced => {
            let nodes = cluster
                .nodes
                .values()
                .filter_map(|node| node.status.as_ref());
            let mut access = nodes.filter_map(|status| status.value.access.as_ref());
            if access.any(|access| access.enforced) {
                "every node requires TLS and tokens".to_owned()
            } else {
                "TLS and tokens are not set up".to_owned()
            }
        }
        Check::NoRestart => "no restart or upgrade is unfinished".to_owned(),
        Check::NoOtherProblem => "nothing else is wrong".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_ops::{
        doctor::{diagnose, verdict::Verdict},
        procedure::rolling,
    };

    use super::*;
    use crate::tui::{context::Context, fixture};

    /// In every state that the tests know, the dashboard, the doctor, `check` and `status` say the same.
    #[test]
    fn all_verdicts_agree() {
        for (name, app) in fixture::all() {
            let Context {
                cluster,
                link,
                now_ms,
                utc,
                ..
            } = &app.ctx;
            let findings = diagnose(cluster, link, *now_ms, *utc);
            let Some(verdict) = Verdict::of(cluster, &findings, *now_ms) else {
                continue;
            };
            let failed: Vec<CheckResult> = Check::iter()
                .map(|check| result(check, cluster, &findings))
                .filter(|result| !result.ok)
                .collect();
            assert_eq!(
                failed.is_empty(),
                verdict == Verdict::Healthy,
                "{name}: {verdict} {failed:#?}"
            );
        }
    }

    /// The gates of restarts judge each fresh answer before the findings. Both must see the same.
    #[test]
    fn a_restart_begins_only_if_these_checks_pass() {
        let needed = [
            Check::MembersAnswer,
            Check::MembersServe,
            Check::EpochsAgree,
            Check::NoRingChange,
            Check::Quorum,
            Check::AllReplicas,
        ];
        let (mut planned, mut refused) = (0, 0);
        for (name, app) in fixture::all() {
            let Some(snapshot) = app.cluster.snapshot(app.now_ms) else {
                continue;
            };
            if rolling::plan(&snapshot, false).is_err() {
                refused += 1;
                continue;
            }
            planned += 1;
            let findings = diagnose(&app.cluster, &app.link, app.now_ms, app.utc);
            for check in needed {
                let result = result(check, &app.cluster, &findings);
                assert!(result.ok, "{name}: {result:?}");
            }
        }
        assert!(planned > 3 && refused > 3, "{planned} and {refused}");
    }

    #[test]
    fn a_failed_check_names_what_was_seen() {
        let app = fixture::one_dead();
        let findings = diagnose(&app.cluster, &app.link, app.now_ms, app.utc);
        let of = |check| result(check, &app.cluster, &findings);
        let dead = of(Check::MembersAnswer);
        assert!(
            !dead.ok && dead.message.contains("node-3 is dead"),
            "{dead:?}"
        );
        let replicas = of(Check::AllReplicas);
        assert_eq!(
            replicas.message,
            "256 of 256 partitions have a missing replica"
        );
        assert!(of(Check::Quorum).ok && of(Check::OneCluster).ok);

        // one finding explains it all, and every check that it concerns still fails
        let app = fixture::two_dead();
        let findings = diagnose(&app.cluster, &app.link, app.now_ms, app.utc);
        for check in [
            Check::MembersAnswer,
            Check::MembersServe,
            Check::Quorum,
            Check::AllReplicas,
        ] {
            assert!(!result(check, &app.cluster, &findings).ok, "{check}");
        }
    }
}
