//! `ringmaster check`: the findings of the doctor by named check, one line each.

use ringmaster_client::Client;
use ringmaster_ops::collect::diagnosis::Diagnosis;

use crate::{
    cli::{args::CheckArgs, error::Result},
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &CheckArgs) -> Result<Exit> {
    let found = Diagnosis::take(client).await?;
    let mut results = found.checks();
    let ok = results.iter().all(|r| r.ok);
    results.retain(|r| !(r.ok && args.quiet));
    let mark = |ok| if ok { "ok    " } else { "FAILED" };
    let lines = results.iter();
    let lines = lines.map(|r| format!("{}  {:<16} {}", mark(r.ok), r.check, r.message));
    let advice = (!ok && !args.quiet).then(|| "`ringmaster doctor` says what to do.".to_owned());
    let document = serde_json::json!({"ok": ok, "verdict": found.verdict, "checks": results});
    args.output.output.print(&document, lines.chain(advice))?;
    Ok(exit::ok_if(ok))
}

#[cfg(test)]
mod tests {
    use ringmaster_ops::{
        cluster::LinkState,
        doctor::{
            check::{CheckResult, result},
            code::Check,
            diagnose,
            verdict::Verdict,
        },
        operations::procedure::rolling,
    };
    use strum::IntoEnumIterator;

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
            // without a connection, neither the dashboard nor `check` has a verdict
            if link.state == LinkState::Disconnected {
                continue;
            }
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
            if rolling::plan(&app.cluster, false).is_err() {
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
