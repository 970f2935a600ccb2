//! The keys of a real Redis arrive with their types, databases and deadlines.

use std::fs::File;

use test_support::{
    cluster::Cluster,
    command::{bash, endpoints, ringmaster, wait},
    process,
    redis::{Redis, Resp, encode},
    wait::{GENEROUS, eventually, holds},
};

use super::real::RealRedis;

/// Text, bytes and hashes in three databases, each with its own TTL.
const SESSIONS: &str = r"for n = 1, tonumber(ARGV[1]) do
        redis.call('select', n % 3)
        local key = 'session:' .. n
        if n % 5 == 0 then redis.call('hset', key, 'user', n, '\255\0', '\172\237')
        elseif n % 5 == 1 then redis.call('zadd', key, n / 7, 'a', '-inf', '\255')
        else redis.call('set', key, (n % 2 == 0 and '\128' or 'ü') .. n) end
        if n % 100 ~= 0 then redis.call('pexpire', key, 3600000 + 7 * n) end
    end";

async fn source_with(sessions: usize, options: &[&str]) -> (RealRedis, Redis) {
    let source = RealRedis::start(options).await;
    let mut redis = source.connect().await;
    let filled = redis
        .send(&["EVAL", SESSIONS, "0", &sessions.to_string()])
        .await;
    assert_eq!(filled.expect("a reply"), Resp::Nil);
    (source, redis)
}

/// Each member with the bits of its score.
fn scored(reply: &[Resp]) -> Vec<(&Resp, u64)> {
    let number = |score: &Resp| score.text().and_then(|text| text.parse::<f64>().ok());
    reply
        .chunks(2)
        .map(|pair| (&pair[0], number(&pair[1]).expect("a score").to_bits()))
        .collect()
}

async fn has_the_same(sessions: usize, source: &mut Redis, node: &mut Redis) {
    for n in 1..=sessions {
        let read = ["HGETALL KEY", "ZRANGE KEY 0 -1 WITHSCORES"]
            .get(n % 5)
            .unwrap_or(&"GET KEY");
        let lines = [&format!("SELECT {}", n % 3), *read, "PEXPIRETIME KEY"].map(|line| {
            let line = line.replace("KEY", &format!("session:{n}"));
            encode(&line.split(' ').collect::<Vec<_>>())
        });
        source.write(&lines.concat()).await.expect("sent");
        node.write(&lines.concat()).await.expect("sent");
        for _ in lines {
            match (
                source.read().await.expect("a reply"),
                node.read().await.expect("a reply"),
            ) {
                (Resp::Integer(a @ 1..), Resp::Integer(b)) => {
                    assert!(a.abs_diff(b) <= 1000, "{n}: {a}, {b}");
                }
                // Valkey prints the same score with fewer digits than Redis 7.0
                (Resp::Array(expected), Resp::Array(seen)) if read.ends_with("WITHSCORES") => {
                    assert_eq!(scored(&seen), scored(&expected), "{n}");
                }
                (expected, seen) => assert_eq!(seen, expected, "{n}"),
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_import_copies_a_live_redis_and_names_what_it_leaves_out() {
    let sessions =
        std::env::var("RINGD_TEST_SESSIONS").map_or(600, |n| n.parse().expect("a number"));
    let (source, mut redis) = source_with(sessions, &[]).await;
    redis.call("LPUSH queue job").await;
    redis
        .send(&[&b"SET"[..], b"\xff", b"v"])
        .await
        .expect("a reply");
    redis
        .send(&[
            "EVAL",
            "for n = 0, 10000 do redis.call('zadd', 'large', n, n) end",
            "0",
        ])
        .await
        .expect("a reply");
    redis.call("SET far v EXAT 1900000000000").await;
    redis
        .send(&["SET", "quotes", &"\"".repeat(900_000)])
        .await
        .expect("a reply");
    redis
        .send(&[&b"HSET"[..], b"bytes", b"f", &vec![255; 900_000]])
        .await
        .expect("a reply");
    // the import has no permission to write
    redis
        .call("ACL SETUSER reader on >secret ~* +@read +select +info")
        .await;
    let cluster = Cluster::start_with_redis(3).await;
    let (all, url) = (
        endpoints(&cluster),
        format!("redis://reader:secret@{}", source.address),
    );

    let wrong = ringmaster(&all, &["import", &url.replace("secret", "mistake")]).await;
    assert!(
        wrong.code != Some(0)
            && wrong.err.contains(&source.address)
            && !wrong.err.contains("mistake"),
        "{wrong:?}"
    );
    let plan = ringmaster(&all, &["import", &format!("{url}/1"), "-o", "json"]).await;
    assert_eq!(
        (plan.code, &plan.json()["missing"]),
        (Some(0), &sessions.div_ceil(3).into())
    );

    let import = ringmaster(&all, &["import", &url, "--yes"]).await;
    eprintln!("{}{}", import.out, import.err);
    assert_eq!(import.code, Some(1));
    for named in [
        "type list",
        "\"queue\"",
        "not UTF-8",
        "10000 members",
        "\"large\"",
        "\"far\"",
    ] {
        assert!(import.err.contains(named), "{named}");
    }
    assert!(!import.err.contains("are allowed"));
    let mut node = cluster.redis(1).await;
    assert_eq!(node.call("EXISTS quotes bytes").await, Resp::Integer(2));
    has_the_same(sessions, &mut redis, &mut node).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_append_only_file_keeps_its_deadlines_and_databases() {
    let (source, mut redis) = source_with(60, &["--aof-use-rdb-preamble", "no"]).await;
    redis.call("BGREWRITEAOF").await;
    eventually("the file is written", GENEROUS, async || {
        let info = redis.call("INFO persistence").await;
        holds(
            info.text()
                .is_some_and(|info| info.contains("aof_rewrite_in_progress:0")),
            "not yet",
        )
    })
    .await;
    let file =
        File::open(source.dir().join("appendonlydir/appendonly.aof.1.base.aof")).expect("a file");
    let cluster = Cluster::start_with_redis(3).await;
    let mut pipe = process::command("redis-cli");
    pipe.args([
        "-u",
        &format!("redis://{}", cluster.nodes[0].redis_address()),
        "--pipe",
    ])
    .stdin(file);
    let piped = tokio::process::Command::from(pipe)
        .output()
        .await
        .expect("started");
    assert!(piped.status.success(), "{piped:?}");
    has_the_same(60, &mut redis, &mut cluster.redis(1).await).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_import_names_a_source_that_is_stale_partial_or_too_large() {
    let cluster = Cluster::start_with_redis(1).await;
    let import = async |source: &RealRedis, code, named: &str| {
        let script = format!(
            "ulimit -d 400000; ringmaster import redis://{}/0 --yes",
            source.address
        );
        let ended = wait(bash(&cluster, &script).spawn().expect("bash starts")).await;
        assert!(
            ended.code == Some(code) && ended.err.contains(named),
            "{named}: {ended:?}"
        );
    };
    let shard = RealRedis::start(&[
        "--cluster-enabled",
        "yes",
        "--cluster-port",
        &test_support::port::free_port().to_string(),
    ])
    .await;
    import(&shard, 0, "one node of a Redis Cluster").await;

    let (source, mut redis) = source_with(3, &[]).await;
    // Redis 7.4 and Valkey 9 have it
    redis.call("HSET codes once 1 always 2").await;
    if !redis
        .call("HEXPIRE codes 600 FIELDS 1 once")
        .await
        .is_error("ERR unknown")
    {
        import(&source, 1, "single fields of the hash expire").await;
    }
    let fill =
        "local v = ('x'):rep(100000) for n = 1, 2000 do redis.call('hset', 'huge', n, v) end";
    redis.send(&["EVAL", fill, "0"]).await.expect("a reply");
    import(&source, 1, "\"huge\"").await;
    assert_eq!(
        cluster.redis(0).await.call("EXISTS session:3").await,
        Resp::Integer(1)
    );

    redis
        .call(&format!(
            "REPLICAOF 127.0.0.1 {}",
            test_support::port::free_port()
        ))
        .await;
    import(&source, 1, "lost its primary").await;
}

#[tokio::test]
async fn no_error_repeats_a_password() {
    let cluster = Cluster::start(1).await;
    let at = format!("127.0.0.1:{}", test_support::port::free_port());
    for url in [
        "redis://default:hunter2@AT",
        "redis:/default:hunter2@AT",
        "default:hunter2@AT",
        "redis://hunter2@AT",
        "rediss://:hunter2,x y@AT",
    ] {
        for verb in [
            "import",
            "restore",
            "verify",
            "backup",
            "open",
            "bundle",
            "status",
            "status -e",
            "adopt --into",
        ] {
            let url = url.replace("AT", &at);
            let words: Vec<&str> = verb.split(' ').chain([url.as_str()]).collect();
            let ended = ringmaster(&endpoints(&cluster), &words).await;
            assert!(
                ended.code != Some(0) && !format!("{ended:?}").contains("hunter2"),
                "{words:?}: {ended:?}"
            );
        }
    }
    let ignored = ringmaster(
        &endpoints(&cluster),
        &["import", &format!("redis://{at}?db=1")],
    )
    .await;
    assert!(ignored.err.contains("have no effect"), "{ignored:?}");
}
