//! `ringmaster doctor`: the findings of the console's doctor, for scripts.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_ops::{doctor::Finding, format};
use tokio::time::sleep;

use super::{Output, diagnosis::Diagnosis, explain, print_json, print_lines};
use crate::exit::{self, Exit};

/// A node that is paused now and then looks fine at most moments, and the members need seconds to mark one dead: so
/// many looks before the result is final.
const LOOKS: usize = 5;
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub async fn run(client: &Client, endpoints: &[String], output: Output) -> anyhow::Result<Exit> {
    let mut found = match Diagnosis::take(client, endpoints).await {
        Ok(found) => found,
        Err(error) => return Ok(explain(&error)),
    };
    for _ in 0..LOOKS {
        if !found.is_well() && !found.is_undecided() {
            break;
        }
        sleep(LOOK_EVERY).await;
        found.look_again().await;
    }
    let (findings, is_well) = (&found.findings, found.is_well());
    if output == Output::Json {
        let verdict = found.verdict;
        print_json(&serde_json::json!({"ok": is_well, "verdict": verdict, "findings": findings}))?;
    } else if !findings.is_empty() {
        print_lines(findings.iter().flat_map(lines));
    } else if is_well {
        print_lines(["no problems found".to_owned()]);
    } else {
        print_lines([found.unknown()]);
    }
    Ok(if is_well { exit::OK } else { exit::FAILED })
}

fn lines(finding: &Finding) -> Vec<String> {
    let severity = format::word(&finding.severity).to_uppercase();
    let mut lines = vec![
        format!("{severity}  {}  {}", finding.code, finding.title),
        format!("  {}", finding.explanation),
    ];
    lines.extend(
        finding
            .evidence
            .iter()
            .map(|seen| format!("  seen  {seen}")),
    );
    lines.extend(finding.fix.iter().map(|fix| match fix.strip_prefix("$ ") {
        Some(command) => format!("  run   {command}"),
        None => format!("  do    {fix}"),
    }));
    lines.push(String::new());
    lines
}
