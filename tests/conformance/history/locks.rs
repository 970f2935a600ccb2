//! Clients and `ringmaster lock` compete for one lock.
//!
//! A tenure lasts from the reply that grants the lock until the last question that the holder answered with "held".
//! The holder believed that it had the lock during all that time, however late the replies were.

use std::{cell::RefCell, process::Stdio, time::Duration};

use ringmaster_client::{Claim, Client};
use serde_json::json;
use test_support::{binaries::binaries, command::LONG, process, wait::GENEROUS};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdout},
    time::{sleep, timeout},
};

use super::{Broken, Run, Violations};
use crate::driver::Handle;

/// A name, and the flags of `ringmaster lock`.
pub type Console = (&'static str, &'static [&'static str]);
pub const CONSOLES: [Console; 2] = [
    ("console with TTL", &["--timeout", "3s", "--ttl", "6s"]),
    ("console without TTL", &["--timeout", "3s"]),
];

/// `ringmaster lock` with a command that answers each line, and ends with its input.
pub struct ConsoleHolder {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl ConsoleHolder {
    pub fn start(nodes: &[String], key: &str, flags: &[&str]) -> Self {
        let script = r#"echo "$RINGMASTER_FENCE"; while read -r _; do echo held; done"#;
        let mut console = process::async_command(&binaries().ringmaster);
        console.args(["lock", key]).args(flags);
        console.args(["--", "sh", "-c", script]);
        console.env("RINGMASTER_ENDPOINTS", nodes.join(","));
        console.stdin(Stdio::piped()).stdout(Stdio::piped());
        let console = console.stderr(Stdio::null()).kill_on_drop(true);
        let mut child = console.spawn().expect("the console starts");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        Self { child, lines }
    }

    /// The fencing token, which is empty without a TTL; `None` if the console has exited.
    pub async fn acquired(&mut self) -> Option<String> {
        let line = timeout(GENEROUS, self.lines.next_line()).await;
        line.expect("in time").expect("readable")
    }

    async fn is_held(&mut self) -> bool {
        let input = self.child.stdin.as_mut().expect("piped");
        input.write_all(b"\n").await.is_ok() && self.acquired().await.is_some()
    }

    /// Whether the console exits with 0.
    pub async fn release(mut self) -> bool {
        let status = timeout(LONG, self.child.wait()).await;
        status.expect("in time").expect("a status").success()
    }
}

#[derive(Debug)]
struct Tenure {
    holder: String,
    fence: Option<u64>,
    from: u64,
    until: u64,
}

pub struct Locks<'a> {
    run: &'a Run,
    key: String,
    ttl: u64,
    /// One in so many tenures is longer than the TTL.
    long_every: u64,
    tenures: RefCell<Vec<Tenure>>,
}

impl<'a> Locks<'a> {
    pub fn new(run: &'a Run, ttl: u64, long_every: u64) -> Self {
        Self {
            run,
            key: format!("{}/lock", run.name),
            ttl,
            long_every,
            tenures: RefCell::default(),
        }
    }

    pub async fn work(&self, client: &Handle) {
        let request = json!({"key": self.key, "ttl": self.ttl, "timeout": 3});
        while !self.run.is_over.get() {
            let pending = client.send("lock", request.clone());
            let lock = pending.handle.clone();
            if pending.reply().await.is_ok_and(|reply| reply != "busy") {
                let fence = lock.ask("state").await["fence"].as_u64();
                assert!(fence.is_some());
                let is_held = async || lock.ask("state").await["held"] == true;
                self.hold(client.name(), fence, is_held).await;
                lock.ask("release").await;
                // the others get their turn
                self.run.pause(200..600).await;
            }
            self.run.pause(5..40).await;
        }
    }

    pub async fn work_with_console(&self, nodes: &[String], (name, flags): Console) {
        let operator = Client::builder(nodes).retry_for(GENEROUS).build();
        let operator = operator.expect("a client");
        while !self.run.is_over.get() {
            let mut console = ConsoleHolder::start(nodes, &self.key, flags);
            let pid = console.child.id();
            if let Some(fence) = console.acquired().await {
                let is_held = async || console.is_held().await;
                let fence = fence.parse().ok();
                self.hold(name.to_owned(), fence, is_held).await;
                drop(console.child.stdin.take());
                self.run.pause(200..600).await;
            }
            // in an outage, a console may exit with its claim stored, and without a TTL that needs the operator
            let is_clean = console.release().await;
            while !is_clean
                && let Ok(Some(claim)) = operator.get::<Claim>(&self.key).await
                && Some(claim.value.pid) == pid
            {
                let _ = operator.delete(&self.key).if_match(&claim.context).await;
            }
        }
    }

    async fn hold(
        &self,
        holder: String,
        fence: Option<u64>,
        mut is_held: impl AsyncFnMut() -> bool,
    ) {
        let from = self.run.now();
        let millis = match self.run.draw(0..self.long_every) {
            0 => self.ttl * 1500,
            _ => self.run.draw(10..100),
        };
        let mut until = None;
        loop {
            let asked = self.run.now();
            if !is_held().await {
                self.run.count(format!("{holder} lock lost"));
                break;
            }
            until = Some(asked);
            if asked - from > millis * 1_000_000 || self.run.is_over.get() {
                break;
            }
            sleep(Duration::from_millis(30)).await;
        }
        if let Some(until) = until {
            self.run.count(format!("{holder} lock"));
            self.tenures.borrow_mut().push(Tenure {
                holder,
                fence,
                from,
                until,
            });
        }
    }

    pub fn check(self) -> Violations {
        let mut tenures = self.tenures.into_inner();
        tenures.sort_by_key(|tenure| tenure.from);
        let describe =
            |pair: &[Tenure]| format!("{} and {}: {pair:?}", pair[0].holder, pair[1].holder);
        let overlaps = tenures.windows(2).filter(|t| t[0].until >= t[1].from);
        let mut violations: Violations =
            overlaps.map(|t| (Broken::Exclusion, describe(t))).collect();
        tenures.retain(|tenure| tenure.fence.is_some());
        let decreases = tenures.windows(2).filter(|t| t[0].fence >= t[1].fence);
        violations.extend(decreases.map(|t| (Broken::Fencing, describe(t))));
        violations
    }
}
