//! etcd only: leases, users, several endpoints, TLS variables.

use super::*;

fn etcdctl(registry: &Registry, arguments: &[&str]) {
    let done = Command::new("etcdctl")
        .arg(format!("--endpoints=http://{}", registry.address()))
        .args(arguments)
        .output()
        .expect("etcdctl runs");
    assert!(done.status.success(), "{arguments:?}: {done:?}");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_killed_node_expires_and_a_deleted_key_is_written_again() {
    let registry = registry::etcd(None);
    let ring = discovery(&registry, "ring", &[]);
    let killed = node("node-1", "localhost:8081");
    let healthy = node("node-2", "localhost:8082");
    let first = Registered::start(&ring, &killed);
    let second = Registered::start(&ring, &healthy);
    finds(&ring, &[killed, healthy.clone()]).await;
    first.task.abort();
    finds(&ring, std::slice::from_ref(&healthy)).await;
    etcdctl(&registry, &["del", "--prefix", "ringd/"]);
    finds(&ring, &[healthy]).await;
    second.stop().await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_user_is_ignored_while_authentication_is_off() {
    let registry = registry::etcd(None);
    let ring = discovery(&registry, "ring", &[("ETCDCTL_USER", "node:secret")]);
    ready(&ring).await;
    let ours = founding('1', "node-1");
    let recorded = ring.record_founding(&ours).await.expect("accepted");
    assert_eq!(recorded, Some(ours));
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_user_logs_in_again_when_the_token_has_expired() {
    let registry = registry::etcd(None);
    ready(&discovery(&registry, "ring", &[])).await;
    for command in [
        "user add root:root",
        "user grant-role root root",
        "user add node:se:cret",
        "role add ringd",
        "role grant-permission ringd readwrite --prefix=true ringd/ring/",
        "user grant-role node ringd",
        "auth enable",
    ] {
        etcdctl(&registry, &command.split(' ').collect::<Vec<_>>());
    }

    let ring = discovery(&registry, "ring", &[("ETCDCTL_USER", "node:se:cret")]);
    let ours = founding('1', "node-1");
    let recorded = ring.record_founding(&ours).await.expect("allowed");
    assert_eq!(recorded.as_ref(), Some(&ours));
    let one = node("node-1", "localhost:8081");
    let registered = Registered::start(&ring, &one);
    finds(&ring, &[one]).await;
    // etcd rejects tokens from before the last change of its users
    etcdctl(&registry, &["--user=root:root", "user", "add", "other:x"]);
    assert_eq!(ring.founding().await.expect("allowed"), Some(ours));
    registered.stop().await;
    assert_eq!(ring.find().await.expect("allowed"), []);

    let separate = [("ETCDCTL_USER", "node"), ("ETCDCTL_PASSWORD", "se:cret")];
    let ring = discovery(&registry, "ring", &separate);
    assert!(ring.founding().await.expect("allowed").is_some());
    let ring = discovery(&registry, "ring", &[("ETCDCTL_USER", "node:wrong")]);
    let text = ring.find().await.expect_err("refused").to_string();
    assert!(text.contains("authentication failed"), "{text}");
    assert!(!text.contains("wrong"), "{text}");
    let ring = discovery(&registry, "ring", &[]);
    assert!(ring.find().await.is_err(), "without a user");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn an_endpoint_that_is_down_is_skipped() {
    let registry = registry::etcd(None);
    ready(&discovery(&registry, "ring", &[])).await;
    let down = test_base::port::free_port();
    let service = format!("etcd://127.0.0.1:{down},{}/ring", registry.address());
    let service = service.parse().expect("valid");
    let ring = Discovery::with_variables(&service, LOCAL, &|_| None).expect("no variables");
    assert_eq!(ring.find().await.expect("the second answers"), []);
}

#[tokio::test]
#[ignore = "needs consul and etcd"]
async fn a_ca_in_the_environment_switches_to_https() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = registry::certificates(dir.path());
    let registry = registry::etcd(Some(&files));
    let ca = files.ca.display().to_string();
    let ring = discovery(&registry, "ring", &[("ETCDCTL_CACERT", &ca)]);
    ready(&ring).await;
    let plain = discovery(&registry, "ring", &[]);
    assert!(plain.find().await.is_err(), "HTTP to an HTTPS port");
}
