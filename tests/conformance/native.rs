//! Runs the tests of what only one language has, such as forks, `with` blocks and a blocked event loop.

use test_support::{access::AccessFiles, cluster::Cluster, command::LONG, process};
use tokio::{process::Command, time::timeout};

use crate::driver::{file, python, released_clients};

/// The output of a command that must succeed.
pub async fn output(command: &mut Command) -> String {
    let ended = timeout(LONG, command.kill_on_drop(true).output()).await;
    let ended = ended.expect("it exits in time").expect("it starts");
    let [out, err] = [&ended.stdout, &ended.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(ended.status.success(), "{command:?}:\n{out}{err}");
    out.into_owned()
}

fn node() -> Command {
    process::async_command("node")
}

async fn run_with_a_node(mut interpreter: Command, script: &str) -> String {
    let cluster = Cluster::start(1).await;
    interpreter.env("RINGMASTER_ENDPOINTS", cluster.nodes[0].address());
    output(interpreter.arg(file(script))).await
}

#[tokio::test]
#[ignore = "needs .ci/clients --install"]
async fn the_python_client_follows_its_language() {
    run_with_a_node(python(), "native/test_python.py").await;
}

#[tokio::test]
#[ignore = "needs .ci/clients --install"]
async fn the_node_client_follows_its_language() {
    run_with_a_node(node(), "native/node.test.mjs").await;
}

#[tokio::test]
#[ignore = "needs .ci/clients --install"]
async fn python_may_close_its_client_at_any_line() {
    print!(
        "{}",
        run_with_a_node(python(), "native/close_at_each_line.py").await
    );
}

#[tokio::test]
#[ignore = "needs .ci/clients --install"]
async fn python_works_with_tls_in_workers_of_gevent_and_eventlet() {
    let files = AccessFiles::create(1);
    let cluster = Cluster::start_secure(1, &files).await;
    for library in ["gevent", "eventlet"] {
        let mut python = python();
        let address = format!("127.0.0.1:{}", cluster.nodes[0].port);
        python.env("RINGMASTER_ENDPOINTS", address);
        python.env("RINGMASTER_CA_FILE", files.path("certs/ca.crt"));
        python.env("RINGMASTER_TOKEN_FILE", files.path("admin.token"));
        output(python.arg(file("native/green_threads.py")).arg(library)).await;
    }
}

#[tokio::test]
#[ignore = "measures time"]
async fn long_run_a_read_costs_little_more_than_the_http_library() {
    let released = released_clients();
    for (mut interpreter, script) in [
        (python(), "native/read_cost.py"),
        (node(), "native/read-cost.mjs"),
    ] {
        interpreter.env("RELEASED_CLIENTS", released.path());
        print!("{}", run_with_a_node(interpreter, script).await);
    }
}
