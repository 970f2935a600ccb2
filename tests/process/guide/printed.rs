//! Runs the commands of `docs/operations-guide.md` as printed, with the same ports and paths.
//!
//! Each test follows the page on a new [`Machine`].

use serde_json::{Deserializer, Value};
use test_support::{
    markdown::{block, blocks, commands},
    process::require,
    shell::Machine,
    wait::{GENEROUS, eventually, holds, same},
};

/// Parses a sequence of JSON documents.
fn documents(text: &str) -> Vec<Value> {
    let values = Deserializer::from_str(text).into_iter();
    let values: Result<_, _> = values.collect();
    values.unwrap_or_else(|e| panic!("{e}: {text}"))
}

/// Starts three nodes with the commands of the quick reference.
async fn three_nodes() -> Machine {
    let mut machine = Machine::start();
    machine
        .open_each(&commands(block("Fresh Cluster Startup")))
        .await;
    machine.wait_for_members(3).await;
    machine
}

/// The guide says: "All should return: 3".
async fn all_return_three(machine: &Machine) {
    let shown = machine.run(block("Step 4: Verify Clean Cluster")).await;
    assert_eq!(shown.out, "3\n3\n3\n", "{shown:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn bootstrap_verification_and_clean_restart() {
    let mut machine = Machine::start();
    for heading in [
        "Step 1: Start Bootstrap Node",
        "Step 2: Add Second Node",
        "Step 3: Add Third Node",
    ] {
        machine.open_each(&commands(block(heading))).await;
    }
    machine.wait_for_members(3).await;
    let shown = machine.run(block("Step 4: Verify Cluster Formation")).await;
    for members in documents(&shown.out) {
        assert_eq!(members["alive_members"], 3, "{shown:?}");
        assert_eq!(members["total_members"], 3, "{shown:?}");
    }
    let shown = machine.run(block("Cluster Verification")).await;
    let [alive, replication, written] = &documents(&shown.out)[..] else {
        panic!("three answers: {shown:?}");
    };
    assert_eq!(alive, 3);
    assert_eq!(replication["quorum_available"], true);
    assert_eq!(written["replication_result"]["quorum_achieved"], true);

    machine.interrupt_all().await;
    let restart = commands(block("Step 3: Bootstrap Sequence Restart"));
    machine.open_each(&restart).await;
    machine.wait_for_members(3).await;
    all_return_three(&machine).await;
    for port in [8081, 8082, 8083] {
        let read = format!("curl -s http://localhost:{port}/api/v1/data/test:cluster | jq .value");
        let shown = machine.run(&read).await;
        assert_eq!(shown.out, "\"cluster operational\"\n", "{shown:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn every_node_returns_through_every_seed() {
    let mut machine = three_nodes().await;
    let recovery = ["Restarting Node-1:", "Node Recovery (any node as seed)"];
    let recovery: Vec<String> = recovery.map(|h| commands(block(h))).concat();
    assert_eq!(recovery.len(), 5);
    for command in recovery {
        let id = command.split(['=', ' ']).nth(2).expect("a node id");
        machine.kill(id);
        machine.open(&command);
        machine.wait_for_members(3).await;
        all_return_three(&machine).await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_fourth_node_joins_through_every_seed() {
    let mut starts = commands(block("Dynamic Seed Selection:"));
    assert_eq!(starts.len(), 3);
    let other_seed = blocks("Problem 2: Node Won't Join Cluster")[2];
    starts.push(other_seed.to_owned());
    for command in starts {
        let mut machine = three_nodes().await;
        machine.open(&command);
        machine.wait_for_members(4).await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_startup_script_uses_the_first_reachable_seed() {
    let script = block("Seed Node Selection Strategy");
    for (down, seed) in [(None, 8081), (Some("node-1"), 8082)] {
        let mut machine = three_nodes().await;
        if let Some(id) = down {
            machine.kill(id);
        }
        machine.open(script);
        machine
            .wait_for_members(4 - usize::from(down.is_some()))
            .await;
        let output = machine.last_output();
        let want = format!("Using seed: localhost:{seed}\n");
        assert!(output.starts_with(&want), "{output}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn some_seeds_may_be_down() {
    let first = &commands(block("Fresh Cluster Startup"))[..1];
    let mut machine = Machine::start();
    machine.open_each(first).await;
    // node-3, its second seed, does not run
    machine.open(block("Multiple Seed Nodes (Production Pattern)"));
    machine.wait_for_members(2).await;
    drop(machine);

    let mut machine = Machine::start();
    machine.open_each(first).await;
    for line in commands(block("Pattern 2: Round-Robin Seeds")) {
        let (node, seed) = line.split_once(':').expect("NODE_N: FLAG");
        let number = node.strip_prefix("NODE_").expect("a number");
        machine.open(&node_command(number, seed.trim()));
    }
    machine.wait_for_members(4).await;
}

/// A start command as on the page, with another last flag.
fn node_command(number: &str, flag: &str) -> String {
    let name = format!("node-{number}");
    format!("ringd --node-id={name} --port=808{number} --data-dir=./data/{name} {flag}")
}

#[tokio::test]
#[ignore = "needs root"]
async fn health_checks_report_nodes_and_quorum() {
    let mut machine = three_nodes().await;
    let shown = machine.run(block("Essential Health Checks")).await.out;
    let want = "Node 8081:\n3\nNode 8082:\n3\nNode 8083:\n3\n\
        Node 8081 quorum:\ntrue\nNode 8082 quorum:\ntrue\nNode 8083 quorum:\ntrue\n";
    assert!(shown.starts_with(want), "{shown}");
    assert_eq!(shown.matches("KEY_NOT_FOUND").count(), 3, "{shown}");
    let diagnosis = blocks("Problem 2: Node Won't Join Cluster")[1];
    let shown = machine.run(diagnosis).await;
    let [status, gossip] = &documents(&shown.out)[..] else {
        panic!("two answers: {shown:?}");
    };
    assert_eq!(status["node"]["id"], "node-1");
    assert_eq!(gossip["gossip_status"]["alive_nodes"], 3);
    let feeds = blocks("Problem 4: Console Disconnection")[1];
    let shown = machine.run(feeds).await.out;
    assert_eq!(shown.matches("UPGRADE_REQUIRED").count(), 3, "{shown}");

    let health = block("Automated Health Script");
    let quorum = "[ok] Quorum Available - Cluster Operational";
    let lost = "[down] Quorum Lost - Cluster Degraded";
    for (down, alive, verdict) in [
        (None, 3, quorum),
        (Some("node-1"), 2, quorum),
        (Some("node-2"), 1, lost),
    ] {
        if let Some(id) = down {
            machine.kill(id);
        }
        let shown = machine.run(health).await.out;
        assert_eq!(shown.matches("- HEALTHY").count(), alive, "{shown}");
        let end = format!("Cluster Status: {alive}/3 nodes alive\n{verdict}\n");
        assert!(shown.ends_with(&end), "{shown}");
    }
    let shown = machine.run(block("Essential Health Checks")).await.out;
    assert_eq!(shown.matches("Node unreachable").count(), 2, "{shown}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_restart_in_order_resolves_a_split_brain() {
    let mut machine = Machine::start();
    let start = commands(block("Fresh Cluster Startup"));
    let without_seed = |command: &String| {
        let seed = command.find(" --seed-node=").unwrap_or(command.len());
        command[..seed].to_owned()
    };
    let alone: Vec<String> = start.iter().map(without_seed).collect();
    machine.open_each(&alone).await;
    let symptom = block("Step 4: Verify Clean Cluster");
    eventually("three clusters of one", GENEROUS, async || {
        same(
            "alive",
            &machine.run(symptom).await.out.as_str(),
            &"1\n1\n1\n",
        )
    })
    .await;

    machine.interrupt_all().await;
    machine.open_each(&start).await;
    machine.wait_for_members(3).await;
    all_return_three(&machine).await;
}

/// Consul and etcd run at the addresses of the page. The DNS name resolves to this machine.
#[tokio::test]
#[ignore = "needs root, consul, etcd and dnsmasq"]
async fn nodes_find_each_other_through_a_discovery_service() {
    for flag in commands(block("Pattern 3: Service Discovery")) {
        let (_, service) = flag.split_once('=').expect("--discovery-service=URL");
        let (kind, _) = service.split_once("://").expect("a URL");
        let (server, is_up) = match kind {
            "consul" => (
                "consul agent -dev -log-level=error",
                "curl -s -f localhost:8500/v1/status/leader | grep :",
            ),
            "etcd" => ("etcd --data-dir=./etcd", "curl -s -f localhost:2379/health"),
            "dns" => (
                "dnsmasq --keep-in-foreground --no-resolv --no-hosts --user=root \
                 --address=/dynamodb-cluster.local/127.0.0.1",
                "ss -Hlnu sport = :53 | grep :53",
            ),
            other => panic!("the page names another service: {other}"),
        };
        let (program, _) = server.split_once(' ').expect("a program with arguments");
        require(program);
        let mut machine = Machine::start();
        machine.open(server);
        eventually(server, GENEROUS, async || {
            let shown = machine.run(is_up).await;
            holds(shown.success, shown.err)
        })
        .await;
        for number in ["1", "2", "3"] {
            let command = node_command(number, &flag);
            machine.open(&match kind {
                "dns" => format!("{USE_LOCAL_DNS}; exec {command}"),
                _ => command,
            });
        }
        machine.wait_for_members(3).await;
    }
}

/// Affects only one terminal, because `ip netns exec` creates a mount namespace for each command.
const USE_LOCAL_DNS: &str =
    "echo nameserver 127.0.0.1 > resolv.conf; mount --bind resolv.conf /etc/resolv.conf";
