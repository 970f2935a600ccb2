//! `ringmaster doctor`: the findings of the console's doctor, for scripts.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_ops::{doctor::Finding, format};
use tokio::time::sleep;

use crate::{
    cli::{args::OutputArgs, diagnosis::Diagnosis, error::Result},
    exit::{self, Exit},
};

/// A node that is paused now and then looks fine at most moments, and the members need seconds to mark one dead: so
/// many looks before the result is final.
const LOOKS: usize = 5;
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let mut found = Diagnosis::take(client).await?;
    for _ in 0..LOOKS {
        if !found.is_well() && !found.is_undecided() {
            break;
        }
        sleep(LOOK_EVERY).await;
        found.look_again().await;
    }
    let (findings, is_well) = (&found.findings, found.is_well());
    let text = if !findings.is_empty() {
        findings.iter().flat_map(lines).collect()
    } else if is_well {
        vec!["no problems found".to_owned()]
    } else {
        vec![found.unknown()]
    };
    let document =
        serde_json::json!({"ok": is_well, "verdict": found.verdict, "findings": findings});
    args.output.print(&document, text)?;
    Ok(exit::ok_if(is_well))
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
