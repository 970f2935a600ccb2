//! Runs a subcommand of the console as a child process, and sends its output line by line.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, PipeWriter},
    path::PathBuf,
    process::Stdio,
};

use anyhow::Context;
use ringmaster_ops::cluster::LinkView;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::unix::pipe::Receiver,
    process::{Child, Command},
    sync::mpsc,
};

use crate::{
    output::IN_DASHBOARD,
    tui::message::{Msg, Subcommand},
};

/// Interrupts the process if the dashboard ends before it.
struct Running(Child);

impl Running {
    fn interrupt(&self) {
        // a child has no ID once it was waited for
        if let Some(pid) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process(pid, Signal::INT);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.interrupt();
    }
}

/// Returns the last message. Each of `interrupts` sends it SIGINT.
pub async fn run(
    subcommand: Subcommand,
    link: LinkView,
    config: Option<PathBuf>,
    plan: Option<PathBuf>,
    sender: mpsc::Sender<Msg>,
    mut interrupts: mpsc::Receiver<()>,
) -> Msg {
    let ended = async {
        // one pipe for both streams keeps their lines in order
        let (output, input) = io::pipe()?;
        let mut child = Running(start(&subcommand, &link, config, plan, input)?);
        let mut printed = std::pin::pin!(forward(Receiver::from_owned_fd(output.into())?, &sender));
        loop {
            tokio::select! {
                () = &mut printed => break,
                Some(()) = interrupts.recv() => child.interrupt(),
            }
        }
        let status = child.0.wait().await?;
        anyhow::ensure!(status.code().is_some(), "it ended by {status}");
        Ok(status.success())
    };
    Msg::SubcommandEnded(ended.await.map_err(|why| format!("{why:#}")))
}

async fn forward(from: Receiver, to: &mpsc::Sender<Msg>) {
    let mut lines = BufReader::new(from).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let _ = to
            .send(Msg::Printed(String::from_utf8_lossy(&line).into_owned()))
            .await;
    }
}

fn start(
    subcommand: &Subcommand,
    link: &LinkView,
    config: Option<PathBuf>,
    plan: Option<PathBuf>,
    pipe: PipeWriter,
) -> anyhow::Result<Child> {
    let connected = link.endpoint.iter().cloned().collect();
    let endpoints = subcommand.endpoints.clone().unwrap_or(connected).join(",");
    let scheme = if link.access.https { "https://" } else { "" };
    let out = match subcommand.output {
        Some(file) => File::create_new(file)
            .with_context(|| format!("cannot create {file}"))?
            .into(),
        None => Stdio::from(pipe.try_clone()?),
    };
    let mut arguments: Vec<OsString> = subcommand.arguments.iter().map(Into::into).collect();
    if let Some(flag) = subcommand.plan_flag {
        let plan = plan.context("cannot create a temporary file for the plan")?;
        arguments.splice(1..1, [flag.into(), plan.into()]);
    }
    // an upgrade may have replaced the file of this program
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("ringmaster")
        .arg(format!("--endpoint={scheme}{endpoints}"))
        .args(arguments)
        .env_remove("RINGMASTER_CLUSTER")
        .envs(
            link.access
                .is_read_only
                .then_some(("RINGMASTER_READ_ONLY", "1")),
        )
        .envs(subcommand.output.is_none().then_some((IN_DASHBOARD, "1")))
        .envs(config.map(|file| ("RINGMASTER_CONFIG", file)))
        .env(
            "RINGMASTER_CA_FILE",
            link.access.ca_file.clone().unwrap_or_default(),
        )
        .env(
            "RINGMASTER_TOKEN_FILE",
            link.access.token_file.clone().unwrap_or_default(),
        )
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(pipe);
    Ok(command.spawn()?)
}
