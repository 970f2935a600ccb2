//! Random commands get the same replies from Redis and from any of three nodes.

mod commands;
mod scripts;

use std::collections::BTreeSet;

use test_support::{
    cluster::Cluster,
    redis::{Redis, Resp, encode},
    seeds,
};

use self::commands::{Command, Generator};
use super::real::RealRedis;

const ROUNDS: u64 = 150;
const PIPELINES_PER_ROUND: usize = 12;
/// The servers run a command at different times, but within the timeout of a test.
const SLACK_SECONDS: u64 = 240;

/// What may differ between two replies.
#[derive(Clone)]
enum Tolerance {
    None,
    /// A remaining time, with so many units in a second.
    Time(u64),
    /// The text after the code of an error, and a number beyond 64 bits, whose conversion C leaves undefined.
    Script,
    /// Of the commands of a transaction.
    Each(Vec<Tolerance>),
}

impl Tolerance {
    fn allows(&self, a: &Resp, b: &Resp) -> bool {
        match (self, a, b) {
            (Self::Time(units), Resp::Integer(a @ 1..), Resp::Integer(b @ 1..)) => {
                a.abs_diff(*b) <= SLACK_SECONDS * units
            }
            (Self::Script, Resp::Error(a), Resp::Error(b)) => {
                a.split(' ').next() == b.split(' ').next()
            }
            (Self::Script, Resp::Integer(i64::MIN), Resp::Integer(i64::MAX)) => true,
            (_, Resp::Array(a), Resp::Array(b)) if a.len() == b.len() => {
                (0..a.len()).all(|n| match self {
                    Self::Each(all) => all[n].allows(&a[n], &b[n]),
                    _ => self.allows(&a[n], &b[n]),
                })
            }
            _ => a == b,
        }
    }
}

/// A connection to Redis and one to a node, in the same version of the protocol.
struct Pair {
    redis: Redis,
    node: Redis,
}

impl Pair {
    /// Sends the commands as one pipeline. `Err` describes the first difference.
    async fn compare(&mut self, commands: &[Command], log: &mut Vec<String>) -> Result<(), String> {
        let bytes: Vec<u8> = commands.iter().flat_map(|c| encode(&c.words)).collect();
        self.redis.write(&bytes).await.expect("sent to Redis");
        self.node.write(&bytes).await.expect("sent to the node");
        let mut result = Ok(());
        for Command { words, tolerance } in commands {
            let words = format!("{:?}", words.iter().map(Resp::bulk).collect::<Vec<_>>());
            let expected = self.redis.read().await.expect(&words);
            let seen = self.node.read().await.expect(&words);
            if result.is_ok() && !tolerance.allows(&expected, &seen) {
                let before = log[log.len().saturating_sub(8)..].join("\n  ");
                result = Err(format!(
                    "  {before}\ninput {words}\nRedis {expected:?}\nringd {seen:?}"
                ));
            }
            log.push(format!("{words} {expected:?}"));
        }
        result
    }
}

/// The keys of all pages, whose cursors and order differ between the servers.
async fn scan(connection: &mut Redis, options: &str) -> BTreeSet<String> {
    let (mut keys, mut cursor) = (BTreeSet::new(), "0".to_owned());
    let text = |reply: &Resp| reply.text().expect("text").to_owned();
    loop {
        let reply = connection.call(&format!("SCAN {cursor} {options}")).await;
        let Resp::Array(parts) = &reply else {
            panic!("{options}: {reply:?}");
        };
        let [next, Resp::Array(page)] = &parts[..] else {
            panic!("{options}: {reply:?}");
        };
        keys.extend(page.iter().map(text));
        cursor = text(next);
        if cursor == "0" {
            return keys;
        }
    }
}

/// Sends both servers the pipelines that `draw` returns. The nodes end with the returned cluster.
async fn compare_rounds(
    server: &RealRedis,
    draw: fn(&mut Generator) -> Vec<Command>,
) -> (Cluster, Vec<Pair>) {
    let mut cluster = Cluster::empty().with_redis();
    // a timeout on a busy machine would be a difference
    cluster.set_env("RINGD_LIMITS_REQUEST_TIMEOUT", "20s");
    cluster.form(3).await;
    let mut pairs = Vec::new();
    for n in 0..6 {
        let mut redis = server.connect().await;
        let mut node = cluster.redis(n % 3).await;
        for connection in [&mut redis, &mut node] {
            let reply = connection.call(&format!("HELLO {}", 2 + n % 2)).await;
            assert!(
                matches!((n % 2, &reply), (0, Resp::Array(_)) | (1, Resp::Map(_))),
                "{reply:?}"
            );
        }
        pairs.push(Pair { redis, node });
    }

    let (mut log, mut differences) = (Vec::new(), Vec::new());
    for seed in seeds::block("RINGD_REDIS_SEED", "RINGD_REDIS_ROUNDS", ROUNDS) {
        let mut generator = Generator::new(seed);
        for turn in 0..PIPELINES_PER_ROUND {
            let (pipeline, at) = (draw(&mut generator), turn % pairs.len());
            if let Err(difference) = pairs[at].compare(&pipeline, &mut log).await {
                differences.push(format!("round {seed}:\n{difference}"));
                break;
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    eprintln!("{} replies compared", log.len());
    (cluster, pairs)
}

#[tokio::test]
#[ignore = "needs `tests/redis/consumers/install redis`"]
async fn long_run_comparisons_get_the_replies_of_redis_8() {
    compare_rounds(&RealRedis::start_version_8().await, Generator::comparisons).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn random_commands_get_the_replies_of_redis() {
    let server = RealRedis::start(&[]).await;
    let (_cluster, mut pairs) = compare_rounds(&server, Generator::pipeline).await;

    let scans = [
        "COUNT 1000",
        "MATCH 1*",
        "match ?:* count 50",
        "MATCH *[2-4]:[^a]*",
        "MATCH *\\**",
        "MATCH 2*:a TYPE string",
        "COUNT 100 TYPE hash",
        "MATCH *z TYPE zset",
    ];
    // each scan finds a key, whatever the seeds were
    let writes = [
        "SET 1:star* v",
        "SET 2x:a v",
        "HSET 3:hash f v",
        "ZADD 4:zz 1 m",
    ];
    for (Pair { redis, node }, select) in pairs.iter_mut().zip(["SELECT 0", "SELECT 1"]) {
        for command in [select].into_iter().chain(writes).chain(["DBSIZE"]) {
            assert_eq!(node.call(command).await, redis.call(command).await);
        }
        for options in scans {
            let expected = scan(redis, options).await;
            assert!(!expected.is_empty(), "{options}");
            assert_eq!(scan(node, options).await, expected, "{options}");
        }
        let (Resp::Array(expected), Resp::Array(seen)) =
            (redis.call("KEYS *h").await, node.call("KEYS *h").await)
        else {
            panic!("KEYS has failed");
        };
        assert!(seen.len() == expected.len() && seen.iter().all(|key| expected.contains(key)));
    }
}
