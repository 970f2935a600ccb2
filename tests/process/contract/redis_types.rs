//! Hashes, sorted sets, databases, `WATCH` and scripts, through several nodes and the rest of the product.

use std::cell::Cell;

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_client::{Client, ErrorKind};
use ringmaster_shared::api::top::TopResponse;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    redis::{Redis, Resp},
    wait::{GENEROUS, eventually, holds},
};

async fn number(redis: &mut Redis, command: &str) -> i64 {
    match redis.call(command).await {
        Resp::Integer(number) => number,
        Resp::Nil => 0,
        other => other
            .text()
            .and_then(|text| text.parse().ok())
            .unwrap_or_else(|| panic!("{other:?}")),
    }
}

#[tokio::test]
async fn http_shows_a_collection_and_a_copy_keeps_its_type() {
    let cluster = Cluster::start_with_redis(3).await;
    let (mut redis, api) = (cluster.redis(0).await, cluster.api(1));
    redis
        .send(&[&b"HSET"[..], b"h", b"name", b"Ada", b"photo", b"\0\xff"])
        .await
        .expect("a reply");
    redis.call("ZADD z 2.5 b -inf a").await;
    for (key, value, raw, read) in [
        (
            "h",
            json!({"name": "Ada", "photo": {"base64": "AP8="}}),
            "hash",
            "HGETALL",
        ),
        ("z", json!({"a": "-inf", "b": 2.5}), "zset", "ZCARD"),
    ] {
        let found: Value = api.get(&format!("/api/v1/data/{key}")).await.expect("read");
        assert_eq!((&found["value"], &found["raw"]), (&value, &json!(raw)));
        let copy = json!({"value": value, "raw": raw, "ttl": 9000});
        let put = api
            .send(Method::PUT, "/api/v1/data/copy", Some(&copy))
            .await;
        assert_eq!(put.expect("a response").status, 200);
        assert_eq!(
            redis.call(&format!("{read} copy")).await,
            redis.call(&format!("{read} {key}")).await
        );
        assert!(redis.call("GET copy").await.is_error("WRONGTYPE"));
        assert!(number(&mut redis, "TTL copy").await > 0);

        let watch = api
            .send(
                Method::GET,
                &format!("/api/v1/watch?key={key}&once=true"),
                None,
            )
            .await;
        let events = watch.expect("a response").text();
        assert!(
            events.contains(&format!(r#""value":{value},"raw":"{raw}""#)),
            "{events}"
        );
    }
    let invalid = json!({"value": {"a": 1}, "raw": "hash"});
    let refused = api
        .send(Method::PUT, "/api/v1/data/h", Some(&invalid))
        .await
        .expect("a response");
    assert!(
        refused.status == 400 && refused.text().contains("no hash"),
        "{}",
        refused.text()
    );

    let client = Client::new(endpoints(&cluster)).expect("a client");
    let as_json = client.get::<Value>("h").await.expect_err("a hash");
    assert_eq!(as_json.kind(), ErrorKind::WrongType);
}

#[tokio::test]
async fn backups_and_exports_keep_types_databases_and_deadlines() {
    let (lost, new) = tokio::join!(Cluster::start_with_redis(1), Cluster::start_with_redis(1));
    let (mut before, mut after) = (lost.redis(0).await, new.redis(0).await);
    for command in [
        "HSET k b 1 a 2",
        "EXPIRE k 9000",
        "SET json {}",
        "SELECT 3",
        "ZADD k 0.1 m",
    ] {
        before.call(command).await;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_str().expect("UTF-8");
    succeeds(&endpoints(&lost), &["backup", path]).await;
    succeeds(&endpoints(&new), &["restore", path, "--yes"]).await;
    for command in [
        "SELECT 0",
        "HGETALL k",
        "PEXPIRETIME k",
        "GET json",
        "SELECT 3",
        "ZRANGE k 0 -1 WITHSCORES",
    ] {
        assert_eq!(
            after.call(command).await,
            before.call(command).await,
            "{command}"
        );
    }
    let exported = succeeds(&endpoints(&lost), &["export", "redis-db:"])
        .await
        .out;
    assert_eq!(
        exported.trim(),
        r#"{"key":"redis-db:3:k","value":{"m":0.1},"type":"zset"}"#
    );
    let file = dir.path().join("export");
    std::fs::write(&file, exported).expect("written");
    let import = ["import", file.to_str().expect("UTF-8"), "-o", "json"];
    assert_eq!(succeeds(&endpoints(&new), &import).await.json()["equal"], 1);
}

#[tokio::test]
async fn a_watched_transaction_fails_after_any_write_through_any_node() {
    let cluster = Cluster::start_with_redis(3).await;
    let (mut watcher, mut other) = (cluster.redis(0).await, cluster.redis(1).await);
    for queued in ["SET k mine", "GET k"] {
        for (writes, runs) in [
            (&["GET k"][..], true),
            (&["SET k b", "SET k a"], false),
            (&["EXPIRE k 9000"], false),
        ] {
            other.call("SET k a").await;
            watcher.call("WATCH k").await;
            for write in writes {
                other.call(write).await;
            }
            watcher.call("MULTI").await;
            watcher.call(queued).await;
            assert_eq!(
                watcher.call("EXEC").await != Resp::NilArray,
                runs,
                "{writes:?}"
            );
            assert!(runs || other.call("GET k").await == Resp::bulk("a"));
        }
    }

    let count_to_ten = async |node: usize| {
        let (mut redis, mut counted) = (cluster.redis(node % 3).await, 0);
        while counted < 10 {
            redis.call("WATCH n").await;
            let next = number(&mut redis, "GET n").await + 1;
            redis.call("MULTI").await;
            redis.call(&format!("SET n {next}")).await;
            match redis.call("EXEC").await {
                Resp::Array(_) => counted += 1,
                other => assert_eq!(other, Resp::NilArray),
            }
        }
    };
    join_all((0..6).map(count_to_ten)).await;
    assert_eq!(number(&mut other, "GET n").await, 60);
}

#[tokio::test]
async fn a_rename_keeps_the_deadline_and_loses_no_concurrent_write() {
    let cluster = Cluster::start_with_redis(3).await;
    let (mut renamer, mut writer) = (cluster.redis(0).await, cluster.redis(1).await);
    for run in 0..20 {
        writer.call("DEL old").await;
        writer.call("HSET old n 0").await;
        writer.call("EXPIRE old 9000").await;
        let rename = format!("RENAME old new{run}");
        let writing = async {
            for _ in 0..5 {
                number(&mut writer, "HINCRBY old n 1").await;
            }
        };
        assert_eq!(tokio::join!(renamer.call(&rename), writing).0, Resp::ok());
        let moved = number(&mut renamer, &format!("HGET new{run} n")).await;
        assert_eq!(moved + number(&mut renamer, "HGET old n").await, 5);
        assert!(number(&mut renamer, &format!("TTL new{run}")).await > 0);

        writer.call("MSET a v b v").await;
        tokio::join!(renamer.call("RENAME a b"), writer.call("RENAME b a"));
        assert_ne!(number(&mut renamer, "EXISTS a b").await, 0);
    }
}

#[tokio::test]
async fn a_rename_replaces_no_later_value_that_another_has_moved() {
    let cluster = Cluster::start_with_redis(3).await;
    let mut workers = join_all((0..6).map(|n| cluster.redis(n % 3))).await;
    let mut publisher = cluster.redis(0).await;
    for _ in 0..30 {
        publisher.call("SET next 1").await;
        let publishing = async {
            publisher.call("SET next 2").await;
            publisher.call("RENAME next live").await
        };
        tokio::join!(
            join_all(
                workers
                    .iter_mut()
                    .map(|worker| worker.call("RENAME next live"))
            ),
            publishing
        );
        let both = [
            number(&mut publisher, "GET live").await,
            number(&mut publisher, "GET next").await,
        ];
        assert!(both.contains(&2), "{both:?}");
    }
}

#[tokio::test]
async fn a_rename_that_fails_takes_back_only_its_own_copy() {
    let cluster = Cluster::start_with_redis(3).await;
    let (mut renamer, mut other) = (cluster.redis(0).await, cluster.redis(2).await);
    let mut writers = [cluster.redis(1).await, cluster.redis(0).await];
    for _ in 0..5 {
        other.call("MSET old 1 new 0").await;
        let has_ended = Cell::new(false);
        let renaming = async {
            renamer.call("RENAME old new").await;
            has_ended.set(true);
        };
        let keep_busy = async |writer: &mut Redis| {
            for _ in (0..200).take_while(|_| !has_ended.get()) {
                writer.call("SET old 1 XX").await;
            }
        };
        let overwriting_the_copy = async {
            while !has_ended.get() && number(&mut other, "GET new").await == 0 {}
            assert_eq!(other.call("SET new 1").await, Resp::ok());
        };
        tokio::join!(
            renaming,
            join_all(writers.iter_mut().map(keep_busy)),
            overwriting_the_copy
        );
        assert_eq!(number(&mut other, "GET new").await, 1);
    }
}

#[tokio::test]
async fn a_script_that_one_node_has_loaded_runs_on_all() {
    let cluster = Cluster::start_with_redis(3).await;
    let loaded = cluster
        .redis(0)
        .await
        .send(&["SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])"])
        .await;
    let call = format!(
        "EVALSHA {} 1 n",
        loaded.expect("a reply").text().expect("a digest")
    );
    for (node, count) in [(1, 1), (2, 2)] {
        assert_eq!(
            cluster.redis(node).await.call(&call).await,
            Resp::Integer(count)
        );
    }
    let unknown = format!("EVALSHA {} 0", "0".repeat(40));
    assert!(
        cluster
            .redis(1)
            .await
            .call(&unknown)
            .await
            .is_error("NOSCRIPT")
    );
}

#[tokio::test]
async fn top_the_log_and_the_doctor_name_what_a_client_lacks() {
    let cluster = Cluster::start_with_redis(2).await;
    let (mut redis, all) = (cluster.redis(1).await, endpoints(&cluster));
    for command in ["CONFIG GET timeout", "CLIENT SETNAME shop", "LPUSH k v"] {
        redis.call(command).await;
    }
    let once = succeeds(&all, &["doctor"]).await.out;
    assert!(!once.contains("CONFIG"), "{once}");
    eventually("Top and the doctor name both", GENEROUS, async || {
        for _ in 0..10 {
            redis.call("LPUSH k v").await;
            redis.call("EVAL return(cjson) 1 k").await;
        }
        let top: TopResponse = cluster.api(0).get("/api/v1/top?agent=shop").await?;
        let has = |lacks| {
            top.requests
                .iter()
                .any(|r| r.lacks.as_deref() == Some(lacks))
        };
        holds(
            top.total.refused > 0.0 && has("LPUSH") && has("'cjson' in scripts"),
            format!("{top:?}"),
        )?;
        let doctor = ringmaster(&all, &["doctor"]).await;
        let names = |lacks| doctor.out.contains(&format!("shop at 127.0.0.1: {lacks}"));
        holds(
            doctor.code == Some(1) && names("LPUSH") && names("'cjson'"),
            doctor.out,
        )
    })
    .await;
    assert_eq!(
        cluster.nodes[1]
            .log()
            .matches("unsupported feature: LPUSH")
            .count(),
        1
    );
}
