//! `ringmaster lock` as the parent of its command: signals, job control and `kill -9`.

use std::{fs, path::Path};

use rustix::process::{Signal, kill_process, kill_process_group};
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{bash, endpoints, ringmaster, wait},
    dashboard::{COLUMNS, ROWS},
    holder::{Holder, pid, reaches, state},
    pty::Terminal,
    wait::GENEROUS,
};

async fn is_locked(cluster: &Cluster) -> bool {
    cluster
        .api(0)
        .value("k")
        .await
        .expect("an answer")
        .is_some()
}

#[tokio::test]
async fn each_signal_reaches_the_command_and_the_lock_outlasts_it() {
    let cluster = Cluster::start(1).await;
    let signals = "HUP INT QUIT TRAP ABRT USR1 USR2 ALRM TERM STKFLT XCPU XFSZ VTALRM PROF IO PWR SYS RTMIN+3 RTMAX";
    let script = format!(
        r#"for s in {signals}; do trap "echo $s" $s; done; echo ready; until read -t 0; do sleep 0.01; done; exit 7"#
    );
    let mut holder = Holder::start(&cluster, "", &script);
    assert_eq!(holder.line().await, "ready");
    for signal in signals.split(' ') {
        holder.send(&cluster, signal).await;
        assert_eq!(holder.line().await, signal);
    }
    assert!(is_locked(&cluster).await);
    drop(holder.child.stdin.take());
    assert_eq!(wait(holder.child).await.code, Some(7));
    assert!(!is_locked(&cluster).await);

    // The hangup stays ignored, the signal ends what the shell runs, and nothing reads the report about that.
    let script = "sleep 1000 & echo $!; wait";
    let mut holder = Holder::start(&cluster, "--ignore-signal=HUP", script);
    drop(holder.child.stderr.take());
    let sleeper = pid(&holder.line().await);
    holder.send(&cluster, "HUP").await;
    holder.send(&cluster, "USR1").await;
    let by_usr1 = 128 + Signal::USR1.as_raw();
    assert_eq!(wait(holder.child).await.code, Some(by_usr1));
    assert_eq!((state(sleeper), is_locked(&cluster).await), (None, false));
}

#[tokio::test]
async fn no_process_of_the_command_survives_kill_9() {
    let cluster = Cluster::start(1).await;
    // a child, and a daemon that has left its parent and its session
    let script = "trap '' TERM HUP; echo $PPID; echo $$; sleep 1000 & echo $!; \
                  (setsid sh -c 'echo $$; exec sleep 1000' &); wait";
    for victim in ["holder", "group", "stopped holder", "supervisor"] {
        let mut holder = Holder::start(&cluster, "", script);
        let mut processes = Vec::new();
        for _ in 0..4 {
            processes.push(pid(&holder.line().await));
        }
        let killed = match victim {
            "group" => kill_process_group(holder.pid(), Signal::KILL),
            "supervisor" => kill_process(processes[0], Signal::KILL),
            "stopped holder" => kill_process_group(holder.pid(), Signal::STOP)
                .and_then(|()| kill_process(holder.pid(), Signal::KILL)),
            _ => kill_process(holder.pid(), Signal::KILL),
        };
        killed.expect("sent");
        for process in processes {
            reaches(process, None).await;
        }
        let ended = wait(holder.child).await;
        let has_released = victim == "supervisor";
        assert_eq!(ended.code, Some(137), "{victim}");
        assert_eq!(ended.signal.is_none(), has_released, "{victim}");
        assert_eq!(is_locked(&cluster).await, !has_released, "{victim}");
        ringmaster(&endpoints(&cluster), &["del", "k"]).await;
    }
}

#[tokio::test]
async fn the_command_has_the_terminal_and_stops_with_its_holder() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("temp dir");
    let job = dir.path().join("job");
    let script = r#"n=0; trap 'n=$((n + 1)); echo "interrupt $n"' INT; echo "pid $$ ready"
        until read -r word; do :; done; echo "read $word after $n""#;
    fs::write(&job, script).expect("written");
    let lock = format!(
        "'{}' -e {} lock k --",
        binaries().ringmaster.display(),
        endpoints(&cluster)[0]
    );
    let arguments = ["--default-signal", "sh", "-i", "-m"];
    let mut shell = Terminal::spawn(Path::new("env"), &arguments, ROWS, COLUMNS);
    shell.press(&format!("{lock} bash {}\r", job.display()));
    let screen = shell.wait_for("the command", GENEROUS, |s| s.contains(" ready"));
    let (before, _) = screen.split_once(" ready").expect("seen");
    let command = pid(before.rsplit(' ').next().expect("a word"));
    // bash would defer a trap whose signal comes just before `read` blocks
    reaches(command, Some('S')).await;
    shell.press("\x03");
    shell.wait_for("Ctrl+C", GENEROUS, |s| s.contains("interrupt 1"));
    shell.press("\x1a");
    reaches(command, Some('T')).await;
    shell.wait_for("the shell", GENEROUS, |s| s.contains("Stopped"));
    assert!(is_locked(&cluster).await);
    shell.press("fg; echo status $?\r");
    reaches(command, Some('S')).await;
    shell.press("word\r");
    let screen = shell.wait_for("the end", GENEROUS, |s| s.contains("status 0"));
    assert!(screen.contains("read word after 1"), "{screen}");
    assert!(!is_locked(&cluster).await);

    // the terminal does not reach a command in another session
    shell.press(&format!(
        "{lock} setsid sh -c 'echo away $((6 * 7)); exec sleep 1000'\r"
    ));
    shell.wait_for("the command", GENEROUS, |s| s.contains("away 42"));
    shell.press("\x03echo status $?\r");
    shell.wait_for("its end", GENEROUS, |s| s.contains("status 130"));
}

#[tokio::test]
async fn a_stopped_command_continues_with_its_holder() {
    let cluster = Cluster::start(1).await;
    let mut holder = Holder::start(&cluster, "", "echo $$; exec sleep 1000");
    let command = pid(&holder.line().await);
    kill_process_group(holder.pid(), Signal::TSTP).expect("sent");
    reaches(command, Some('T')).await;
    reaches(holder.pid(), Some('T')).await;
    holder.send(&cluster, "TERM").await;
    holder.send(&cluster, "CONT").await;
    assert_eq!(wait(holder.child).await.code, Some(143));
    assert!(!is_locked(&cluster).await);
}

#[tokio::test]
async fn a_child_from_before_the_lock_is_neither_awaited_nor_killed() {
    let cluster = Cluster::start(1).await;
    for command in ["true", "kill -9 $PPID"] {
        let script = format!("ringmaster lock k -- sh -c '{command}' > >(cat; echo outlived)");
        let ended = wait(bash(&cluster, &script).spawn().expect("a shell")).await;
        assert_eq!(ended.out, "outlived\n", "{ended:?}");
    }
}
