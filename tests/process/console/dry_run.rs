//! `--dry-run` changes nothing, and words that are probably a mistake are refused.

use std::path::Path;

use futures_util::{StreamExt, stream};
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{self, Ended, bash, endpoints, succeeds},
    dashboard::{COLUMNS, ROWS, is_well},
    pty::Terminal,
    wait::GENEROUS,
};

use super::subcommands::{self, DryRun, FILES, Target};

/// All that a command could change. Temporary files and the home directory are in the working directory.
const STATE: &str = r"find . -printf '%p %m\n' -type f -exec sha256sum {} + | sort
    ringmaster export; ringmaster history c:k --diff -o json | jq -c '[.changes[].value]'; ringmaster limit list
    ringmaster ring -o json | jq .epoch
    ringmaster members -o json | jq -c '.cluster_members[] | [.node_id, .lifecycle, .generation]'";

async fn script(cluster: &Cluster, dir: &Path, script: &str) -> Ended {
    let mut shell = bash(cluster, &format!("set -eo pipefail; {script}"));
    shell.current_dir(dir).env("HOME", dir).env("TMPDIR", dir);
    command::wait(shell.spawn().expect("bash starts")).await
}

async fn output(cluster: &Cluster, dir: &Path, text: &str) -> String {
    let ended = script(cluster, dir, text).await;
    assert_eq!(ended.code, Some(0), "{text}: {ended:?}");
    ended.out
}

#[tokio::test]
async fn no_subcommand_changes_a_key_a_node_or_a_file() {
    let cluster = Cluster::start_with(3, &[("RINGD_HISTORY_PREFIXES", "*")]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let (cluster, dir) = (&cluster, dir.path());
    let setup = format!(
        "{FILES}; mkdir -p image/etc; ringmaster init --dir ring --single node-1=127.0.0.1; ringmaster wait --members 3
         ringmaster put c:k 1; ringmaster backup saved; ringmaster put c:k 2"
    );
    output(cluster, dir, &setup).await;
    let before = output(cluster, dir, STATE).await;
    let check = async |(target, dry_run, line): (Target, DryRun, &str)| {
        let (own, command) = line.split_at(line.find(" -- ").unwrap_or(line.len()));
        // tests/process/deploy has machines
        let setup = match target {
            Target::Directory => "unset RINGMASTER_ENDPOINTS; RINGMASTER_SSH=false",
            _ => "",
        };
        let typed = format!("{setup} ringmaster {own} --dry-run{command}");
        let ended = script(cluster, dir, &typed).await;
        let is_refused = ended.code == Some(2) && ended.err.contains("acts at once");
        assert_eq!(is_refused, dry_run == DryRun::Refuses, "{line}: {ended:?}");
        assert!(
            is_refused || !ended.err.contains("Usage:"),
            "{line}: {ended:?}"
        );
        if dry_run == DryRun::Plans && matches!(target, Target::Endpoints | Target::Directory) {
            assert!(
                ended.err.contains("ringmaster: cluster "),
                "{line}: {ended:?}"
            );
        }
    };
    stream::iter(subcommands::all())
        .for_each_concurrent(3, check)
        .await;
    for line in [
        "--dry-run put c:k 3",
        "put --dry-run c:k 3",
        "put --dry-run c:k",
        "put c:k --dry-run 3",
        "put c:k --dry-run --dry-run",
        "--dry-run put c:k --dry-run",
        "del --prefix c: --yes --dry-run=client",
    ] {
        let ended = script(cluster, dir, &format!("ringmaster {line}")).await;
        assert_eq!(ended.code, Some(2), "{line}: {ended:?}");
    }
    let plan = output(cluster, dir, "ringmaster --dry-run del --yes --prefix c:").await;
    assert!(plan.starts_with("would delete 1 key"), "{plan}");
    assert_eq!(output(cluster, dir, STATE).await, before);

    let passed = output(cluster, dir, "ringmaster lock job -- echo --dry-run --yes").await;
    assert_eq!(passed, "--dry-run --yes\n");
}

/// The exit code and the screen of a command that a person types.
fn typed(cluster: &Cluster, dir: &Path, line: &str) -> (Option<i32>, String) {
    let (console, endpoint) = (binaries().ringmaster.display(), cluster.nodes[0].address());
    let script = format!(
        "cd '{}'; RINGMASTER_ENDPOINTS={endpoint} '{console}' {line}; echo \"exit $?.\"",
        dir.display()
    );
    let mut shell = Terminal::spawn("sh".as_ref(), &["-c", &script], 50, 400);
    let code = |screen: &str| {
        screen
            .rsplit_once("exit ")?
            .1
            .split_once('.')?
            .0
            .parse()
            .ok()
    };
    let screen = shell.wait_for("the exit code", GENEROUS, |screen| code(screen).is_some());
    (code(&screen), screen)
}

#[tokio::test]
async fn a_dashboard_with_the_flag_writes_no_backup() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("a directory");
    let flags = ["--dry-run", "--endpoint", &endpoints(&cluster)[0]];
    let mut console = Terminal::spawn(&binaries().ringmaster, &flags, ROWS, COLUMNS);
    console.wait_for("the cluster", GENEROUS, |screen| is_well(screen, 1));
    console.press(&format!(":backup {}\r", dir.path().display()));
    console.wait_for("the refusal", GENEROUS, |screen| {
        screen.contains("opened with --dry-run")
    });
    assert_eq!(dir.path().read_dir().expect("listed").count(), 0);
}

#[tokio::test]
async fn a_probable_mistake_is_refused_with_and_without_a_terminal() {
    let cluster = &Cluster::start(1).await;
    let stored = |value: &str| format!("test \"$(ringmaster get k)\" = {value}");
    let mut cases = vec![
        ("put k --dry-run".to_owned(), stored("--dry-run")),
        ("put k --yes".to_owned(), stored("--yes")),
        ("put k -y".to_owned(), stored("-y")),
        (
            "put k --dry-run=true --ttl 1h".to_owned(),
            stored("--dry-run=true"),
        ),
        ("bundle open".to_owned(), "test -f open".to_owned()),
        ("man sync".to_owned(), "test -d sync".to_owned()),
    ];
    let words = [
        "verify", "check", "list", "ls", "show", "status", "create", "prune", "restore", "open",
        "help",
    ];
    cases.extend(words.map(|word| (format!("backup {word}"), format!("test -d {word}"))));
    for (line, effect) in cases {
        let dir = tempfile::tempdir().expect("a directory");
        let (code, screen) = typed(cluster, dir.path(), &line);
        assert_eq!(code, Some(2), "{line}: {screen}");
        for (text, code) in [(format!("ringmaster {line}"), 2), (effect, 1)] {
            let ended = script(cluster, dir.path(), &text).await;
            assert_eq!(ended.code, Some(code), "{text}: {ended:?}");
        }
    }

    let dir = tempfile::tempdir().expect("a directory");
    for line in [
        "backup ./verify",
        "backup verify",
        "backup backup",
        "man man",
        "put k -- --dry-run",
        "put k -5",
        "put k -Xmx2g",
    ] {
        let (code, screen) = typed(cluster, dir.path(), line);
        assert_eq!(code, Some(0), "{line}: {screen}");
    }
}

#[tokio::test]
async fn only_a_terminal_gets_the_target_and_a_word_that_is_read_as_a_key_gets_a_tip() {
    let cluster = Cluster::start(1).await;
    let (all, dir) = (
        endpoints(&cluster),
        tempfile::tempdir().expect("a directory"),
    );
    let target = format!(
        "ringmaster: cluster at {}, from RINGMASTER_ENDPOINTS",
        all[0]
    );
    for (line, has_target) in [
        ("put k 1", true),
        ("del --prefix k", true),
        ("get k", false),
        ("put k 1 --output json", false),
    ] {
        let (_, screen) = typed(&cluster, dir.path(), line);
        assert_eq!(screen.starts_with(&target), has_target, "{screen}");
    }
    assert_eq!(succeeds(&all, &["put", "nodes/a", "1"]).await.err, "");

    for (line, has_tip) in [
        ("ring cancel", true),
        ("ring status", true),
        ("history purge", true),
        ("list tokens", true),
        ("list locks", true),
        ("list nodes", false),
        ("ring -- cancel", false),
        ("ring k", false),
    ] {
        let ended = succeeds(&all, &line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(ended.err.contains("tip: "), has_tip, "{line}: {ended:?}");
    }
}
