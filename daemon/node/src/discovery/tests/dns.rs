//! DNS: SRV records take precedence over addresses; an empty result is no error.

use hickory_resolver::{
    TokioResolver,
    config::{ConnectionConfig, NameServerConfig, ResolverConfig},
    net::runtime::TokioRuntimeProvider,
    proto::rr::Name,
};

use super::*;

/// Uses only this server, with the search domain `test`.
fn discovery(server: &Registry, name: &str, bind: &str) -> Discovery {
    let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(|mut connection| {
        connection.port = server.port;
        connection
    });
    let address = [127, 0, 0, 1].into();
    let server = NameServerConfig::new(address, true, connections.into());
    let search = vec![Name::from_ascii("test.").expect("a name")];
    let config = ResolverConfig::from_parts(None, search, vec![server]);
    let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    let service: Service = format!("dns://{name}").parse().expect("valid");
    let Service::Dns { name, port } = &service else {
        panic!("{service}");
    };
    let dns =
        Dns::with(builder, name, *port, bind.parse().expect("an address")).expect("a resolver");
    Discovery {
        registry: Arc::new(crate::discovery::Registry::Dns(dns)),
        service,
    }
}

async fn addresses(server: &registry::Registry, name: &str) -> Vec<String> {
    addresses_for(server, name, "0.0.0.0").await
}

async fn addresses_for(server: &registry::Registry, name: &str, bind: &str) -> Vec<String> {
    let discovery = discovery(server, name, bind);
    let mut found = eventually("the DNS server answers", GENEROUS, async || {
        Ok(discovery.find().await?)
    })
    .await;
    assert!(found.iter().all(|node| node.node_id.is_none()));
    found.sort_by(|a, b| a.address.cmp(&b.address));
    found.into_iter().map(|node| node.address).collect()
}

#[tokio::test]
#[ignore = "needs dnsmasq"]
async fn srv_records_take_precedence_over_addresses() {
    let many: Vec<String> = (1..=90)
        .map(|i| format!("--host-record=many.test,10.0.1.{i}"))
        .collect();
    let mut records = vec![
        "--srv-host=_ringd._tcp.ring.test,a.ring.test,8081",
        "--srv-host=_ringd._tcp.ring.test,b.ring.test,8082,7",
        "--host-record=ring.test,10.0.0.9",
        "--host-record=plain.test,10.0.0.1,fd00::1",
    ];
    records.extend(many.iter().map(String::as_str));
    let server = registry::dns(&records);
    let named = ["a.ring.test:8081", "b.ring.test:8082"];
    assert_eq!(addresses(&server, "ring.test").await, named);
    assert_eq!(addresses(&server, "_ringd._tcp.ring.test").await, named);
    assert_eq!(addresses(&server, "ring").await, named, "a search domain");
    // only addresses at which other nodes are reached in the way that this one is
    for (bind, reached) in [
        ("127.0.0.1", "10.0.0.1:9000"),
        ("0.0.0.0", "10.0.0.1:9000"),
        ("::", "[fd00::1]:9000"),
        ("fd00::1", "[fd00::1]:9000"),
    ] {
        let found = addresses_for(&server, "plain.test:9000", bind).await;
        assert_eq!(found, [reached], "{bind}");
    }
    assert_eq!(addresses(&server, "plain").await[0], "10.0.0.1:8081");
    assert_eq!(addresses(&server, "many.test").await.len(), FOUND_MAX);
    assert_eq!(addresses(&server, "missing.test").await, [""; 0]);
    assert_eq!(addresses(&server, "_missing._tcp.test").await, [""; 0]);

    let ring = discovery(&server, "ring.test", "0.0.0.0");
    let ours = founding('1', "node-1");
    assert_eq!(ring.record_founding(&ours).await.expect("no call"), None);
    assert_eq!(ring.forget_founding_command(), None);
    drop(server);
    let error = ring.find().await.expect_err("nothing listens").to_string();
    assert!(
        error.starts_with("dns://ring.test:8081 is not reachable"),
        "{error}"
    );
}
