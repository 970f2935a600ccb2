//! Crosses every form of restart with a node that could not start again. No node may stop.

use std::fs;

use reqwest::Method;
use rustix::process::Signal;
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{LONG, endpoints, ringmaster, succeeds},
    dashboard::{CLEAR, open, types_what_is_asked},
    port::free_port,
    wait::GENEROUS,
};

use super::from_files::{edit, install, other_directory, start};

/// What a form needs.
#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    Healthy,
    NewBinary,
    /// node-2 is down.
    MemberDown,
    /// node-4 and node-5 each have a cluster of their own.
    Split,
    /// Another console has the lease for this kind of restart.
    Interrupted(&'static str),
}

/// The flags of `restart`, or a command of the dashboard.
const FORMS: [(State, &[&str]); 6] = [
    (
        State::Healthy,
        &[
            "node-3",
            "--rolling",
            "--rolling --pause 0s",
            "--clean",
            "--clean --processes",
            "--clean --merge",
            "--clean --merge --processes",
            ":restart node-3",
            ":restart rolling",
            ":restart clean",
        ],
    ),
    (
        State::NewBinary,
        &[
            "--rolling --outdated",
            "--rolling --outdated --pause 0s",
            "--clean",
            ":restart outdated",
            ":upgrade",
        ],
    ),
    (
        State::MemberDown,
        &[
            "--clean --without node-2",
            "--clean --without node-2 --processes",
            "--clean --without node-2 --merge",
            "--clean --without node-2 --merge --processes",
            ":restart clean",
        ],
    ),
    (
        State::Split,
        &[
            "--clean --merge",
            "--clean --merge --processes",
            ":restart clean",
        ],
    ),
    (
        State::Interrupted("rolling_restart"),
        &["--finish", "--finish --pause 0s", ":restart finish"],
    ),
    (
        State::Interrupted("clean_restart"),
        &["--finish", ":restart finish"],
    ),
];
/// These stop no node, or do not affect which.
const OTHER_FLAGS: [&str; 5] = ["--abort", "--dismiss", "--yes", "--output", "--help"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    /// Nothing in the node's status hints at it.
    FailingCheck,
    MisspeltSetting,
    /// A restart of that node alone accepts it.
    WrongAddress,
    /// A rolling restart accepts it too.
    EmptyDirectory,
}

impl Fault {
    /// Those that `form` must refuse. The dashboard uses the same runner, so it gets only one.
    fn all_for(state: State, form: &str) -> &'static [Self] {
        let all = &[
            Self::FailingCheck,
            Self::MisspeltSetting,
            Self::WrongAddress,
            Self::EmptyDirectory,
        ];
        match form {
            _ if form.starts_with(':') => &all[..1],
            "node-3" => &all[..2],
            _ if form.contains("--clean") || state == State::Interrupted("clean_restart") => all,
            _ => &all[..3],
        }
    }

    /// A word of the refusal.
    fn word(self) -> &'static str {
        match self {
            Self::FailingCheck => "able",
            Self::MisspeltSetting => "prot",
            Self::WrongAddress => "advertise",
            Self::EmptyDirectory => "data_dir",
        }
    }
}

/// Gives this node that fault, and all others none.
fn configure(cluster: &Cluster, faulty: Option<(&str, Fault)>) {
    edit(cluster, |node| {
        let fault = faulty.and_then(|(id, fault)| (id == node.id).then_some(fault));
        let (hook, setting) = match fault {
            None => ("", String::new()),
            Some(Fault::FailingCheck) => ("exit 1", String::new()),
            Some(Fault::MisspeltSetting) => ("", "prot = 1".to_owned()),
            Some(Fault::WrongAddress) => ("", format!("advertise = 'localhost:{}'", free_port())),
            Some(Fault::EmptyDirectory) => ("", other_directory(node)),
        };
        if node.data_dir().exists() {
            fs::write(node.data_dir().with_extension("toml.hook"), hook).expect("written");
        }
        match node.id.as_str() {
            "node-4" | "node-5" => format!("{setting}\nseed_node = '{}'", node.address()),
            _ => setting,
        }
    });
}

async fn cluster_in(state: State) -> Cluster {
    let mut cluster = start(3).await;
    match state {
        State::Healthy | State::Interrupted(_) => {}
        State::NewBinary => install(&cluster, &binaries().ringd),
        State::MemberDown => {
            cluster.nodes[1].kill9();
            for i in [0, 2] {
                cluster.sees_dead(i, "node-2").await;
            }
        }
        State::Split => {
            cluster.prepare(2);
            configure(&cluster, None);
            for i in [3, 4] {
                cluster.run(i, &[]).await;
                cluster.nodes[i].serves().await;
            }
        }
    }
    cluster
}

async fn lease_to_another_console(cluster: &Cluster, kind: &str) {
    let nodes = ["node-1", "node-2", "node-3"];
    let procedure = json!({"id": "other", "kind": kind, "operator": "test", "step": 0, "title": "preflight", "nodes": nodes});
    let order = json!({"action": "begin", "lease_seconds": 60, "procedure": procedure});
    for api in cluster.apis() {
        let reply = api.send(Method::POST, "/api/v1/admin/procedure", Some(&order));
        assert_eq!(reply.await.expect("a response").status, 200);
    }
}

async fn generations(cluster: &mut Cluster) -> Vec<u64> {
    let mut all = Vec::new();
    for i in cluster.running() {
        all.push(cluster.nodes[i].serves().await.generation);
    }
    all
}

/// Confirms the command, and returns the screen with the refusal.
fn in_dashboard(cluster: &Cluster, state: State, command: &str) -> String {
    let mut console = open(&endpoints(cluster));
    let sign = match state {
        State::Healthy | State::NewBinary => "3 of 3 serve",
        State::MemberDown => "node-2 is dead",
        State::Split => "3 clusters",
        State::Interrupted(_) => "by test",
    };
    console.wait_for(sign, GENEROUS, |s| s.contains(sign));
    let asks = |s: &str| s.contains(" and press Enter.");
    // a command that is refused, because a node has not answered yet, stays in the prompt
    let keys = format!(":{CLEAR}{}\r", &command[1..]);
    let seen = console.press_until(&keys, "the plan", GENEROUS, |s| {
        asks(s) || s.contains("Ready to start")
    });
    if !asks(&seen) {
        console.press("\r");
    }
    types_what_is_asked(&mut console);
    let screen = console.wait_for("the refusal", LONG, |s| s.contains("keeps running"));
    // `Q` would ask first if the restart is still ending its leases
    console.signal(Signal::TERM);
    console.wait_exit(GENEROUS);
    screen
}

/// Returns what went wrong, unless the form is refused before any node stops.
async fn violation(
    cluster: &mut Cluster,
    state: State,
    form: &str,
    (id, fault): (&str, Fault),
) -> Option<String> {
    configure(cluster, Some((id, fault)));
    if let State::Interrupted(kind) = state {
        lease_to_another_console(cluster, kind).await;
    }
    let before = generations(cluster).await;
    let (is_refused, output) = if form.starts_with(':') {
        (true, in_dashboard(cluster, state, form))
    } else {
        let line = format!("restart {form} --yes");
        let words: Vec<&str> = line.split_whitespace().collect();
        let ended = ringmaster(&endpoints(cluster), &words).await;
        // a failed command for one node, and a takeover that has ended the other restart, exit with 1
        let may_fail = form == id || matches!(state, State::Interrupted(_));
        let is_refused = ended.code == Some(4) || (may_fail && ended.code == Some(1));
        (is_refused, ended.out + &ended.err)
    };
    let has_stopped = generations(cluster).await != before;
    let is_explained =
        output.contains(&format!("{id} keeps running")) && output.contains(fault.word());
    (has_stopped || !is_refused || !is_explained).then(|| {
        format!("`{form}` in {state:?}, {fault:?} at {id}; a node stopped: {has_stopped}\n{output}")
    })
}

#[tokio::test]
async fn every_form_of_restart_tests_all_nodes_before_it_stops_one() {
    let mut violations = Vec::new();
    for (state, forms) in FORMS {
        let mut cluster = cluster_in(state).await;
        // the last to restart, and either node that merges
        let faulty: &[&str] = match state {
            State::Split => &["node-3", "node-4", "node-5"],
            _ => &["node-3"],
        };
        for form in forms {
            for fault in Fault::all_for(state, form) {
                for id in faulty {
                    if let Some(found) = violation(&mut cluster, state, form, (id, *fault)).await {
                        violations.push(found);
                        cluster = cluster_in(state).await;
                    }
                }
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[tokio::test]
async fn each_flag_of_restart_is_among_the_forms() {
    let help = succeeds(&[], &["restart", "--help"]).await.out;
    let (own, _) = help.split_once("Shared options").expect("a heading");
    let forms = FORMS.iter().flat_map(|(_, forms)| *forms);
    let known: Vec<&str> = forms
        .flat_map(|form| form.split(' '))
        .chain(OTHER_FLAGS)
        .collect();
    for flag in own
        .split([' ', '\n', ':'])
        .filter(|word| word.starts_with("--"))
    {
        assert!(known.contains(&flag), "add {flag} to FORMS");
    }
}

#[tokio::test]
async fn the_test_before_a_merge_accepts_valid_new_settings() {
    let mut cluster = cluster_in(State::Split).await;
    edit(&cluster, |_| "limits.requests = 256".to_owned());
    succeeds(
        &endpoints(&cluster),
        &["restart", "--clean", "--merge", "--yes"],
    )
    .await;
    cluster.agree().await;
}
