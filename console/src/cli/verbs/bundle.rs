//! `ringmaster bundle`: asks all nodes, and saves their answers in one file.

use std::{
    io::{IsTerminal, stdout},
    path::Path,
};

use ringmaster_client::Client;
use ringmaster_ops::{
    collect::bundle::recorder::{Recorder, WATCH},
    format,
};
use serde_json::json;

use crate::{
    cli::{
        args::{BundleArgs, Common},
        error::{CliError, Result},
        long_work::off_thread,
    },
    exit::{self, Exit},
    output::{Output, is_closed, print_bytes, report},
};

pub async fn run(client: &Client, common: &Common, args: &BundleArgs) -> Result<Exit> {
    let name = common.cluster.as_deref();
    let is_printed = args.file.as_deref() == Some(Path::new("-"));
    if is_printed && (stdout().is_terminal() || args.output.output != Output::Table) {
        let why = "`bundle -` prints a compressed file: redirect it, without --output and `kubectl exec -t`";
        return Err(CliError::usage(why));
    }
    let file = args.file.as_ref().filter(|_| !is_printed);
    if let Some(path) = file.filter(|p| p.symlink_metadata().is_ok()) {
        return Err(CliError::refused(format!(
            "{} exists; name a new file",
            path.display()
        )));
    }
    let recorder = Recorder::find_nodes(client).await?;
    let nodes = format::plural(recorder.node_count(), "node");
    report!("watching {nodes} for {} s", WATCH.as_secs());
    for error in recorder.foreign() {
        report!("{error}; the bundle gets only its status");
    }
    let bundle = recorder.record(args.key_names).await;
    let path = args
        .file
        .clone()
        .unwrap_or_else(|| bundle.default_path(name));
    let silent = bundle.silent();
    for (address, why) in &silent {
        report!("{address} does not answer: {why}");
    }
    for (route, why) in bundle.missing_key_names() {
        report!("the bundle lacks `{route}`: {why}");
    }
    if is_printed {
        print_bytes(&bundle.encode()?);
        if is_closed() {
            return Err(CliError::failed(
                "the bundle is cut off, because the reader has closed the pipe",
            ));
        }
        return Ok(exit::OK);
    }
    let (verdict, findings) = (bundle.verdict, bundle.findings.len());
    let target = path.clone();
    let bytes = off_thread(move || bundle.save(&target)).await?;
    let document = json!({
        "path": path, "bytes": bytes, "verdict": verdict, "findings": findings, "silent": silent,
    });
    let output = args.output.output;
    if output == Output::Table {
        let verdict = verdict.map_or("unknown".to_owned(), |verdict| verdict.to_string());
        let findings = format::plural(findings, "finding");
        let file = format::shell_word(&path.to_string_lossy());
        report!("verdict: {verdict}, {findings}; show it with: ringmaster open {file}");
    }
    output.print(&document, [path.display().to_string()])?;
    Ok(exit::OK)
}
