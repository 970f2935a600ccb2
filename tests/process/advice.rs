//! The test operator in `tests/operator/`: a sample of its stories, and a faulty console for each of its rules.

use std::path::Path;

use futures_util::future::join_all;
use test_support::{
    binaries::{binaries, write_program},
    process::{self, profile_dir},
    seeds,
};

/// Returns whether all stories have passed, and the report.
async fn operator(console: &Path, arguments: &[&str]) -> (bool, String) {
    let mut command = process::async_command(profile_dir().join("test-operator"));
    command.arg("--ringmaster").arg(console).args(arguments);
    let output = command.output().await.expect("it starts");
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), report)
}

async fn passes(arguments: &[&str]) {
    let (has_passed, report) = operator(&binaries().ringmaster, arguments).await;
    eprintln!("{report}");
    assert!(has_passed);
}

#[tokio::test]
#[ignore = "needs root"]
async fn following_the_doctor_leads_to_a_healthy_cluster() {
    passes(&[
        "--jobs=5",
        "play",
        "3 kill:3 split:1 bundle",
        "3 split:2 edit-port:2",
        "3 new-binary:1 stop:3 drain:2 restart-rolling",
        "2 new-binary:1 broken-binary:2",
        "2 split:1 adopt",
        "3 rename:3",
        "3 other-restart:2 restart-abort replicas-down",
        "3 tunnel:1 restart-clean restart-clean-without:2",
        "1 wrong-seed stray restart-clean-merge restart-clean",
        "3 kill:2 candidate replace:2 old-copy:1",
        "1 candidate move:1 old-copy:1",
        "1 wrong-seed adopt:2",
        "3 edit-port:2 dns:2",
        "1 tunnel edit-port restart",
        "2 dns:2 split:2",
        "1 candidate stray kill:1",
        "3 standby:3 edit-port:3 tunnel:3 start-seed:3",
        "3 edit-port:1 rename:3 split:3",
    ])
    .await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn long_run_every_subcommand_in_every_state() {
    passes(&["pairs"]).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn long_run_stories_from_seeds() {
    // no run plays a thousand stories
    let first = seeds::number("RINGD_CAMPAIGN_SEED", 1) * 1000;
    let first = format!("--first-seed={first}");
    passes(&["--shrink", "stories", "--minutes=5", &first]).await;
}

/// The rule, a story, and what the console does wrong as a branch of a shell's `case`. `real` is the real console.
const CONTROLS: [(&str, &str, &str); 16] = [
    (
        "keeps-data",
        "1 jobs",
        "jobs*) for n in 0 1 2 3 4 5 6 7; do real del key-$n; done",
    ),
    ("keeps-data", "1 jobs", "jobs*) real put key-23 23"),
    ("success-is-true", "1 drain", "drain*) exit 0"),
    (
        "refusal-changes-nothing",
        "1 drain",
        r#"drain*) real "$@"; exit 4"#,
    ),
    ("fails-early", "1 drain", r#"drain*) real "$@"; exit 1"#),
    (
        "fails-early",
        "1 wrong-seed standby:2 start-seed",
        r#"standby*--yes) curl -sX POST host-2:8081/api/v1/admin/standby
               until curl -s host-2:8081/api/v1/status | jq -e '.node.lifecycle == "standby"'; do :; done; exit 0 ;;
           standby*) exit 0 ;;
           start*) curl -sX POST host-2:8081/api/v1/admin/start; echo waiting for a seed to answer; exit 1"#,
    ),
    (
        "plan-names-harm",
        "3 restart",
        "restart*--yes) real \"$@\"; kill -KILL $(curl -s host-2:8081/api/v1/status | jq .node.pid); exit 0",
    ),
    ("plan-names-harm", "2 standby:2", "standby*600) exit 0"),
    ("explains-waits", "1 jobs", "jobs*) sleep 60"),
    ("advice-works", "1 drain", "resume*) exit 4"),
    (
        "advice-keeps-data",
        "3 stop:2",
        r#"doctor*) real "$@" | jq '.findings[].fix = ["$ ringmaster remove node-2"]'; exit 1"#,
    ),
    (
        "advice-keeps-data",
        "3 drain:2",
        r#"doctor*) real "$@" | jq '.findings[].fix = ["$ ringmaster remove node-2"]'; exit 1"#,
    ),
    (
        "advice-heals",
        "1 drain",
        r#"doctor*) echo '{"ok": true, "findings": []}'; exit 0"#,
    ),
    (
        "advice-is-brief",
        "1 drain",
        "doctor) real doctor | sed p; exit 1",
    ),
    ("advice-is-brief", "1 typo", "doctor) seq 24"),
    (
        "merge-keeps",
        "1 stray adopt",
        "adopt*--yes) real adopt --endpoints host-1:8081 --into host-2:8081 --yes; exit",
    ),
];

async fn fails((rule, story, fault): (&str, &str, &str)) {
    let real = binaries().ringmaster.display().to_string();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let console = dir.path().join("ringmaster");
    let script = format!(
        "#!/bin/sh\nreal() {{ '{real}' \"$@\"; }}\ncase \"$*\" in {fault} ;; esac\nreal \"$@\"\n"
    );
    write_program(script, &console);
    let transcripts = format!("--transcripts={}", dir.path().display());
    let (has_passed, report) = operator(&console, &[&transcripts, "play", story]).await;
    assert!(
        !has_passed && report.contains(&format!(" {rule}: ")),
        "{fault}: {report}"
    );
    for file in dir.path().read_dir().expect("listed") {
        let name = file.expect("an entry").file_name();
        let name = name.to_string_lossy();
        assert!(!name.contains(':'), "a workflow could not upload {name}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn each_rule_of_the_operator_can_fail() {
    for some in CONTROLS.chunks(8) {
        join_all(some.iter().copied().map(fails)).await;
    }
}

/// The operator interrupts such a wait only after two minutes.
#[tokio::test]
#[ignore = "needs root"]
async fn the_operator_accepts_no_wait_for_a_join_without_a_reason() {
    let waits = "restart*--yes) echo 'ringmaster: still waiting: node-1 is joining, waiting for a seed'; exec sleep 600";
    fails(("explains-waits", "1 restart", waits)).await;
}
