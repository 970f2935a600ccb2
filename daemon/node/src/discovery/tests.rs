//! Tests against real registries, common to Consul and etcd.

mod consul;
mod dns;
mod etcd;
mod hostile;

use std::process::Command;

use test_base::{
    registry::{self, Registry},
    wait::{GENEROUS, eventually, same},
};
use tokio::task::JoinHandle;

use super::*;

const LOCAL: std::net::IpAddr = std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn discovery(registry: &Registry, name: &str, variables: &[(&str, &str)]) -> Discovery {
    let service = registry.service(name).parse().expect("valid");
    let variable = |wanted: &str| {
        let mut all = variables.iter();
        all.find_map(|(name, text)| (*name == wanted).then(|| (*text).to_owned()))
    };
    Discovery::with_variables(&service, LOCAL, &variable).expect("usable variables")
}

#[test]
fn switches_are_read_as_by_the_registries_own_programs() {
    for (service, name, encrypts) in [
        ("consul://h:8500/ring", "CONSUL_HTTP_SSL", true),
        ("etcd://h:2379/ring", "ETCDCTL_INSECURE_TRANSPORT", false),
    ] {
        let service = service.parse().expect("valid");
        let command = |text: &str| {
            let variable = |wanted: &str| (wanted == name).then(|| text.to_owned());
            let discovery = Discovery::with_variables(&service, LOCAL, &variable)?;
            Ok::<_, Failure>(discovery.forget_founding_command().expect("a command"))
        };
        for (text, value) in [
            ("1", true),
            ("t", true),
            ("TRUE", true),
            ("True", true),
            ("0", false),
            ("F", false),
            ("false", false),
        ] {
            let command = command(text).expect("a value");
            let is_encrypted = command.contains("https://");
            assert_eq!(is_encrypted, value == encrypts, "{name}={text}: {command}");
        }
        let error = command("yes").expect_err("neither").to_string();
        assert!(error.contains(name) && error.contains("yes"), "{error}");
    }
}

fn node(id: &str, address: &str) -> Found {
    Found {
        address: address.into(),
        node_id: Some(NodeId::new(id).expect("valid")),
    }
}

/// A node that keeps itself registered. Aborting the task simulates a kill.
struct Registered {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Registered {
    fn start(discovery: &Discovery, node: &Found) -> Self {
        let stop = CancellationToken::new();
        let me = Registration {
            node_id: node.node_id.clone().expect("named"),
            address: node.address.clone(),
        };
        let task = tokio::spawn(discovery.clone().keep_registered(me, stop.clone()));
        Self { stop, task }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.task.await.expect("it ends without a panic");
    }
}

/// Waits until exactly these nodes are found.
async fn finds(discovery: &Discovery, wanted: &[Found]) {
    let what = format!("{} knows {wanted:?}", discovery.service);
    eventually(&what, GENEROUS, async || {
        let mut found = discovery.find().await?;
        found.sort_by(|a, b| a.address.cmp(&b.address));
        same("the answer", &found.as_slice(), &wanted)
    })
    .await;
}

/// Waits until the registry has a leader.
async fn ready(discovery: &Discovery) {
    eventually("the registry answers", GENEROUS, async || {
        Ok(discovery.founding().await?)
    })
    .await;
}

fn founding(cluster: char, founder: &str) -> Founding {
    let id = format!("{cluster}b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111");
    Founding {
        cluster_id: ClusterId::new(&id).expect("valid"),
        founder: NodeId::new(founder).expect("valid"),
    }
}

fn both() -> impl Iterator<Item = Registry> {
    let start: [fn() -> Registry; 2] = [|| registry::consul(""), || registry::etcd(None)];
    start.into_iter().map(|start| start())
}

#[tokio::test]
#[ignore = "needs consul and etcd"]
async fn a_node_is_found_under_its_name_until_it_stops() {
    for registry in both() {
        let one = node("node-1", "localhost:8081");
        let two = node("node-2", "[::1]:8082");
        let ring = discovery(&registry, "ring", &[]);
        let longer = discovery(&registry, "ring2", &[]);
        let escaped = discovery(&registry, "ring%20%C3%A9%3F%25", &[]);
        ready(&ring).await;
        assert_eq!(ring.find().await.expect("an answer"), []);

        let first = Registered::start(&ring, &one);
        let second = Registered::start(&ring, &two);
        let others = [
            Registered::start(&longer, &one),
            Registered::start(&escaped, &two),
        ];
        finds(&ring, &[two.clone(), one.clone()]).await;
        finds(&longer, std::slice::from_ref(&one)).await;
        finds(&escaped, std::slice::from_ref(&two)).await;

        first.stop().await;
        assert_eq!(ring.find().await.expect("an answer"), [two]);
        second.stop().await;
        assert_eq!(ring.find().await.expect("an answer"), []);
        finds(&longer, &[one]).await;
        for other in others {
            other.stop().await;
        }
    }
}

#[tokio::test]
#[ignore = "needs consul and etcd"]
async fn a_node_registers_again_after_the_registry_lost_its_data() {
    for mut registry in both() {
        registry.kill();
        let ring = discovery(&registry, "ring", &[]);
        let error = ring.find().await.expect_err("nothing listens");
        assert!(error.to_string().contains("connection refused"), "{error}");
        let one = node("node-1", "localhost:8081");
        let registered = Registered::start(&ring, &one);

        registry.start_empty();
        finds(&ring, std::slice::from_ref(&one)).await;
        registry.kill();
        registry.start_empty();
        ready(&ring).await;
        finds(&ring, &[one]).await;
        registered.stop().await;
        assert_eq!(ring.find().await.expect("an answer"), []);
    }
}

#[tokio::test]
#[ignore = "needs consul and etcd"]
async fn of_two_concurrent_foundings_exactly_one_is_recorded() {
    for registry in both() {
        let name = "ring's%20%C3%A9";
        let ring = discovery(&registry, name, &[]);
        ready(&ring).await;
        assert_eq!(ring.founding().await.expect("an answer"), None);

        let (one, two) = (founding('1', "node-1"), founding('2', "node-2"));
        let (first, second) = tokio::join!(ring.record_founding(&one), ring.record_founding(&two));
        let first = first.expect("an answer").expect("a record");
        assert_eq!(second.expect("an answer").as_ref(), Some(&first));
        assert!(first == one || first == two);
        assert_eq!(ring.founding().await.expect("an answer"), Some(first));
        let other = discovery(&registry, "ring", &[]);
        assert_eq!(other.founding().await.expect("an answer"), None);

        let command = ring.forget_founding_command().expect("a command");
        let deleted = Command::new("sh").args(["-c", &command]).output();
        let deleted = deleted.expect("a shell");
        assert!(deleted.status.success(), "{command}: {deleted:?}");
        assert_eq!(ring.founding().await.expect("an answer"), None, "{command}");
        assert_eq!(
            ring.record_founding(&two).await.expect("an answer"),
            Some(two)
        );
    }
}
