//! A deploy whose node dies or hangs, and one that no node can complete.

use std::time::{Duration, Instant};

use reqwest::Method;
use ringmaster_client::{Client, Event};
use serde_json::json;
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{LONG, endpoints, wait},
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::time::timeout;

use super::{Site, change_sets::DEPLOY};

/// Three parts.
const KEYS: usize = 600;

impl Site {
    /// Node 1 writes only the first part of each change set.
    async fn stalling(nodes: usize) -> (Self, Client) {
        let mut cluster = Cluster::start_with(nodes, &FAST_DETECTION).await;
        let keys = (0..KEYS).map(|n| json!({"key": format!("config/{n}"), "value": 1}));
        cluster.nodes[0].stop().await;
        cluster.nodes[0].set_env("RINGD_BREAK", "set-stall");
        cluster.run(0, &[]).await;
        cluster.agree().await;
        let site = Self::of(cluster);
        site.import(keys).await;
        for n in 0..KEYS {
            site.write(&format!("config/{n}"), "2");
        }
        let client = Client::new(endpoints(&site.cluster).split_off(nodes - 1)).expect("valid");
        (site, client)
    }

    /// Starts a deploy through node 1, and returns when that has written a part of it.
    async fn half_deployed(&self) -> tokio::process::Child {
        let node = endpoints(&self.cluster).remove(0);
        let deploy = self.spawn(&format!("exec {DEPLOY} --change-set job --endpoint {node}"));
        eventually("the first key", GENEROUS, async || {
            same(
                "its value",
                &self.cluster.api(0).value("config%2F0").await?,
                &Some(json!(2)),
            )
        })
        .await;
        deploy
    }
}

#[tokio::test]
async fn the_other_nodes_complete_a_deploy_whose_console_and_node_die_or_hang() {
    let complete = async |hangs: bool| {
        let (mut site, client) = Site::stalling(3).await;
        let mut map = client.live_map::<u32>("config/").await.expect("loaded");
        site.half_deployed().await.kill().await.expect("killed");
        if hangs {
            site.cluster.nodes[0].pause();
        } else {
            site.cluster.nodes[0].kill9();
        }
        let after = timeout(LONG, map.changed())
            .await
            .expect("in time")
            .expect("it runs");
        assert_eq!(after.iter().filter(|(_, value)| **value == 2).count(), KEYS);
        if hangs {
            site.run("ringmaster revert --change-set job --yes -e ${RINGMASTER_ENDPOINTS##*,}")
                .await;
            site.cluster.nodes[0].resume();
            site.cluster.agree().await;
            assert_eq!(
                site.run("ringmaster list config/ --values | cut -f2 | uniq")
                    .await,
                "1\n"
            );
        }
    };
    tokio::join!(complete(false), complete(true));
}

#[tokio::test]
async fn a_stalled_deploy_refuses_an_import_and_is_aborted_on_full_disks() {
    let (mut site, client) = Site::stalling(1).await;
    site.half_deployed().await.kill().await.expect("killed");
    let refused = site
        .exits(1, "ringmaster import .import --overwrite --yes")
        .await;
    assert!(refused.err.contains("job has stalled"), "{refused:?}");

    site.cluster.nodes[0].stop().await;
    site.cluster.nodes[0].set_env("RINGD_STORAGE_MIN_FREE_BYTES", "1TiB");
    site.cluster.run(0, &[]).await;
    site.cluster.all_agree().await;
    assert!(client.put("config/more", &1).await.is_err());
    site.exits(
        4,
        &format!("{DEPLOY} --prefix other/").replace("--prefix config/ ", ""),
    )
    .await;
    site.run("ringmaster revert --change-set job --abort --yes")
        .await;
    assert_eq!(
        site.run("ringmaster list config/ --values | wc -l").await,
        format!("{KEYS}\n")
    );
}

/// `ending` is in the error of the `sync`, which waits for a minute.
async fn stall_beside_a_registry(length: Duration, ending: &str) {
    let (site, client) = Site::stalling(1).await;
    let mut watch = client.watch_prefix("config/").await.expect("it begins");
    let mut map = client.live_map::<u32>("config/").await.expect("loaded");
    let (deploy, began) = (site.half_deployed().await, Instant::now());
    let mut newcomer = Box::pin(client.live_map::<u32>("config/"));
    let register = async {
        for n in 0.. {
            let key = format!("config/services/{n}");
            client.put(&key, &0).await.expect("written");
            let state = timeout(GENEROUS, map.changed())
                .await
                .expect("in time")
                .expect("it runs");
            assert!(state.get(&key).is_some() && state.iter().all(|(_, value)| *value < 2));
            let doctor = wait(site.spawn("ringmaster doctor")).await.out;
            if doctor.contains("CHANGE_SET_STALLED") && began.elapsed() > length {
                return;
            }
            holds(began.elapsed() < length + LONG, &doctor).expect("the doctor reports it");
        }
    };
    let never_stale = async {
        while let Some(event) = watch.next().await {
            assert!(
                !matches!(event, Ok(Event::Stale { .. }) | Err(_)),
                "{event:?}"
            );
        }
    };
    tokio::select! {
        () = register => {}
        () = never_stale => panic!("the watch has ended"),
        loaded = &mut newcomer => panic!("a new map does not wait: {:?}", loaded.err()),
    }

    let api = site.cluster.api(0);
    for (query, status) in [
        ("config/", 503),
        ("config/&whole=false", 200),
        ("other/", 200),
    ] {
        let route = format!("/api/v1/data?values=true&prefix={query}");
        assert_eq!(
            api.send(Method::GET, &route, None)
                .await
                .expect("sent")
                .status,
            status,
            "{query}"
        );
    }
    let saved = site.exits(1, "ringmaster backup backups --keep 1").await;
    assert!(saved.err.contains("job, which has stalled"), "{saved:?}");
    site.run("zgrep -q config/599 backups/incomplete-*/*.gz")
        .await;
    site.run("ringmaster del --prefix config/services/ --yes")
        .await;
    site.exits(4, "ringmaster revert --change-set job").await;
    site.run("ringmaster revert --change-set job --abort").await;
    assert_eq!(site.change_sets().await[0]["state"], "applying");
    // it next sees its change set as reverted
    let console = deploy.id().expect("it runs");
    site.run(&format!("kill -STOP {console}")).await;
    site.run("ringmaster revert --change-set job --abort --yes")
        .await;
    assert_eq!(site.change_sets().await[0]["state"], "incomplete");
    timeout(GENEROUS, newcomer)
        .await
        .expect("in time")
        .expect("loaded");
    site.run("ringmaster revert --change-set job --yes").await;
    site.run(&format!("kill -CONT {console}")).await;
    let ended = wait(deploy).await;
    assert!(
        ended.code == Some(1) && ended.err.contains(ending),
        "{ended:?}"
    );
    assert_eq!(
        site.run("ringmaster list config/ --values | cut -f2 | uniq")
            .await,
        "1\n"
    );
}

#[tokio::test]
async fn a_stalled_deploy_holds_up_only_its_keys_and_an_operator_can_end_it() {
    stall_beside_a_registry(Duration::ZERO, "ended incomplete").await;
}

#[tokio::test]
#[ignore = "takes a minute"]
async fn long_run_a_stall_of_a_minute_makes_no_watch_stale() {
    stall_beside_a_registry(Duration::from_secs(60), "no progress for 60 s").await;
}
