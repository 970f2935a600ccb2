//! `redis_overlap`: which commands of one connection wait for each other.

use serde_json::Value;
use test_support::{
    cluster::Cluster,
    redis::{Redis, Resp},
    wait::{GENEROUS, eventually, same},
};

async fn cluster_with(nodes: usize, settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "20s");
    for (variable, value) in settings {
        cluster.set_env(variable, value);
    }
    cluster.form(nodes).await;
    cluster
}

const OVERLAP: (&str, &str) = ("RINGD_REDIS_OVERLAP", "true");

async fn send(redis: &mut Redis, commands: &[String]) {
    let bytes = commands.join("\r\n") + "\r\n";
    redis.write(bytes.as_bytes()).await.expect("sent");
}

/// So many keys whose only replica is this node.
async fn keys_of<const N: usize>(cluster: &Cluster, node: &str) -> [String; N] {
    let mut keys = Vec::new();
    for key in (0..1000).map(|n| format!("k{n}")) {
        let path = format!("/api/v1/ring/locate?key={key}");
        let place: Value = cluster.api(0).get(&path).await.expect("located");
        if keys.len() == N {
            break;
        } else if place.to_string().contains(node) {
            keys.push(key);
        }
    }
    keys.try_into().expect("enough keys")
}

#[tokio::test]
async fn other_keys_pass_a_waiting_write_but_a_delete_and_all_after_it_do_not() {
    let mut cluster = cluster_with(2, &[OVERLAP, ("RINGD_REPLICATION_FACTOR", "1")]).await;
    let [far] = keys_of(&cluster, "node-2").await;
    let [near, lock, last] = keys_of(&cluster, "node-1").await;
    let (mut redis, mut other) = (cluster.redis(0).await, cluster.redis(0).await);
    assert_eq!(redis.call(&format!("SET {lock} me")).await, Resp::ok());

    cluster.nodes[1].pause();
    let commands = [
        format!("SET {far} 1"),
        format!("SET {near} 2"),
        format!("DEL {lock}"),
        format!("SET {last} 3"),
    ];
    // the others arrive while the first is running
    send(&mut redis, &commands[..1]).await;
    other.call("PING").await;
    send(&mut redis, &commands[1..]).await;
    eventually(
        "the second write has passed the first",
        GENEROUS,
        async || {
            same(
                "its value",
                &other.call(&format!("GET {near}")).await,
                &Resp::bulk("2"),
            )
        },
    )
    .await;
    assert_eq!(other.call(&format!("GET {lock}")).await, Resp::bulk("me"));
    assert_eq!(other.call(&format!("GET {last}")).await, Resp::Nil);

    cluster.nodes[1].resume();
    for expected in [Resp::ok(), Resp::ok(), Resp::Integer(1), Resp::ok()] {
        assert_eq!(redis.read().await.expect("a reply"), expected);
    }
}

/// Four slots are fewer than one pipeline could use.
#[tokio::test]
async fn each_key_keeps_its_order_and_no_command_is_refused() {
    for slots in ["512", "4"] {
        let cluster = cluster_with(3, &[OVERLAP, ("RINGD_LIMITS_REQUESTS", slots)]).await;
        let (mut redis, mut counts) = (cluster.redis(0).await, [0_i64; 11]);
        let (mut commands, mut replies) = (Vec::new(), Vec::new());
        for n in 0..400 {
            let key = n * n / 7 % counts.len();
            let count = &mut counts[key];
            let (command, reply) = match n % 5 {
                0 => {
                    *count = i64::try_from(n).expect("small") + 1;
                    (format!("SET k{key} {count} EX 600"), Resp::ok())
                }
                1 if *count == 0 => (format!("GET k{key}"), Resp::Nil),
                1 => (format!("GET k{key}"), Resp::bulk(count.to_string())),
                2 if n % 50 == 2 => (
                    format!("DEL k{key}"),
                    Resp::Integer(std::mem::take(count).signum()),
                ),
                2 => (format!("EXPIRE k{key} 900"), Resp::Integer(count.signum())),
                _ => {
                    *count += 1;
                    (format!("INCR k{key}"), Resp::Integer(*count))
                }
            };
            commands.push(command);
            replies.push(reply);
        }
        send(&mut redis, &commands).await;
        for (command, expected) in commands.iter().zip(replies) {
            assert_eq!(
                redis.read().await.expect("a reply"),
                expected,
                "{command}, {slots} slots"
            );
        }
    }
}

/// Together, the replies are more than the node's memory for them.
#[tokio::test]
async fn clients_that_read_no_large_reply_leave_memory_for_others() {
    let cluster = cluster_with(1, &[OVERLAP]).await;
    let (mut other, large) = (cluster.redis(0).await, "x".repeat(1_000_000));
    for n in 0..32 {
        assert_eq!(other.call(&format!("SET k{n} {large}")).await, Resp::ok());
    }
    let (mut slow, reads) = (Vec::new(), (0..32).map(|n| format!("GET k{n}")));
    let reads: Vec<_> = reads.collect();
    for _ in 0..12 {
        let mut redis = cluster.redis(0).await;
        send(&mut redis, &reads).await;
        assert!(redis.read().await.expect("a reply").text() == Some(&large));
        assert!(other.call("GET k0").await.text() == Some(&large));
        slow.push(redis);
    }
    for _ in 1..32 {
        assert!(slow[11].read().await.expect("a reply").text() == Some(&large));
    }
}

#[tokio::test]
async fn a_long_queue_is_reported_only_without_the_setting() {
    for (settings, is_reported) in [(&[][..], true), (&[OVERLAP], false)] {
        let cluster = cluster_with(1, settings).await;
        let mut redis = cluster.redis(0).await;
        redis.call("CLIENT SETNAME shop").await;
        let commands: Vec<_> = (0..200).map(|n| format!("SET k{n} 1")).collect();
        send(&mut redis, &commands).await;
        for _ in &commands {
            assert_eq!(redis.read().await.expect("a reply"), Resp::ok());
        }
        eventually("the status is as expected", GENEROUS, async || {
            let queues = cluster.statuses().await.remove(0).redis_queues;
            let name = queues.map(|queues| queues.client.name().to_string());
            same(
                "the client",
                &name.as_deref(),
                &is_reported.then_some("shop"),
            )
        })
        .await;
    }
}
