//! Nodes with the settings of `compose.yaml`, and a console on the host: it reaches them only at forwarded ports.

use std::{fs, path::PathBuf};

use ringmaster_shared::member::Lifecycle;
use test_support::{
    binaries::{binaries, write_program},
    client::{Api, http},
    command::{Ended, LONG, flags, spawn_with, wait},
    containers::Containers,
    dashboard::{COLUMNS, ROWS, confirm, is_well, open_preview, quits},
    program::Program,
    proxy::CuttableProxy,
    pty::Terminal,
    wait::{GENEROUS, eventually, holds},
};

const FILE: &str = include_str!("../../assets/compose.yaml");

/// The items of each line `key: [a, b]` or `key: {a, b}`, without quotes.
fn lists(key: &str) -> Vec<Vec<String>> {
    let lines = FILE.lines().filter_map(|l| l.trim().strip_prefix(key));
    let items = |line: &str| {
        let items = line
            .trim_matches([':', ' ', '[', ']', '{', '}'])
            .split(", ");
        items.map(|item| item.replace('"', "")).collect()
    };
    lines.map(items).collect()
}

struct Compose {
    // first, so that the processes end before their namespaces are deleted
    _nodes: Vec<Program>,
    ports: Vec<CuttableProxy>,
    /// Runs the console where the names of the containers do not resolve.
    console: PathBuf,
    _containers: Containers,
}

impl Compose {
    async fn up() -> Self {
        let mut containers = Containers::create(3).await;
        let (mut nodes, mut ports) = (Vec::new(), Vec::new());
        for (host, environment) in lists("environment").iter().enumerate() {
            let name = format!("node-{}", host + 1);
            containers.publish(&name, &[host]);
            let volume = containers.path(&name).display().to_string();
            let arguments = lists("command").remove(0).into_iter();
            let mut command = containers.command(host, &name, &binaries().ringd);
            command
                .args(arguments.map(|flag| flag.replace("/var/lib/ringd", &volume)))
                .envs(environment.iter().filter_map(|item| item.split_once(": ")));
            nodes.push(Program::start(
                &mut command,
                &containers.path(&format!("{name}.log")),
            ));
            let address = format!("{}:8081", containers.network.address(host));
            ports.push(CuttableProxy::to_address(address.parse().expect("an address")).await);
        }
        let (console, lookup) = (containers.path("console"), containers.path("nsswitch.conf"));
        fs::write(&lookup, "hosts: files\n").expect("written");
        let script = format!(
            "#!/bin/sh\nexec unshare --mount sh -c 'mount --bind {} /etc/nsswitch.conf && exec \"$@\"' sh {} \"$@\"\n",
            lookup.display(),
            binaries().ringmaster.display()
        );
        write_program(script, &console);
        let compose = Self {
            _nodes: nodes,
            ports,
            console,
            _containers: containers,
        };
        compose.succeeds("wait --members 3 --timeout 90").await;
        compose
    }

    fn endpoints(&self) -> Vec<String> {
        let ports = self.ports.iter();
        ports.map(|p| format!("localhost:{}", p.port)).collect()
    }

    fn api(&self, node: usize) -> Api {
        Api::new(http(), self.ports[node].port)
    }

    async fn run(&self, endpoints: &[String], line: &str) -> Ended {
        let args: Vec<&str> = line.split(' ').collect();
        wait(spawn_with(&self.console, endpoints, &args, &[])).await
    }

    async fn succeeds(&self, line: &str) -> Ended {
        let ended = self.run(&self.endpoints(), line).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended
    }
}

#[tokio::test]
#[ignore = "needs root and dnsmasq"]
async fn orders_reach_nodes_at_forwarded_ports() {
    let compose = Compose::up().await;
    eventually("the check passes", GENEROUS, async || {
        let check = compose.run(&compose.endpoints(), "check").await;
        holds(check.code == Some(0), format!("{check:?}"))
    })
    .await;
    for restart in ["restart --rolling --yes", "restart --clean --yes"] {
        let before = compose.api(2).status().await.expect("response").node;
        compose.succeeds(restart).await;
        compose.api(2).restarted(&before).await;
    }
    let plan = compose.succeeds("restart --clean").await;
    assert!(plan.out.contains("with seed node-1:8081"), "{plan:?}");
    for (order, lifecycle) in [
        ("drain node-2", Lifecycle::Draining),
        ("resume node-2", Lifecycle::Serving),
        ("standby node-2 --yes", Lifecycle::Standby),
        ("start node-2", Lifecycle::Serving),
    ] {
        compose.succeeds(order).await;
        compose.api(1).becomes(lifecycle).await;
    }
    compose.succeeds("repair").await;
    let events = compose.succeeds("events").await;
    assert!(events.out.contains("node-3"), "{events:?}");

    // an order through a load balancer would go to any node
    let balancer = CuttableProxy::to(compose.ports[0].port).await;
    balancer.lead_to(&compose.ports.iter().map(|p| p.port).collect::<Vec<_>>());
    let balancer = [format!("localhost:{}", balancer.port)];
    let refused = compose.run(&balancer, "resume node-1 node-2 node-3").await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    let repair = compose.run(&balancer, "repair --output json").await;
    assert!(!repair.out.contains(&balancer[0]), "{repair:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and dnsmasq"]
async fn the_dashboard_restarts_nodes_at_forwarded_ports() {
    let compose = Compose::up().await;
    let before = compose.api(2).status().await.expect("response").node;
    let endpoints = compose.endpoints();
    let mut console = Terminal::spawn(&compose.console, &flags(&endpoints), ROWS, COLUMNS);
    open_preview(&mut console, "rolling", &[]);
    confirm(&mut console, "rolling");
    console.wait_for("the end", LONG, |s| s.contains("3 nodes done"));
    compose.api(2).restarted(&before).await;
    console.press("1");
    console.wait_for("a healthy cluster", GENEROUS, |s| is_well(s, 3));
    quits(&mut console);
}
