//! Signals that end nothing, and signals that arrive while a node replaces its program.

use std::path::{Path, PathBuf};

use ringmaster_shared::event::EventCode;
use rustix::process::Signal;
use test_support::{
    binaries::{binaries, write_program},
    cluster::Cluster,
    command::{endpoints, ringmaster},
};

/// One node without a terminal, as under a supervisor, and the path of its program.
async fn service() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::empty();
    let program = cluster.install(&binaries().ringd);
    let supervised = ["env", "--default-signal=HUP", "setsid"].map(String::from);
    cluster.add_wrapped(&[], supervised.to_vec(), &[]).await;
    cluster.agree().await;
    (cluster, program)
}

/// Makes `program` run `script` before it becomes `ringd`. Unlike dash, bash passes blocked signals on.
fn run_first(program: &Path, script: &str, ringd: &Path) {
    let text = format!(
        "#!/bin/bash\n{script}\nexec -a \"$0\" '{}' \"$@\"\n",
        ringd.display()
    );
    write_program(text, program);
}

#[tokio::test]
async fn signals_without_a_meaning_end_nothing() {
    let (mut cluster, _) = service().await;
    let api = cluster.api(0);
    for (signal, name) in [
        (Signal::USR1, "SIGUSR1"),
        (Signal::USR2, "SIGUSR2"),
        (Signal::ALARM, "SIGALRM"),
        (Signal::VTALARM, "SIGVTALRM"),
    ] {
        api.signal(signal).await;
        cluster.nodes[0].prints(&format!("{name} is ignored")).await;
    }
    assert!(cluster.nodes[0].stop().await.success());
}

#[tokio::test]
async fn signals_right_after_exec_take_effect_in_the_new_program() {
    let (mut cluster, program) = service().await;
    let (api, ringd) = (cluster.api(0), &binaries().ringd);
    let harmless = "[ \"$1\" = --check ] || { kill -HUP $$; kill -USR1 $$; }";
    run_first(&program, harmless, ringd);
    api.restart().await;

    run_first(&program, "[ \"$1\" = --check ] || kill -TERM $$", ringd);
    api.begin_restart().await;
    cluster.nodes[0].exits_with(0).await;
}

#[tokio::test]
async fn a_signal_during_the_last_check_stops_the_node() {
    let (mut cluster, program) = service().await;
    // the first check is that of the order
    let script = "[ -e \"$0.checked\" ] && kill -TERM $PPID; : > \"$0.checked\"";
    run_first(
        &program,
        &format!("[ \"$1\" = --check ] && {{ {script}; }}"),
        &binaries().ringd,
    );
    cluster.api(0).begin_restart().await;
    cluster.nodes[0].exits_with(0).await;
    assert_eq!(cluster.nodes[0].logged(EventCode::NodeStarted).len(), 1);
}

#[tokio::test]
async fn a_restart_fails_if_the_last_check_keeps_the_old_process() {
    for how in ["node-1", "--clean"] {
        let (cluster, program) = service().await;
        // only at the last check is the gossip port closed
        let script = format!(
            "grep -qs ':{:04X} ' /proc/net/udp /proc/net/udp6 || exit 1",
            cluster.nodes[0].port
        );
        run_first(&program, &script, &binaries().ringd);
        let restart = ringmaster(&endpoints(&cluster), &["restart", how, "--yes"]).await;
        assert!(
            restart.code == Some(1)
                && (restart.out.clone() + &restart.err).contains("kept the old binary"),
            "{restart:?}"
        );
    }
}
