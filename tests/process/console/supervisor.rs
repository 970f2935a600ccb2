//! `lock` and `watch` supervise their command alike, and as `flock` and `timeout` do.

use std::fs;

use rustix::process::{Signal, kill_process, kill_process_group};
use test_support::{
    cluster::Cluster,
    command::{Ended, bash, wait},
    holder::{Holder, pid, reaches},
    port::free_port,
    wait::{GENEROUS, eventually, holds},
};

const SUBCOMMANDS: [&str; 3] = [
    "ringmaster lock k",
    "ringmaster lock k --ttl 1h",
    "ringmaster watch k",
];
/// Prints each signal. SIGUSR2 ends it; it has no child that a signal could end.
const ECHO: &str = r#"for s in HUP INT QUIT TERM USR1; do trap "echo $s" $s; done; trap exit USR2
    exec 3<> <(:); wait; echo $PPID; while :; do read -t 0.01 -u 3; done"#;

async fn run(cluster: &Cluster, script: &str) -> Ended {
    wait(bash(cluster, script).spawn().expect("a shell")).await
}

#[tokio::test]
async fn a_signal_for_the_group_reaches_the_command_once() {
    let cluster = Cluster::start(1).await;
    for subcommand in SUBCOMMANDS {
        let mut holder = Holder::of(&cluster, subcommand, ECHO);
        let supervisor = pid(&holder.line().await);
        for (signal, name) in [
            (Signal::TERM, "TERM"),
            (Signal::TERM, "TERM"),
            (Signal::HUP, "HUP"),
            (Signal::INT, "INT"),
            (Signal::QUIT, "QUIT"),
        ] {
            // passed on after any copy of the previous signal
            holder.send(&cluster, "USR1").await;
            assert_eq!(holder.line().await, "USR1", "{subcommand}");
            kill_process_group(holder.pid(), signal).expect("sent");
            assert_eq!(holder.line().await, name, "{subcommand}");
        }
        // as `kill $PPID` in the command
        kill_process(supervisor, Signal::USR2).expect("sent");
        assert_eq!(holder.rest().await, "", "{subcommand}");
        wait(holder.child).await;
    }
}

#[tokio::test]
async fn ctrl_c_stops_the_script() {
    let cluster = Cluster::start(1).await;
    let sleeping = SUBCOMMANDS.map(|s| format!("{s} -- sh -c 'echo ready; exec sleep 1000'"));
    let others = [
        "ringmaster watch k --output json".to_owned(),
        format!("ringmaster -e localhost:{} wait 2>&1", free_port()),
    ];
    for line in sleeping.iter().chain(&others) {
        let mut script = Holder::shell(&cluster, &format!("{line}; echo NEXT"));
        script.line().await;
        kill_process_group(script.pid(), Signal::INT).expect("sent");
        assert!(!script.rest().await.contains("NEXT"), "{line}");
        assert_eq!(wait(script.child).await.signal, Some(2), "{line}");
        assert_eq!(cluster.api(0).value("k").await.expect("a quorum"), None);
    }

    // as under `flock`, a signal for the command alone is only an exit code
    let ended = run(&cluster, "exec ringmaster lock k -- sh -c 'kill $$'").await;
    assert_eq!((ended.code, ended.signal), (Some(143), None));
}

#[tokio::test]
async fn the_command_inherits_what_it_would_under_flock() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("temp dir");
    let flock = format!("flock {}/lock", dir.path().display());
    let print = "grep -hE '^(SigBlk|SigIgn|Umask)|core file' /proc/self/status /proc/self/limits";
    for state in [
        "umask 027; exec env",
        "exec env --ignore-signal=HUP,QUIT,USR1,TSTP,TTOU,CHLD",
        "exec env --block-signal=CHLD,URG,CONT,USR1",
        "exec <&- 2>&- env",
    ] {
        let under = |wrapper: &str| Holder::shell(&cluster, &format!("{state} {wrapper} {print}"));
        let expected = under(&flock).rest().await;
        for subcommand in SUBCOMMANDS {
            let mut holder = under(&format!("{subcommand} --"));
            for line in expected.lines() {
                assert_eq!(
                    comparable(&holder.line().await),
                    comparable(line),
                    "{state} {subcommand}"
                );
            }
            if subcommand.contains("watch") {
                holder.send(&cluster, "TERM").await;
            }
            wait(holder.child).await;
        }
    }
}

/// Without the real-time signals that the C library reserves, and ignores in a process that it spawns.
fn comparable(line: &str) -> &str {
    line.strip_prefix("SigIgn:\t")
        .map_or(line, |mask| &mask[9..])
}

#[tokio::test]
async fn a_script_needs_no_interpreter_line_and_dies_with_its_holder() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("temp dir");
    let script = dir.path().join("script");
    let write = format!(
        "echo 'sleep 1000 & echo $!; wait' > {0}; chmod +x {0}",
        script.display()
    );
    run(&cluster, &write).await;
    for subcommand in SUBCOMMANDS {
        let line = format!("exec {subcommand} -- {}", script.display());
        let mut holder = Holder::shell(&cluster, &line);
        let sleeper = pid(&holder.line().await);
        holder.send(&cluster, "KILL").await;
        reaches(sleeper, None).await;
        run(&cluster, "ringmaster del k").await;
    }
}

#[tokio::test]
async fn a_watch_repeats_a_failed_run_and_outlasts_a_missing_script() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("temp dir");
    let in_dir = |script: &str| format!("cd {}; {script}", dir.path().display());
    // its first run fails as if it were missing, and leaves a daemon that lasts as long as the watch
    let job =
        "[ -e ran ] || { touch ran; tail -f /dev/null --pid $WATCH >&- 2>&- & exit 127; }; echo ok";
    run(
        &cluster,
        &in_dir(&format!("echo '{job}' > job; chmod +x job")),
    )
    .await;
    let script = in_dir("WATCH=$$ exec ringmaster watch k -- ./job 2>&1");
    let mut watch = Holder::shell(&cluster, &script);
    let failed = "ringmaster: ./job failed (exit status: 127); retrying in 1 s";
    assert_eq!([watch.line().await, watch.line().await], [failed, "ok"]);
    run(&cluster, &in_dir("mv job away; ringmaster put k 1")).await;
    assert!(watch.line().await.contains("cannot run ./job"));
    assert_eq!(watch.line().await, failed);
    fs::rename(dir.path().join("away"), dir.path().join("job")).expect("renamed");
    while watch.line().await != "ok" {}
}

#[tokio::test]
#[ignore = "needs root"]
async fn process_1_reaps_orphans_and_exits_with_the_code_of_a_signal() {
    let cluster = Cluster::start(1).await;
    let sleeping = SUBCOMMANDS.map(|s| format!("{s} -- sh -c 'echo ready; exec sleep 1000'"));
    // the last one catches no signal
    let others = [
        "ringmaster watch k --output json",
        "ringmaster events --follow",
    ]
    .map(str::to_owned);
    for line in sleeping.iter().chain(&others) {
        let container = format!("exec unshare --pid --mount-proc --kill-child {line}");
        let mut container = Holder::shell(&cluster, &container);
        container.line().await;
        let first = format!("/proc/{0}/task/{0}/children", container.pid());
        let first = pid(&fs::read_to_string(first).expect("it runs"));
        if !line.contains("events") {
            // as from `docker exec`
            let enter = format!("nsenter -t {first} -p");
            let orphan = run(
                &cluster,
                &format!("{enter} sh -c 'sleep 1000 >&- 2>&- & echo $!'"),
            )
            .await;
            let kill = format!("{enter} sh -c 'kill {}'", pid(&orphan.out));
            assert_eq!(run(&cluster, &kill).await.code, Some(0));
            let exists = format!("{enter} sh -c 'kill -0 {}'", pid(&orphan.out));
            eventually("the orphan is reaped", GENEROUS, async || {
                holds(run(&cluster, &exists).await.code == Some(1), "a zombie")
            })
            .await;
        }
        kill_process(first, Signal::TERM).expect("sent");
        let ended = wait(container.child).await;
        assert_eq!(
            (ended.code, ended.signal),
            (Some(143), None),
            "{line}: {ended:?}"
        );
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_lost_lock_ends_the_command_on_a_kernel_that_lists_no_children() {
    let cluster = Cluster::start(1).await;
    let script = "mount -t tmpfs none /proc/$PPID/task; sleep 1000 & echo $!; wait";
    let mut holder = Holder::of(
        &cluster,
        "unshare --mount ringmaster lock k --ttl 5s",
        script,
    );
    let sleeper = pid(&holder.line().await);
    run(&cluster, "ringmaster del k").await;
    reaches(sleeper, None).await;
    assert_eq!(wait(holder.child).await.code, Some(1));
}
