//! A cluster that was founded without Redis databases keeps all keys in database 0 until the operator enables them.

use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    redis::{Redis, Resp},
    wait::{GENEROUS, eventually, holds, same},
};

use super::released_data::{start, unpack_nodes};

async fn migrated_cluster() -> Cluster {
    let mut cluster = unpack_nodes("format-5.tar.xz");
    (0..3).for_each(|node| start(&mut cluster, node, &[]));
    cluster.agree().await;
    cluster
}

/// Connects as ioredis does with `/1` in its URL: it continues after the refusal.
async fn site(cluster: &Cluster, node: usize) -> Redis {
    let mut redis = cluster.redis(node).await;
    redis.call("CLIENT SETNAME shop").await;
    let refusal = "ERR DB index is out of range: ringd supports only database 0";
    assert_eq!(redis.call("SELECT 1").await, Resp::Error(refusal.into()));
    redis
}

#[tokio::test]
async fn a_site_in_database_1_keeps_its_keys_until_the_operator_enables_databases() {
    let cluster = migrated_cluster().await;
    let (all, mut redis) = (endpoints(&cluster), site(&cluster, 0).await);
    for command in ["SET session ada EX 9000", "SET redis-db:1:x v"] {
        assert_eq!(redis.call(command).await, Resp::ok());
    }
    assert_eq!(redis.call("HSET h a 1").await, Resp::Integer(1));
    let mut redis = site(&cluster, 1).await;
    assert_eq!(redis.call("GET session").await, Resp::bulk("ada"));

    eventually("the doctor names the client", GENEROUS, async || {
        let doctor = ringmaster(&all, &["doctor"]).await;
        holds(
            doctor.code == Some(0) && doctor.out.contains("shop at 127.0.0.1: database 1"),
            doctor.out,
        )
    })
    .await;
    let plan = succeeds(&all, &["enable-databases"]).await;
    assert!(plan.out.contains("shop"), "{plan:?}");
    let refused = ringmaster(&all, &["enable-databases", "--yes"]).await;
    assert!(
        refused.code != Some(0) && refused.err.contains("redis-db:1:x"),
        "{refused:?}"
    );

    redis.call("DEL redis-db:1:x").await;
    succeeds(&all, &["enable-databases", "--yes"]).await;
    eventually(
        "the open connection is in database 1",
        GENEROUS,
        async || same("its session", &redis.call("GET session").await, &Resp::Nil),
    )
    .await;
    let mut in_database_0 = cluster.redis(2).await;
    assert_eq!(in_database_0.call("GET session").await, Resp::bulk("ada"));
}

#[tokio::test]
async fn a_merge_moves_no_database_into_a_cluster_without_databases() {
    let mut cluster = migrated_cluster().await;
    let new = cluster.add_other_cluster(1).await[0];
    let (from, into) = (cluster.nodes[new].address(), cluster.nodes[0].address());
    let merge = ["adopt", "--endpoints", &from, "--into", &into, "--yes"];
    let mut redis = cluster.redis(new).await;
    for command in ["HSET h a 1", "SELECT 1", "SET k 1"] {
        redis.call(command).await;
    }
    let refused = ringmaster(&[], &merge).await;
    assert!(
        refused.code != Some(0) && refused.err.contains("enable-databases"),
        "{refused:?}"
    );

    assert_eq!(redis.call("DEL k").await, Resp::Integer(1));
    succeeds(&[], &merge).await;
    let mut merged = cluster.redis(0).await;
    assert_eq!(merged.call("HGET h a").await, Resp::bulk("1"));
}
