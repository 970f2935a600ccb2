//! Headless Chromium with one page, driven through its `DevTools` protocol.

use std::fs;

use anyhow::{Context, ensure};
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    client::{Api, http},
    process,
    program::Program,
    wait::{GENEROUS, eventually, same},
};
use tokio::{net::TcpStream, time::timeout};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async, tungstenite::Message};

/// With these, the browser contacts no other host.
const FLAGS: [&str; 10] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--remote-debugging-port=0",
];

pub struct Browser {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    // before the profile, so that the browser ends before its files are deleted
    _chromium: Program,
    _profile: TempDir,
}

impl Browser {
    pub async fn open(url: &str) -> Self {
        let profile = tempfile::tempdir().expect("a temporary directory");
        let dir = profile.path();
        let mut command = process::command("chromium");
        command
            .args(FLAGS)
            // Chromium refuses to start its sandbox as root
            .args(
                rustix::process::geteuid()
                    .is_root()
                    .then_some("--no-sandbox"),
            )
            .arg(format!("--user-data-dir={}", dir.display()))
            .arg(url)
            .envs([("HOME", dir), ("TMPDIR", dir)]);
        let chromium = Program::start_group(&mut command, &dir.join("chromium.log"));
        let socket = eventually("the browser opens the page", GENEROUS, async || {
            let file = fs::read_to_string(dir.join("DevToolsActivePort"))?;
            let port = file.lines().next().context("no port")?;
            let devtools = Api::at(http(), &format!("127.0.0.1:{port}"));
            let targets: Vec<Value> = devtools.get("/json/list").await?;
            let page = targets.iter().find(|target| target["url"] == url);
            let address = page.and_then(|page| page["webSocketDebuggerUrl"].as_str());
            Ok(connect_async(address.context("no page")?).await?.0)
        })
        .await;
        Self {
            socket,
            _chromium: chromium,
            _profile: profile,
        }
    }

    /// The result of JavaScript in the page, as text.
    pub async fn evaluate(&mut self, script: &str) -> anyhow::Result<String> {
        let call = json!({"id": 1, "method": "Runtime.evaluate", "params": {"expression": script}});
        self.socket.send(Message::text(call.to_string())).await?;
        // no notifications are enabled, so the next message is the response
        let message = timeout(GENEROUS, self.socket.next()).await?;
        let response: Value = serde_json::from_str(message.context("closed")??.to_text()?)?;
        let result = &response["result"];
        let has_run = result.is_object() && result["exceptionDetails"].is_null();
        ensure!(has_run, "{script}: {response}");
        Ok(match &result["result"]["value"] {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        })
    }

    /// Waits until the element with this ID has this text.
    pub async fn shows(&mut self, id: &str, text: &str) {
        let script = format!("document.getElementById('{id}').textContent");
        eventually("the page changes", GENEROUS, async || {
            same(id, &self.evaluate(&script).await?.as_str(), &text)
        })
        .await;
    }
}
