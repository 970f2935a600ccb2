//! An application with `/1` in its URL keeps its keys through an upgrade, and an old console misreads no new type.

use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster, spawn_with, succeeds, wait},
    redis::{Redis, Resp},
    released::V0_4_0,
    wait::{GENEROUS, eventually, holds, same},
};

use super::formats::{NO_HOUR, switch, uses_latest_format};

/// As ioredis does, which continues after the refusal.
async fn site(cluster: &Cluster, node: usize) -> Redis {
    let mut redis = cluster.redis(node).await;
    redis.call("CLIENT SETNAME shop").await;
    let refusal = "ERR DB index is out of range: ringd supports only database 0";
    assert_eq!(redis.call("SELECT 1").await, Resp::Error(refusal.into()));
    redis
}

async fn site_is_whole(cluster: &Cluster) {
    cluster.all_agree().await;
    for node in 0..3 {
        let mut redis = site(cluster, node).await;
        assert_eq!(redis.call("GET session").await, Resp::bulk("ada"));
        assert_eq!(redis.call("SET lock other NX EX 9000").await, Resp::Nil);
    }
}

#[tokio::test]
#[ignore = "needs the binaries of 0.4.0"]
async fn earlier_release_a_site_in_database_1_keeps_its_keys_until_an_operator_enables_databases() {
    let old = V0_4_0.programs();
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env(NO_HOUR.0, NO_HOUR.1);
    cluster.install(&old.ringd);
    cluster.form(3).await;
    let (all, mut redis) = (endpoints(&cluster), site(&cluster, 0).await);
    for command in [
        "SET session ada EX 9000",
        "SET lock mine NX EX 9000",
        "SET redis-db:1:x v",
    ] {
        assert_eq!(redis.call(command).await, Resp::ok());
    }
    let refuses = async |cause| {
        let refused = ringmaster(&all, &["enable-databases", "--yes"]).await;
        assert!(
            refused.code != Some(0) && refused.err.contains(cause),
            "{refused:?}"
        );
    };

    switch(&mut cluster, 0, binaries()).await;
    site_is_whole(&cluster).await;
    let hash = cluster.redis(0).await.call("HSET h a 1").await;
    assert!(hash.is_error("ERR hashes and sorted sets need data format 6"));
    refuses("data format 6").await;
    switch(&mut cluster, 0, &old).await;
    site_is_whole(&cluster).await;
    for node in 0..3 {
        switch(&mut cluster, node, binaries()).await;
        site_is_whole(&cluster).await;
    }
    for api in &cluster.apis() {
        uses_latest_format(api).await;
    }
    site_is_whole(&cluster).await;

    let mut redis = site(&cluster, 1).await;
    eventually("the doctor names the client", GENEROUS, async || {
        let doctor = ringmaster(&all, &["doctor"]).await;
        holds(
            doctor.code == Some(0) && doctor.out.contains("shop at 127.0.0.1: database 1"),
            doctor.out,
        )
    })
    .await;
    assert!(
        succeeds(&all, &["enable-databases"])
            .await
            .out
            .contains("shop")
    );
    refuses("redis-db:1:x").await;
    redis.call("DEL redis-db:1:x").await;
    succeeds(&all, &["enable-databases", "--yes"]).await;
    eventually(
        "the open connection is in database 1",
        GENEROUS,
        async || same("its session", &redis.call("GET session").await, &Resp::Nil),
    )
    .await;
    assert_eq!(
        cluster.redis(2).await.call("GET session").await,
        Resp::bulk("ada")
    );

    assert_eq!(
        cluster.redis(0).await.call("HSET h a 1").await,
        Resp::Integer(1)
    );
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_str().expect("UTF-8");
    for args in [
        &["get", "h"][..],
        &["export"],
        &["export", "h"],
        &["backup", path],
    ] {
        let read = wait(spawn_with(&old.ringmaster, &all, args, &[])).await;
        assert!(
            read.code != Some(0) && read.err.contains("hash"),
            "{args:?}: {read:?}"
        );
    }
    succeeds(&all, &["backup", path]).await;
    let restore = wait(spawn_with(&old.ringmaster, &all, &["restore", path], &[])).await;
    assert!(
        restore.code != Some(0) && restore.err.contains("format 3"),
        "{restore:?}"
    );
}

#[tokio::test]
#[ignore = "needs the binaries of 0.4.0"]
async fn earlier_release_a_merge_moves_no_hash_or_database_that_the_target_cannot_serve() {
    let mut cluster = Cluster::empty().with_redis();
    cluster.install(&V0_4_0.programs().ringd);
    cluster.form(1).await;
    switch(&mut cluster, 0, binaries()).await;
    cluster.install(&binaries().ringd);
    let new = cluster.add_other_cluster(1).await[0];
    let (from, into) = (cluster.nodes[new].address(), cluster.nodes[0].address());
    let merge = ["adopt", "--endpoints", &from, "--into", &into, "--yes"];
    let mut redis = cluster.redis(new).await;
    redis.call("SET plain 1").await;
    for (database, write, named) in [
        ("SELECT 0", "HSET k a 1", "hashes"),
        ("SELECT 1", "SET k 1", "enable-databases"),
    ] {
        redis.call(database).await;
        redis.call(write).await;
        let refused = ringmaster(&[], &merge).await;
        assert!(
            refused.code != Some(0) && refused.err.contains(named),
            "{refused:?}"
        );
        assert_eq!(redis.call("DEL k").await, Resp::Integer(1));
    }
    succeeds(&[], &merge).await;
    assert_eq!(
        cluster.redis(new).await.call("GET plain").await,
        Resp::bulk("1")
    );
}
