//! Orders and signals for a node, and waits for the states that they lead to.

use std::time::Duration;

use anyhow::ensure;
use reqwest::Method;
use ringmaster_shared::{
    api::health::{NodeStatus, StatusResponse},
    member::Lifecycle,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::{
    client::Api,
    wait::{GENEROUS, eventually, holds, same},
};

/// Settings with which a node that stops waits for an incomplete request as long as a test needs.
pub const PATIENT: [(&str, &str); 2] = [
    ("RINGD_LIMITS_DRAIN_TIMEOUT", "600s"),
    ("RINGD_LIMITS_BODY_TIMEOUT", "600s"),
];

impl Api {
    /// Waits until the store of the node is read-only, or is not.
    pub async fn becomes_read_only(&self, want: bool) {
        eventually("read_only", GENEROUS, async || {
            let storage = self.status().await?.storage;
            same("read_only", &storage.read_only, &want)?;
            let has_reason = storage.read_only_reason.is_some();
            same("there is a reason", &has_reason, &want)
        })
        .await;
    }

    /// Waits until the node reports this lifecycle.
    pub async fn becomes(&self, lifecycle: Lifecycle) -> NodeStatus {
        let what = format!("the node is {}", lifecycle.as_str());
        eventually(&what, GENEROUS, async || self.status_in(lifecycle).await).await
    }

    /// Waits until a later process than that of `before` serves.
    pub async fn restarted(&self, before: &NodeStatus) -> NodeStatus {
        let what = format!("{} serves after a restart", before.id);
        eventually(&what, GENEROUS, async || {
            let node = self.status_in(Lifecycle::Serving).await?;
            ensure!(node.generation > before.generation, "it has not restarted");
            Ok(node)
        })
        .await
    }

    async fn status_in(&self, lifecycle: Lifecycle) -> anyhow::Result<NodeStatus> {
        let node = self.status().await?.node;
        let (id, is, waiting_for) = (&node.id, node.lifecycle, &node.waiting_for);
        ensure!(
            is == lifecycle,
            "{id} is {is:?} and waits for {waiting_for:?}"
        );
        Ok(node)
    }

    /// Waits until the node's `waiting_for` contains `text`.
    pub async fn waits_for(&self, text: &str) -> StatusResponse {
        let what = format!("the node waits for {text:?}");
        eventually(&what, GENEROUS, async || {
            let status = self.status().await?;
            let waiting_for = status.node.waiting_for.as_deref().unwrap_or_default();
            ensure!(waiting_for.contains(text), "it waits for {waiting_for:?}");
            Ok(status)
        })
        .await
    }

    /// Waits until the node votes on ring changes.
    pub async fn votes(&self, limit: Duration) {
        eventually("the node votes", limit, async || {
            let problems = self.status().await?.cluster.problems;
            let lost = problems.iter().find(|p| p.code == "VOTES_FORGOTTEN");
            holds(lost.is_none(), format!("{lost:?}"))
        })
        .await;
    }

    /// Waits until the node processes `count` requests, including the query itself.
    pub async fn has_requests(&self, count: usize) {
        let wanted = format!("ringd_http_requests_in_flight {count}");
        eventually(&wanted, GENEROUS, async || {
            let metrics = self.send(Method::GET, "/metrics", None).await?.text();
            holds(metrics.lines().any(|line| line == wanted), "another number")
        })
        .await;
    }

    /// Orders a restart, and returns the status of the process that ends.
    pub async fn begin_restart(&self) -> NodeStatus {
        let before = self.status().await.expect("response").node;
        let reply = self.send(Method::POST, "/api/v1/admin/restart", None).await;
        let reply = reply.expect("response");
        assert_eq!(reply.status, 202, "{}", reply.text());
        before
    }

    /// Orders a restart and waits until the node serves again.
    pub async fn restart(&self) -> NodeStatus {
        self.restarted(&self.begin_restart().await).await
    }

    /// Sends an admin request and waits for the resulting lifecycle state.
    pub async fn order(&self, action: &str, becomes: Lifecycle) {
        let path = format!("/api/v1/admin/{action}");
        let body = match becomes {
            // longer than any test
            Lifecycle::Standby => json!({"hold_seconds": 3600}),
            _ => json!({}),
        };
        let reply = self.send(Method::POST, &path, Some(&body)).await;
        let reply = reply.expect("response");
        assert!(reply.status < 300, "{action}: {}", reply.text());
        self.becomes(becomes).await;
    }

    /// The process ID that the node reports.
    pub async fn pid(&self) -> Pid {
        let status = self.status().await.expect("response");
        let pid = i32::try_from(status.node.pid).ok().and_then(Pid::from_raw);
        pid.expect("a process ID")
    }

    pub async fn signal(&self, signal: Signal) {
        kill_process(self.pid().await, signal).expect("the signal is sent");
    }
}
