//! `ringmaster doctor`: the findings of the console's doctor, for scripts.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_ops::collect::diagnosis::Diagnosis;

use crate::{
    cli::{args::OutputArgs, error::Result},
    exit::{self, Exit},
    output::report,
};

/// The doctor needs longer only if its requests time out.
const USUAL_TIME: Duration = Duration::from_secs(10);

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let mut watch = Box::pin(Diagnosis::watch(client));
    let mut found = if let Ok(found) = tokio::time::timeout(USUAL_TIME, &mut watch).await {
        found?
    } else {
        report!("still watching: waiting for nodes that are slow to answer");
        watch.await?
    };
    found.complete_advice().await;
    let (findings, is_well) = (&found.findings, found.is_well());
    let text = if !findings.is_empty() {
        found.report()
    } else if is_well {
        vec!["no problems found".to_owned()]
    } else {
        vec![found.no_verdict_message()]
    };
    let document =
        serde_json::json!({"ok": is_well, "verdict": found.verdict, "findings": findings});
    args.output.print(&document, text)?;
    Ok(exit::ok_if(is_well))
}
