//! Nodes with the arguments of `kubernetes.yaml` and the secret of its page. The test plays kubelet, service and
//! disruption budget. Each pod gets a new address at each start, and DNS learns it late.

use std::{
    env, fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use reqwest::{Certificate, Method};
use rustix::process::Signal;
use serde_json::json;
use test_support::{
    binaries::binaries,
    client::{Api, Reply, builder, http},
    containers::Containers,
    markdown::fenced,
    network::Traffic,
    process::{self, require},
    program::Program,
    prometheus::Prometheus,
    wait::{GENEROUS, eventually, holds, same},
};

const MANIFEST: &str = include_str!("../../../assets/kubernetes.yaml");
const PAGE: &str = include_str!("../../../docs/operations/kubernetes.md");
const SERVICE: &str = "ringd-nodes.default.svc.cluster.local";
const PODS: [usize; 3] = [0, 1, 2];
/// The host of Prometheus.
const MONITOR: usize = 3;

/// Of the tools on the page, only `ringmaster` runs. The secret becomes a directory.
const TOOLS: &str = r#"
ringmaster() { "$RINGMASTER" "$@"; }
skopeo() { :; }
kubectl() {
  mkdir -p secret
  for word; do
    case $word in --from-file=*) find "${word#*=}" -type f -exec cp {} secret \; ;; esac
  done
}
"#;

/// How long DNS is behind. The default is longer than a node waits for its first quorum.
fn dns_delay() -> Duration {
    let seconds = env::var("RINGD_TEST_DNS_SECONDS").map(|s| s.parse().expect("seconds"));
    Duration::from_secs(seconds.unwrap_or(3))
}

fn name(pod: usize) -> String {
    format!("ringd-{pod}.{SERVICE}")
}

fn arguments(pod: usize) -> impl Iterator<Item = String> {
    let items = MANIFEST.lines().filter_map(|l| l.trim().strip_prefix("- "));
    items
        .filter(|item| item.starts_with("--"))
        .map(move |flag| {
            flag.replace("$(POD_NAME)", &format!("ringd-{pod}"))
                .replace("$(POD_NAMESPACE)", "default")
        })
}

struct StatefulSet {
    // first, so that the processes end before their namespaces are deleted
    pods: [Option<Program>; 3],
    containers: Containers,
    written: usize,
}

impl StatefulSet {
    /// A cold start, at first without names in DNS.
    async fn create() -> Self {
        let containers = Containers::create(MONITOR + 1).await;
        let script = format!("{TOOLS}{}", fenced(PAGE, "A secret of your own", "sh")[0]);
        let made = process::command("bash")
            .args(["-euc", &script])
            .env("RINGMASTER", &binaries().ringmaster)
            .current_dir(containers.dir())
            .output();
        let made = made.expect("bash runs");
        assert!(made.status.success(), "{made:?}");
        let mut set = Self {
            pods: [None, None, None],
            containers,
            written: 0,
        };
        for pod in PODS {
            set.start(pod);
        }
        for pod in PODS {
            set.responds(pod).await;
            set.publish(pod);
        }
        set.containers.publish(SERVICE, &PODS);
        set.all_become_ready().await;
        set
    }

    fn start(&mut self, pod: usize) {
        let path = |name: &str| self.containers.path(name).display().to_string();
        let arguments = arguments(pod).map(|flag| {
            flag.replace("/var/lib/ringd", &path(&format!("volume-{pod}")))
                .replace("/etc/ringd", &path("secret"))
        });
        let mut command = self.containers.command(pod, &name(pod), &binaries().ringd);
        let log = self.containers.path(&format!("ringd-{pod}.log"));
        self.pods[pod] = Some(Program::start(command.args(arguments), &log));
    }

    fn publish(&mut self, pod: usize) {
        self.containers.publish(&name(pod), &[pod]);
    }

    fn address(&self, pod: usize) -> String {
        format!("{}:8081", self.containers.network.address(pod))
    }

    async fn probe(&self, pod: usize, path: &str) -> bool {
        let api = Api::at(http(), &self.address(pod));
        let reply = api.send(Method::GET, path, None).await;
        reply.is_ok_and(|reply| reply.status == 200)
    }

    async fn responds(&self, pod: usize) {
        let look = async || holds(self.probe(pod, "/healthz").await, "no answer");
        eventually("the pod responds", GENEROUS, look).await;
    }

    async fn ready(&self) -> Vec<usize> {
        let mut ready = Vec::new();
        for pod in PODS {
            if self.pods[pod].is_some() && self.probe(pod, "/readyz").await {
                ready.push(pod);
            }
        }
        ready
    }

    async fn all_become_ready(&self) {
        let look = async || same("ready", &self.ready().await, &PODS.to_vec());
        eventually("all pods are ready", GENEROUS, look).await;
    }

    /// A request of a client that dials `host`, and is led to this pod.
    async fn send(
        &self,
        host: &str,
        pod: usize,
        method: Method,
        key: &str,
    ) -> reqwest::Result<Reply> {
        let file = |name| fs::read_to_string(self.containers.path(name)).expect("a file");
        let ca = Certificate::from_pem(file("secret/ca.crt").as_bytes()).expect("a CA");
        let address: SocketAddr = self.address(pod).parse().expect("an address");
        let client = builder().tls_certs_only([ca]).resolve(host, address);
        let api = Api::secure_at(client.build()?, &format!("{host}:8081"));
        let token = format!("Bearer {}", file("admin.token").trim());
        let body = (method == Method::PUT).then(|| json!({"value": key}));
        let (path, headers) = (format!("/api/v1/data/{key}"), [("authorization", &*token)]);
        api.send_with(method, &path, &headers, body.as_ref()).await
    }

    /// One of these pods must take a write.
    async fn write(&mut self, ready: &[usize]) {
        let (key, mut replies) = (format!("key-{}", self.written), Vec::new());
        for pod in ready {
            match self.send("ringd", *pod, Method::PUT, &key).await {
                Ok(reply) if reply.status == 200 => return self.written += 1,
                other => replies.push(other.map(|reply| reply.text())),
            }
        }
        panic!("none of the ready pods {ready:?} takes a write: {replies:?}");
    }

    /// Ends a pod, without the pause of its `preStop` hook.
    async fn evict(&mut self, pod: usize) {
        let mut process = self.pods[pod].take().expect("the pod runs");
        process.signal(Signal::TERM);
        eventually("the pod ends", GENEROUS, async || {
            self.write(&self.ready().await).await;
            holds(!process.is_running(), "it runs")
        })
        .await;
    }

    /// Starts a pod at another address, and writes until the budget allows the next eviction.
    async fn recreate(&mut self, pod: usize, number: usize) {
        self.containers.network.renumber(&[(pod, number)]);
        self.start(pod);
        self.responds(pod).await;
        let started = Instant::now();
        eventually("DNS is due to learn the address", GENEROUS, async || {
            let ready = self.ready().await;
            assert!(!ready.contains(&pod), "ready, but no other pod reaches it");
            self.write(&ready).await;
            holds(started.elapsed() >= dns_delay(), "not yet")
        })
        .await;
        self.publish(pod);
        eventually("all pods are ready", GENEROUS, async || {
            let ready = self.ready().await;
            self.write(&ready).await;
            same("ready", &ready, &PODS.to_vec())
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs root and dnsmasq"]
async fn an_update_never_stops_writes_while_dns_is_behind() {
    for setting in ["type: OnDelete", "maxUnavailable: 1"] {
        assert!(MANIFEST.contains(setting), "this test plays {setting}");
    }
    let mut set = StatefulSet::create().await;
    // the name has the old address, at which no host answers
    set.evict(2).await;
    set.recreate(2, 12).await;
    // the name does not exist, and the pod gets the address that the previous one had
    set.evict(1).await;
    set.containers.publish(&name(1), &[]);
    set.recreate(1, 3).await;
    // the name leads to another pod
    set.evict(0).await;
    set.containers.publish(&name(0), &[1]);
    set.recreate(0, 2).await;
    // any pod may go next
    set.evict(2).await;
    set.write(&[0]).await;
    set.write(&[1]).await;
}

#[tokio::test]
#[ignore = "needs root and dnsmasq"]
async fn a_pod_that_only_gossips_keeps_no_other_from_being_ready() {
    let mut set = StatefulSet::create().await;
    set.containers.network.isolate(2, Traffic::Tcp);
    set.pods[0] = None;
    set.start(0);
    let look = async || holds(set.probe(0, "/readyz").await, "not ready");
    // shorter than the node's own limit for this wait
    eventually("the pod is ready", GENEROUS, look).await;
    set.write(&[0]).await;
}

#[tokio::test]
#[ignore = "needs root and dnsmasq"]
async fn pods_return_after_an_outage_with_each_others_addresses() {
    let mut set = StatefulSet::create().await;
    set.write(&PODS).await;
    set.pods = [None, None, None];
    set.containers.network.renumber(&[(0, 2), (1, 3), (2, 1)]);
    // pod 2 stays down
    for pod in [0, 1] {
        set.start(pod);
    }
    for pod in [0, 1] {
        set.responds(pod).await;
    }
    tokio::time::sleep(dns_delay()).await;
    set.publish(0);
    set.publish(1);
    let look = async || same("ready", &set.ready().await, &vec![0, 1]);
    eventually("two pods are ready without the third", GENEROUS, look).await;
    set.write(&[0, 1]).await;
    set.start(2);
    set.publish(2);
    set.all_become_ready().await;
    let read = set.send("ringd", 2, Method::GET, "key-0").await;
    assert_eq!(read.expect("response").status, 200);
}

#[tokio::test]
#[ignore = "needs root, prometheus and dnsmasq"]
async fn the_certificate_serves_clients_further_replicas_and_prometheus() {
    require("prometheus");
    let set = StatefulSet::create().await;
    let allowed = arguments(0).find_map(|a| Some(a.strip_prefix("--allowed-hosts=")?.to_owned()));
    let allowed = allowed.expect("the flag");
    for host in allowed.split(',').chain([name(0).as_str()]) {
        let reply = set.send(host, 0, Method::PUT, "key").await;
        assert_eq!(reply.expect(host).status, 200, "{host}");
    }
    let further = set.send(&name(7), 0, Method::GET, "key").await;
    further.expect("the certificate is valid for the eighth pod");

    let containers = &set.containers;
    let settings = fenced(PAGE, "Zones and monitoring", "yaml")[0]
        .replace("/etc/prometheus/ringd.token", "admin.token")
        .replace("/etc/prometheus/ringd-ca.crt", "secret/ca.crt");
    let command = containers.command(MONITOR, "monitor", "prometheus");
    let address = format!("{}:9090", containers.network.address(MONITOR));
    let prometheus = Prometheus::start(command, containers.dir(), &address, &settings);
    prometheus.shows("sum(ringd_serving)", &[3.0]).await;
}
