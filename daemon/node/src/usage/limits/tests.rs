use super::*;

const FLOOD: Client = Client {
    token: "",
    address: std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
    agent: "flood",
};
const LOCK: Kind = Kind {
    may_keep_lock: true,
    only_prefixes: false,
};

fn at(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(1_000_000 + ms).expect("a time")
}

fn set(node: &Limits, rate: u32, seconds: u64, ms: i64) {
    let selector = Selector {
        agent: Some("flood".to_owned()),
        ..Selector::default()
    };
    let order = LimitOrder {
        selector,
        rate,
        seconds,
    };
    node.change(order, None, at(ms)).expect("changed");
}

fn exchange(nodes: &[Limits], ms: i64) {
    for node in nodes {
        node.measure(at(ms));
    }
    for (own, node) in nodes.iter().enumerate() {
        let mut others: Vec<_> = nodes.iter().map(Limits::entries).collect();
        others.remove(own);
        node.merge(&others.concat(), at(ms));
        node.divide(&others);
    }
}

/// Of one second, in which the node gets so many requests.
fn admitted(node: &Limits, kind: Kind, second: i64, demand: i64) -> i64 {
    let times = (0..demand).map(|n| at(second * 1000 + n * 1000 / demand));
    times
        .map(|now| i64::from(node.admit(FLOOD, &["k"], kind, now).is_ok()))
        .sum()
}

#[test]
fn the_rate_holds_however_the_client_is_spread() {
    for (demands, kind, expected) in [
        ([5000, 0, 0], Kind::default(), 500),
        ([3000, 2000, 100], Kind::default(), 500),
        ([400, 50, 0], Kind::default(), 450),
        ([3000, 3000, 3000], LOCK, 590),
    ] {
        let nodes: [Limits; 3] = Default::default();
        set(&nodes[0], 500, 60, 0);
        let mut total = 0;
        for second in 0..13 {
            exchange(&nodes, second * 1000);
            let each = nodes
                .iter()
                .zip(demands)
                .map(|(node, demand)| admitted(node, kind, second, demand));
            total += each.sum::<i64>() * i64::from(second >= 3);
        }
        assert!((total / 10 - expected).abs() <= 10, "{demands:?}: {total}");
    }
}

#[test]
fn a_block_spares_locks_and_other_clients_and_ends() {
    let node = Limits::default();
    set(&node, 0, 10, 0);
    assert_eq!(admitted(&node, Kind::default(), 1, 1000), 0);
    assert_eq!(admitted(&node, LOCK, 2, 20), 20);
    let other = Client {
        agent: "shop",
        ..FLOOD
    };
    assert!(node.admit(other, &["k"], Kind::default(), at(3000)).is_ok());
    assert_eq!(admitted(&node, Kind::default(), 10, 1000), 1000);
    node.merge(&[], at(10_000));
    assert!(!node.has_any());
}

#[test]
fn a_node_that_missed_a_removal_does_not_bring_the_limit_back() {
    let nodes: [Limits; 2] = Default::default();
    set(&nodes[0], 0, 600, 5000);
    exchange(&nodes, 5000);
    // by a clock that is behind
    set(&nodes[1], 0, 0, 1000);
    nodes[1].merge(&[], at(300_000));
    exchange(&nodes, 300_000);
    assert!(
        nodes
            .iter()
            .all(|node| node.in_force(at(300_000)).is_empty())
    );
}
