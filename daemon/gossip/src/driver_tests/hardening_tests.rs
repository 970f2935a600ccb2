//! Engines with keys, with different protocol versions, and under floods.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::encryption::Verify;

const ON: Verify = Verify {
    incoming: true,
    outgoing: true,
};

fn with(
    wire: &FakeTcp,
    name: &str,
    contacts: &[String],
    change: impl FnOnce(&mut GossipParts, &mut VersionRange),
) -> Engine {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    engine_with(wire, socket, ("localhost", name, 1), contacts, change)
}

fn keyed(wire: &FakeTcp, name: &str, keys: &[u8], contacts: &[String]) -> Engine {
    with(wire, name, contacts, |parts, _| {
        parts.encryption = Some(Encryption::for_tests(keys, ON, 1));
    })
}

fn port(engine: &Engine) -> SocketAddr {
    let port = engine
        .address
        .rsplit(':')
        .next()
        .and_then(|p| p.parse().ok());
    ([127, 0, 0, 1], port.expect("a port")).into()
}

#[tokio::test]
async fn nodes_with_one_key_in_common_find_each_other() {
    let wire = FakeTcp::default();
    let a = keyed(&wire, "a", &[2, 1], &[]);
    let seeds = [a.address.clone()];
    // b has only the old key, c has both: a encrypts for each with its key
    let b = keyed(&wire, "b", &[1], &seeds);
    let c = keyed(&wire, "c", &[2, 1], &seeds);
    for e in [&a, &b, &c] {
        e.until("all three", |m| all_alive(m, 3)).await;
    }
    a.handle.set_lifecycle(Lifecycle::Draining);
    for e in [&b, &c] {
        e.until("the lifecycle of a", |m| {
            m.iter().any(|m| m.state.lifecycle == Lifecycle::Draining)
        })
        .await;
    }
    let rejected = b.handle.status().rejected;
    assert_eq!(rejected["unsealed"], 0, "{rejected:?}");
}

/// With the primary, b would refuse the request, and both sides would report a key mismatch
/// although they have a key in common.
#[tokio::test]
async fn requests_to_a_member_with_only_the_old_key_use_that_key() {
    let wire = FakeTcp::default();
    let a = keyed(&wire, "a", &[2, 1], &[]);
    let b = keyed(&wire, "b", &[1], std::slice::from_ref(&a.address));
    a.until("both", |m| all_alive(m, 2)).await;
    let asked = tokio::time::timeout(GENEROUS, async {
        loop {
            match a.handle.contact(&b.address).await {
                // another exchange with b may be running
                Err(error) if matches!(error.downcast_ref(), Some(PeerError::Full { .. })) => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                asked => return asked,
            }
        }
    });
    let asked = asked.await.expect("the other exchange ends soon");
    assert_eq!(asked.expect("b reads it"), id("b"));
}

#[tokio::test]
async fn a_key_mismatch_is_reported_on_both_sides() {
    let wire = FakeTcp::default();
    let a = keyed(&wire, "a", &[1], &[]);
    let b = keyed(&wire, "b", &[2], std::slice::from_ref(&a.address));
    let here = a.until_event(EventCode::KeyMismatch).await;
    assert!(here.contains("does not hold"), "{here}");
    let there = b.until_event(EventCode::KeyMismatch).await;
    assert!(
        there.contains("refuses") && there.contains("a at"),
        "{there}"
    );
    let plain = engine(&wire, "c", std::slice::from_ref(&a.address));
    let there = plain.until_event(EventCode::KeyMismatch).await;
    assert!(there.contains("gossip.verify_incoming"), "{there}");
    assert_eq!(a.handle.members().len(), 1);
    let rejected = a.handle.status().rejected;
    assert!(
        rejected["unopened"] > 0 && rejected["unsealed"] > 0,
        "{rejected:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_common_version_is_reported_on_both_sides() {
    let wire = FakeTcp::default();
    let speaking = |lowest, highest, name: &str, contacts: &[String]| {
        with(&wire, name, contacts, |_, supported| {
            *supported = VersionRange { lowest, highest };
        })
    };
    let a = speaking(2, 3, "a", &[]);
    let b = speaking(4, 5, "b", &[]);
    let wrong = Packet {
        cluster: cluster(),
        to: id("a"),
        from: codec::Brief::of(&member("b")),
        intro: None,
        ask: false,
        body: Body::Ping { seq: 1 },
        claims: vec![],
    };
    let content = codec::content(&wrong).expect("encodes");
    let bytes = crate::envelope::plain(
        2,
        VersionRange {
            lowest: 2,
            highest: 3,
        },
        &content,
    );
    // as if a had sent it: b answers with a hello, which a can read
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.send_to(&bytes, port(&b)).expect("sent");
    let mut buffer = [0; 200];
    socket.set_read_timeout(Some(GENEROUS)).expect("set");
    let n = socket.recv(&mut buffer).expect("a hello");
    socket.send_to(&buffer[..n], port(&a)).expect("sent");
    let message = a.until_event(EventCode::ProtocolMismatch).await;
    assert!(
        message.contains("b at")
            && message.contains("speaks gossip protocol 4 to 5, this node 2 to 3"),
        "{message}"
    );
    // a answered with its own hello, which is forwarded to b
    let n = socket.recv(&mut buffer).expect("a hello");
    socket.send_to(&buffer[..n], port(&b)).expect("sent");
    let message = b.until_event(EventCode::ProtocolMismatch).await;
    assert!(
        message.contains("a at") && message.contains("2 to 3, this node 4 to 5"),
        "{message}"
    );
    for node in [&a, &b] {
        // the status is published a moment after the event
        let counted = async {
            while node.handle.status().rejected["version"] == 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let waited = tokio::time::timeout(GENEROUS, counted).await;
        assert!(waited.is_ok(), "it is counted");
    }
}

/// Bytes in the receive queue of a local socket. `None` if it is not listed: reading the list while
/// sockets are opened and closed can skip one.
fn waiting(socket: SocketAddr) -> Option<usize> {
    let table = std::fs::read_to_string("/proc/net/udp").expect("this system lists its sockets");
    let here = format!(":{:04X}", socket.port());
    let mut rows = table.lines().map(|row| row.split_whitespace());
    let mut row = rows.find(|row| row.clone().nth(1).is_some_and(|at| at.ends_with(&here)))?;
    let queues = row.nth(4).and_then(|queues| queues.split_once(':'));
    let received = queues.map(|(_, received)| usize::from_str_radix(received, 16));
    Some(received.expect("two lengths").expect("in hex"))
}

/// Noise in the receive queue at most. It never runs empty but has room for the packets of others;
/// an unlimited sender would fill the queue, and those would be lost.
const NOISE_WAITING: usize = 64 * 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_does_not_hold_up_the_probes() {
    let wire = FakeTcp::default();
    let with_defaults = |name: &str, contacts: &[String]| {
        with(&wire, name, contacts, |parts, _| {
            parts.encryption = Some(Encryption::for_tests(&[1], ON, 1));
            parts.config = GossipConfig::default();
        })
    };
    let a = with_defaults("a", &[]);
    let b = with_defaults("b", std::slice::from_ref(&a.address));
    a.until("b", |m| all_alive(m, 2)).await;
    b.until("a", |m| all_alive(m, 2)).await;
    let over = Arc::new(AtomicBool::new(false));
    let (stop, to) = (Arc::clone(&over), port(&a));
    let flood = tokio::task::spawn_blocking(move || {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let noise = [b"RG\x02\x02\x02\x01".as_slice(), &[7; 900]].concat();
        while !stop.load(Ordering::Relaxed) {
            while waiting(to).is_some_and(|bytes| bytes < NOISE_WAITING) {
                for _ in 0..16 {
                    let _ = socket.send_to(&noise, to);
                }
            }
            std::thread::yield_now();
        }
    });
    let refused = || a.handle.status().rejected["unopened"];
    let probes = |e: &Engine| e.handle.status().probes;
    let (before, seen) = (refused(), (probes(&a).direct, probes(&b).direct));
    a.until("answered probes, both ways, despite the noise", |_| {
        let answered = (probes(&a).direct, probes(&b).direct);
        answered.0 >= seen.0 + 3 && answered.1 >= seen.1 + 3 && refused() > before + 2000
    })
    .await;
    over.store(true, Ordering::Relaxed);
    flood.await.expect("joined");
    a.until("b, still", |m| all_alive(m, 2)).await;
    for e in [&a, &b] {
        let events = e.events.newest(1000);
        assert!(events.len() < 1000, "no event was dropped");
        let codes = [EventCode::MemberSuspected, EventCode::MemberDead];
        let found = events.iter().find(|e| codes.contains(&e.code));
        assert_eq!(found, None, "no member was suspected");
    }
}

/// Pings `to` as one of its members, and waits for each answer.
fn ping_until(over: &CancellationToken, to: SocketAddr, pings: u32) {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let wait = Duration::from_millis(200);
    socket.set_read_timeout(Some(wait)).expect("set");
    let mut buffer = [0; 2000];
    for seq in 0..pings {
        let ping = Packet {
            cluster: cluster(),
            to: id("a"),
            from: codec::Brief::of(&member("b")),
            intro: None,
            ask: false,
            body: Body::Ping { seq },
            claims: vec![],
        };
        let bytes = codec::encode(&ping).expect("encodes");
        let mut answered = false;
        while !answered && !over.is_cancelled() {
            socket.send_to(&bytes, to).expect("sent");
            let got = socket.recv(&mut buffer).unwrap_or(0);
            let packet = codec::decode(&buffer[..got]);
            answered = packet.is_ok_and(|p| p.body == Body::Ack { seq });
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_requests_over_tcp_does_not_hold_up_the_packets() {
    let wire = FakeTcp::default();
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let known = (0..2000).map(|n| MemberState {
        address: "127.0.0.1:9".into(),
        ..member(&format!("n{n}"))
    });
    let known = known.chain([member("b")]).collect();
    let a = engine_knowing(
        &wire,
        socket,
        ("localhost", "a", 1),
        &[],
        known,
        |parts, _| {
            parts.config = GossipConfig::default();
        },
    );
    let over = CancellationToken::new();
    let flood: Vec<_> = (0..32)
        .map(|_| {
            let (handle, over) = (a.handle.clone(), over.clone());
            tokio::spawn(async move {
                while !over.is_cancelled() {
                    handle.exchange(&id("z"), b"junk".to_vec()).await;
                    tokio::task::yield_now().await;
                }
            })
        })
        .collect();
    a.until("the junk comes in", |_| {
        a.handle.status().rejected_messages > 100
    })
    .await;
    let (to, ended) = (port(&a), over.clone());
    let pings = tokio::task::spawn_blocking(move || ping_until(&ended, to, 100));
    let answered = tokio::time::timeout(GENEROUS, pings).await;
    over.cancel();
    for task in flood {
        task.await.expect("joined");
    }
    answered.expect("packets are handled").expect("joined");
}

#[tokio::test]
async fn agreeing_nodes_exchange_little_and_count_it() {
    let wire = FakeTcp::default();
    let a = keyed(&wire, "a", &[1], &[]);
    let b = keyed(&wire, "b", &[1], std::slice::from_ref(&a.address));
    b.until("a", |m| all_alive(m, 2)).await;
    a.until("b", |m| all_alive(m, 2)).await;
    tokio::time::timeout(GENEROUS, async {
        while b.handle.traffic().exchanges_equal == 0 {
            b.handle.contact(&a.address).await.expect("answers");
        }
    })
    .await
    .expect("they agree soon");
    let before = b.handle.traffic();
    let equal_before = before.exchanges_equal;
    b.handle.contact(&a.address).await.expect("answers");
    let after = b.handle.traffic();
    assert!(after.exchanges_equal > equal_before);
    assert!(after.exchange_bytes_sent > before.exchange_bytes_sent);
    assert!(after.exchanges_differing > 0, "the first one");
    a.until("packets are counted", |_| {
        let traffic = a.handle.traffic();
        traffic.udp_sent_packets > 0 && traffic.udp_received_bytes > 0
    })
    .await;
}
