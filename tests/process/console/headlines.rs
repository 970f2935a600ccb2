//! Every frame of a dashboard through the incidents and the routine work of a cluster.
//!
//! Which frames are drawn depends on the machine, so the test only forbids frames. It requires none but those of a
//! settled state.

use ringmaster_shared::event::EventCode;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{LONG, endpoints, flags, ringmaster, succeeds},
    dashboard::{ROWS, footer, quits},
    pty::Terminal,
    wait::{eventually, holds},
};

const ALL: [&str; 4] = ["node-1", "node-2", "node-3", "node-4"];
/// So wide that no title is shortened.
const COLUMNS: u16 = 200;
/// No scene touches the network, the seeds or the feed.
const FALSE_ALARMS: [&str; 7] = [
    "cut off",
    "not reach",
    "disagree",
    "cannot join",
    "only themselves",
    "nothing was heard",
    "proxy",
];
/// What the console or the nodes have measured. On a busy machine it is true of any node.
const MEASURED: [&str; 11] = [
    "clock",
    "Requests fail",
    "slow",
    " late",
    "suspected",
    "unstable",
    "did not answer",
    "does not answer this console",
    "have just failed",
    "No live feed",
    "This picture is",
];

fn headline(frame: &str) -> &str {
    frame.lines().nth(1).unwrap_or_default().trim()
}

fn has_any(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| text.contains(word))
}

fn is_calm(frame: &str) -> bool {
    has_any(headline(frame), &["HEALTHY", "SETTLING", "RESTARTING"])
}

fn is_measured(frame: &str) -> bool {
    has_any(headline(frame), &MEASURED) || has_any(footer(frame), &MEASURED)
}

struct Recording {
    cluster: Cluster,
    console: Terminal,
    /// Frames, and log lines about suspicions, of the earlier scenes.
    frames: usize,
    suspicions: Vec<String>,
}

impl Recording {
    fn of(cluster: Cluster) -> Self {
        let all = endpoints(&cluster);
        Self {
            console: Terminal::spawn(&binaries().ringmaster, &flags(&all), ROWS, COLUMNS),
            cluster,
            frames: 0,
            suspicions: Vec::new(),
        }
    }

    /// Waits until `check` has this verdict, and the headline has the same one and `text`.
    async fn settles(&self, verdict: &str, text: &str) {
        self.settles_as(verdict, &verdict.to_uppercase(), text)
            .await;
    }

    /// The same, for a headline that has `word` in place of the verdict.
    async fn settles_as(&self, verdict: &str, word: &str, text: &str) {
        let all = endpoints(&self.cluster);
        eventually(&format!("{word}: {text}"), LONG, async || {
            let frame = self.console.text();
            let shown = headline(&frame);
            holds(shown.contains(word) && shown.contains(text), &frame)?;
            let check = ringmaster(&all, &["check", "--output", "json"]).await;
            let found: serde_json::Value = serde_json::from_str(&check.out)?;
            let agrees = found["verdict"] == verdict && found["ok"] == (verdict == "healthy");
            holds(agrees, format!("{check:?}"))
        })
        .await;
    }

    /// Whether gossip has suspected one of `healthy` in this scene. The console then has a cause for any alarm.
    fn has_stalled(&mut self, healthy: &[&str]) -> bool {
        let logs = self.cluster.nodes.iter();
        let all: Vec<String> = logs
            .flat_map(|node| node.logged(EventCode::MemberSuspected))
            .collect();
        let earlier = std::mem::replace(&mut self.suspicions, all.clone());
        let mut new = all.iter().filter(|line| !earlier.contains(line));
        new.any(|line| {
            healthy
                .iter()
                .any(|id| line.contains(&format!("{id} is suspected")))
        })
    }

    /// Checks the frames since the last scene. No fault was injected into the nodes in `healthy`.
    fn end_scene(&mut self, scene: &str, healthy: &[&str]) {
        let frames = self.console.frames().split_off(self.frames);
        self.frames += frames.len();
        let mut headlines: Vec<&str> = frames.iter().map(|frame| headline(frame)).collect();
        headlines.dedup();
        eprintln!("{scene}:\n{}", headlines.join("\n"));
        if self.has_stalled(if healthy.is_empty() { &ALL } else { healthy }) {
            return eprintln!("{scene}: the machine has stalled a node");
        }
        let mut is_restarting = false;
        for frame in &frames {
            let shown = headline(frame);
            // every key has a replica on each of three nodes
            let is_short = has_any(shown, &["dead", "is stopped", "UNAVAILABLE"]);
            let is_safe = has_any(frame, &["any one", "Any one", "All keys have 3 copies"]);
            assert!(
                !(is_short && is_safe),
                "{scene}: a stop is not safe:\n{frame}"
            );
            is_restarting |= shown.contains("RESTARTING");
            if is_measured(frame) {
                continue;
            }
            let is_false = has_any(shown, &FALSE_ALARMS) || has_any(footer(frame), &FALSE_ALARMS);
            assert!(!is_false, "{scene}: a false alarm:\n{frame}");
            let blames = !is_calm(frame) && has_any(shown, healthy);
            assert!(!blames, "{scene}: a healthy node is blamed:\n{frame}");
            assert!(
                is_calm(frame) || !is_restarting,
                "{scene}: an alarm:\n{frame}"
            );
        }
    }

    /// All subcommands treat node-3 as dead, although no running node has ever seen it.
    async fn subcommands_miss_node_3(&self) {
        let first = &endpoints(&self.cluster)[..1];
        eventually("the subcommands miss node-3", LONG, async || {
            let expected = [
                ("members", "2 of 3 alive"),
                ("status", "2 of 3 alive"),
                ("check", "FAILED  members_answer   node-3 is dead"),
                ("check", "FAILED  members_serve"),
                ("doctor", "MEMBER_DEAD"),
                ("doctor", "--node-id=node-3"),
                ("doctor", "ringmaster remove"),
            ];
            for (subcommand, text) in expected {
                let ended = ringmaster(first, &[subcommand]).await;
                holds(ended.out.contains(text), format!("no {text}: {ended:?}"))?;
            }
            Ok(())
        })
        .await;
    }
}

#[tokio::test]
async fn no_frame_raises_a_false_alarm_or_disagrees_with_check() {
    let mut run = Recording::of(Cluster::start(3).await);
    let all = endpoints(&run.cluster);
    run.settles("healthy", "Any one node may fail").await;
    run.end_scene("start", &ALL);

    run.cluster.nodes[2].kill9();
    run.settles("degraded", "node-3 is dead").await;
    succeeds(&all, &["put", "missed", "1"]).await;
    run.cluster.run(2, &[]).await;
    run.settles("healthy", "Any one node may fail").await;
    run.end_scene("kill and return", &ALL[..2]);

    for node in &mut run.cluster.nodes {
        node.kill9();
    }
    run.console.wait_for("no connection", LONG, |frame| {
        headline(frame).contains("No node answers")
    });
    run.cluster.run(0, &[]).await;
    run.settles("unavailable", "node-2 and node-3 are dead")
        .await;
    run.cluster.run(1, &[]).await;
    run.settles("degraded", "node-3 is dead").await;
    run.subcommands_miss_node_3().await;
    run.cluster.run(2, &[]).await;
    run.settles("healthy", "Any one node may fail").await;
    run.end_scene("power cut", &[]);

    for kind in ["--clean", "--rolling"] {
        succeeds(&all, &["restart", kind, "--yes"]).await;
        run.settles("healthy", "Any one node may fail").await;
        run.end_scene(kind, &ALL);
    }

    let seed = run.cluster.seed(0);
    run.cluster.add(&seed).await;
    run.cluster.agree().await;
    run.settles("healthy", "on 4 nodes").await;
    run.end_scene("join", &ALL[..3]);
    quits(&mut run.console);

    // a dashboard has the endpoints that it was started with
    let mut cluster = run.cluster;
    let founder = cluster.add(&[]).await;
    cluster.nodes[founder].serves().await;
    let mut run = Recording::of(cluster);
    run.settles_as("needs_attention", "SPLIT BRAIN", "form 2 clusters")
        .await;
    run.end_scene("split brain", &ALL);
    quits(&mut run.console);
}
