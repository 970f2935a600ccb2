//! Nodes with the settings of `compose.yaml`, and a console on the host: it reaches them only at forwarded ports.

use std::{fs, path::PathBuf};

use reqwest::Method;
use ringmaster_shared::{event::EventCode, member::Lifecycle};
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

const FILE: &str = include_str!("../../../assets/compose.yaml");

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
    nodes: Vec<Program>,
    ports: Vec<CuttableProxy>,
    /// Runs the console where the names of the containers do not resolve.
    console: PathBuf,
    containers: Containers,
}

impl Compose {
    async fn up() -> Self {
        let compose = Self::start().await;
        compose.succeeds("wait --members 3 --timeout 90").await;
        compose
    }

    fn start_node(containers: &mut Containers, host: usize) -> Program {
        let environment = lists("environment").remove(host);
        let name = format!("node-{}", host + 1);
        containers.publish(&name, &[host]);
        let volume = containers.path(&name).display().to_string();
        let arguments = lists("command").remove(0).into_iter();
        let mut command = containers.command(host, &name, &binaries().ringd);
        command
            .args(arguments.map(|flag| flag.replace("/var/lib/ringd", &volume)))
            .envs(environment.iter().filter_map(|item| item.split_once(": ")));
        Program::start(&mut command, &containers.path(&format!("{name}.log")))
    }

    async fn start() -> Self {
        let mut containers = Containers::create(3).await;
        let (mut nodes, mut ports) = (Vec::new(), Vec::new());
        for host in 0..3 {
            nodes.push(Self::start_node(&mut containers, host));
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
        Self {
            nodes,
            ports,
            console,
            containers,
        }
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
async fn no_node_is_ready_before_the_cluster_has_formed() {
    let compose = Compose::start().await;
    eventually("all nodes are ready", GENEROUS, async || {
        let mut ready = 0;
        for api in [0, 1, 2].map(|node| compose.api(node)) {
            let reply = api.send(Method::GET, "/readyz", None).await;
            if reply.is_ok_and(|reply| reply.status == 200) {
                let ring = api.ring().await.expect("response");
                assert_eq!((ring.nodes.len(), ring.transition.is_some()), (3, false));
                ready += 1;
            }
        }
        holds(ready == 3, format!("{ready} are"))
    })
    .await;
    let health_check = || {
        let mut ringd = compose.containers.command(0, "node-1", &binaries().ringd);
        ringd.arg("--ready").output().expect("it runs")
    };
    assert_eq!(health_check().status.code(), Some(0));
    compose.succeeds("drain node-1").await;
    let drained = health_check();
    assert_eq!(drained.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&drained.stderr).contains("draining"),
        "{drained:?}"
    );
}

#[tokio::test]
#[ignore = "needs root and dnsmasq"]
async fn a_node_that_returns_at_a_new_address_raises_no_alarm() {
    let mut compose = Compose::up().await;
    compose.nodes.pop();
    compose.containers.network.renumber(&[(2, 12)]);
    let node = Compose::start_node(&mut compose.containers, 2);
    compose.nodes.push(node);
    let address = format!("{}:8081", compose.containers.network.address(2));
    compose.ports[2] = CuttableProxy::to_address(address.parse().expect("an address")).await;
    compose.succeeds("wait --members 3 --timeout 90").await;
    let api = compose.api(0);
    let probes = async || {
        api.metric_sum("ringd_gossip_probe_round_trip_seconds_count")
            .await
            .expect("response")
    };
    // more than a node needs to report blocked UDP
    let enough = probes().await + 8.0;
    let look = async || holds(probes().await >= enough, "too few");
    eventually("the members are probed", GENEROUS, look).await;
    for node in 0..3 {
        let alarms = compose.api(node).events(&[EventCode::UdpBlocked]).await;
        assert_eq!(alarms.expect("response"), []);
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

#[tokio::test]
#[ignore = "needs root and dnsmasq"]
async fn a_console_at_one_forwarded_port_does_not_blame_the_cluster() {
    let mut compose = Compose::up().await;
    let tunnel = &compose.endpoints()[..1];
    eventually("the check passes", GENEROUS, async || {
        let check = compose.run(tunnel, "check").await;
        let is_honest = check.out.contains("has not examined node-2 and node-3");
        holds(check.code == Some(0) && is_honest, format!("{check:?}"))
    })
    .await;
    let doctor = compose.run(tunnel, "doctor --output json").await;
    assert!(doctor.out.contains("CONSOLE_TUNNELLED"), "{doctor:?}");
    compose.nodes.pop();
    eventually("a dead node is still found", GENEROUS, async || {
        let doctor = compose.run(tunnel, "doctor --output json").await;
        holds(
            doctor.code == Some(1) && doctor.out.contains("MEMBER_DEAD"),
            format!("{doctor:?}"),
        )
    })
    .await;
}
