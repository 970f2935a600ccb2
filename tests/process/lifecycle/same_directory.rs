//! Ordinary events after which a node could serve an empty or outdated data directory.

use std::{
    fs,
    path::{Path, PathBuf},
};

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::{event::EventCode, member::Lifecycle};
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    node::copy_dir,
    port::free_port,
    process,
    restarts::same_cluster_with_data,
};

use super::from_files::{
    CLEAN, ROLLING, SINGLE, STANDBY, edit, fails, other_directory, refuses, start, succeeds, write,
};

/// One node that a start script runs in its directory, with `"$ringd"` and the flags for its ID and port.
struct Scripted {
    cluster: Cluster,
    dir: PathBuf,
}

impl Scripted {
    fn new() -> Self {
        let mut cluster = Cluster::empty();
        cluster.install(&binaries().ringd);
        cluster.prepare(1);
        let dir = cluster.data_dir(0).with_file_name("site");
        fs::create_dir_all(dir.join("second")).expect("created");
        for name in ["conf", "new-conf", "first/conf"] {
            fs::create_dir_all(dir.join(name)).expect("created");
            fs::write(dir.join(name).join("ringd.toml"), "data_dir = 'state'").expect("written");
        }
        let script = format!(
            r#"cd '{}' && ringd=$0 && set -- "$1" "$2" && . ./start"#,
            dir.display()
        );
        cluster.nodes[0].add_wrapper(["bash", "-c", &script].map(String::from).into());
        Self { cluster, dir }
    }

    async fn start(&mut self, script: &str) {
        fs::write(self.dir.join("start"), script).expect("written");
        self.cluster.run(0, &[]).await;
        self.cluster.nodes[0].serves().await;
    }

    async fn start_in(&mut self, working_dir: &str, config_dir: &str) {
        let script = format!(
            r#"cd {working_dir} && exec "$ringd" "$@" --config ../{config_dir}/ringd.toml"#
        );
        self.start(&script).await;
    }

    async fn has_key(&self) {
        assert_eq!(
            self.cluster.api(0).value("kept").await.expect("read"),
            Some(json!(1))
        );
    }
}

#[tokio::test]
async fn a_piped_config_file_lasts_across_restarts() {
    let redis_port = free_port();
    let text = format!(
        "printf 'data_dir = \"piped\"\\nredis_port = {redis_port}\\nallowed_hosts = [\"a\", \"b\"]'"
    );
    for script in [
        format!(r#"exec "$ringd" "$@" --config <({text})"#),
        format!(r#"{text} >file; exec "$ringd" "$@" --config=/dev/stdin <file"#),
        format!(r#"RINGD_CONFIG=/dev/stdin exec "$ringd" "$@" < <({text})"#),
    ] {
        let mut node = Scripted::new();
        node.start(&script).await;
        write(&node.cluster.api(0), "kept").await;
        for _ in 0..2 {
            let after = node.cluster.api(0).restart().await;
            assert_eq!(
                (after.redis_port, after.restart_failure),
                (Some(redis_port), None),
                "{script}"
            );
            node.has_key().await;
        }
    }
}

#[tokio::test]
async fn a_file_without_its_data_dir_moves_no_node() {
    let cluster = start(3).await;
    let node = &cluster.nodes[1];
    let rest = format!(
        "node_id = 'node-2'\nport = {}\nseed_node = '{}'",
        node.port,
        cluster.nodes[0].address()
    );
    fs::write(node.data_dir().with_extension("toml"), rest).expect("written");
    refuses(
        &cluster,
        &[&["restart", "node-2", "--yes"], ROLLING, CLEAN],
        "names no other",
    )
    .await;
}

#[tokio::test]
async fn a_new_relative_directory_is_left_behind_by_no_other_working_directory_or_file() {
    let mut node = Scripted::new();
    node.start_in("first", "first/conf").await;
    write(&node.cluster.api(0), "kept").await;
    node.cluster.nodes[0].stop().await;
    let check = |working_dir: &str, config: &str| {
        let own = &node.cluster.nodes[0];
        let mut ringd = process::command(&binaries().ringd);
        ringd.args([
            "--check",
            "--config",
            config,
            "--node-id",
            &own.id,
            "--port",
            &own.port.to_string(),
        ]);
        let ended = ringd.current_dir(node.dir.join(working_dir)).output();
        ended.expect("it runs").status.code()
    };
    fs::write(node.dir.join("first/ringd.toml"), "data_dir = './state'").expect("written");
    fs::write(node.dir.join("other.toml"), "data_dir = 'other'").expect("written");
    copy_dir(&node.dir.join("first"), &node.dir.join("clone"));
    assert_eq!(check("first", "../new-conf/ringd.toml"), Some(2));
    assert_eq!(check("first", "ringd.toml"), Some(2));
    assert_eq!(check("first", "../other.toml"), Some(0));
    assert_eq!(check("clone", "../new-conf/ringd.toml"), Some(0));
    node.start_in("second", "first/conf").await;
    node.has_key().await;
}

#[tokio::test]
async fn a_link_hides_neither_a_wipe_nor_the_directory_of_another_file() {
    let mut node = Scripted::new();
    node.start_in("second", "new-conf").await;
    write(&node.cluster.api(0), "kept").await;
    for is_wiped in [false, true] {
        node.cluster.nodes[0].stop().await;
        if is_wiped {
            fs::remove_dir_all(node.dir.join("first/conf/state")).expect("removed");
        }
        node.start_in("first", "first/conf").await;
        assert_eq!(node.cluster.api(0).value("own").await.expect("read"), None);
        write(&node.cluster.api(0), "own").await;
    }
    node.cluster.nodes[0].stop().await;
    node.start_in("first", "new-conf").await;
    node.has_key().await;
}

#[tokio::test]
async fn a_link_leads_no_node_to_its_namesake_in_another_cluster() {
    let mut node = Scripted::new();
    node.start_in("first", "first/conf").await;
    write(&node.cluster.api(0), "kept").await;
    let mut namesake = Scripted::new();
    let script = format!(
        r#"cd '{}/first' && exec "$ringd" "$@" --config ../new-conf/ringd.toml"#,
        node.dir.display()
    );
    namesake.start(&script).await;
    let found = namesake.cluster.api(0).value("kept").await;
    assert_eq!(found.expect("read"), None);
    // a script that copies it would take that for the data directory
    assert!(!node.dir.join("first/state").is_symlink());
}

#[tokio::test]
async fn each_config_file_outside_the_working_directory_begins_a_new_node() {
    let mut node = Scripted::new();
    for config_dir in ["conf", "new-conf"] {
        node.start_in("second", config_dir).await;
        assert_eq!(node.cluster.api(0).value("own").await.expect("read"), None);
        write(&node.cluster.api(0), "own").await;
        node.cluster.nodes[0].stop().await;
    }
    let left = fs::read_dir(node.dir.join("second")).expect("listed");
    assert_eq!(left.count(), 0);
}

#[tokio::test]
async fn nodes_with_one_relative_path_share_a_file_or_a_working_directory() {
    for places in [
        [("first", "conf"), ("second", "conf")],
        [("first", "conf"), ("first", "new-conf")],
    ] {
        let site = Scripted::new();
        let mut cluster = Cluster::empty();
        cluster.prepare(2);
        for (node, (working_dir, config_dir)) in cluster.nodes.iter_mut().zip(places) {
            let dir = site.dir.join(working_dir);
            let script = format!(
                r#"cd '{}' && exec "$0" "$1" "$2" --config ../{config_dir}/ringd.toml"#,
                dir.display()
            );
            node.add_wrapper(["bash", "-c", &script].map(String::from).into());
            node.start(&[]);
        }
        for node in &cluster.nodes {
            node.serves().await;
        }
    }
}

#[tokio::test]
async fn the_flags_of_the_status_follow_later_edits_and_other_flags_are_named() {
    let mut cluster = start(1).await;
    let flags = cluster.statuses().await.remove(0).node.start_flags;
    cluster.nodes[0].stop().await;
    let (old, new) = (
        cluster.data_dir(0),
        cluster.data_dir(0).with_extension("new"),
    );
    fs::rename(&old, &new).expect("moved");
    edit(&cluster, |node| other_directory(node) + "\nzone = 'file'");
    let check = process::command(&binaries().ringd)
        .arg("--check")
        .args(&flags)
        .output();
    let printed = String::from_utf8(check.expect("it runs").stdout).expect("text");
    assert!(
        printed.contains(&format!("{}\n", new.display())),
        "{flags:?}: {printed}"
    );

    cluster.nodes[0].set_env("RINGD_ZONE", "variable");
    cluster.run(0, &[]).await;
    let file = cluster.nodes[0]
        .serves()
        .await
        .config_file
        .expect("a config file");
    assert_eq!(
        (file.changed, file.overridden),
        (vec![], vec!["zone".to_owned()])
    );
}

#[tokio::test]
async fn a_standby_waits_for_a_directory_that_was_moved_or_is_half_copied() {
    let cluster = start(1).await;
    let (before, api) = (cluster.statuses().await, cluster.api(0));
    succeeds(&cluster, STANDBY).await;
    let (old, new) = (
        cluster.data_dir(0),
        cluster.data_dir(0).with_extension("new"),
    );
    copy_dir(&old, &new);
    fs::remove_dir_all(new.join("store/table")).expect("removed");
    edit(&cluster, other_directory);
    fails(&cluster, &["start"], "copy the whole data directory").await;

    edit(&cluster, |_| String::new());
    fs::remove_dir_all(&new).expect("removed");
    fs::rename(&old, &new).expect("moved");
    fails(&cluster, &["start"], "moved or deleted").await;
    let is_over = json!({"hold_seconds": 0});
    api.send(Method::POST, "/api/v1/admin/standby", Some(&is_over))
        .await
        .expect("a response");
    api.waits_for("moved or deleted").await;
    edit(&cluster, other_directory);
    api.becomes(Lifecycle::Serving).await;
    same_cluster_with_data(&cluster, &before).await;
    assert!(!old.exists());
}

#[tokio::test]
async fn a_standby_waits_for_the_second_pass_of_a_copy() {
    let cluster = start(1).await;
    let (old, new) = (
        cluster.data_dir(0),
        cluster.data_dir(0).with_extension("new"),
    );
    copy_dir(&old, &new);
    write(&cluster.api(0), "late").await;
    succeeds(&cluster, STANDBY).await;
    fs::copy(old.join("identity.json"), new.join("identity.json")).expect("copied");
    // as a value that was deleted since the first pass
    fs::write(new.join("store/table/large"), vec![0; 16 << 20]).expect("written");
    edit(&cluster, other_directory);
    fails(&cluster, &["start"], "copy the whole data directory").await;
    fs::rename(&old, old.with_extension("old")).expect("renamed");
    fails(&cluster, &["start"], "copy the whole data directory").await;
}

#[tokio::test]
async fn a_standby_waits_for_the_large_values_of_a_copy_whose_original_has_left() {
    let cluster = start(1).await;
    let (api, large) = (cluster.api(0), json!("x".repeat(900_000)));
    api.put("large", &large).await.expect("a response");
    succeeds(&cluster, STANDBY).await;
    let (own, old) = (
        cluster.data_dir(0),
        cluster.data_dir(0).with_extension("old"),
    );
    fs::rename(&own, &old).expect("renamed");
    copy_dir(&old, &own);
    let bodies = Path::new("store/table/bodies");
    fs::remove_dir_all(own.join(bodies)).expect("removed");
    fails(&cluster, &["start"], "lacks 1 large value").await;
    copy_dir(&old.join(bodies), &own.join(bodies));
    succeeds(&cluster, &["start"]).await;
    assert_eq!(api.value("large").await.expect("read"), Some(large));
}

#[tokio::test]
async fn a_copy_with_the_whole_log_but_without_large_values_is_re_replicated() {
    let mut cluster = start(3).await;
    let (before, large) = (cluster.statuses().await, json!("x".repeat(900_000)));
    let reply = cluster.api(0).put("large", &large).await;
    assert_eq!(reply.expect("a response").status, 200);
    succeeds(&cluster, &["repair"]).await;
    succeeds(&cluster, STANDBY).await;
    let new = cluster.data_dir(0).with_extension("new");
    copy_dir(&cluster.data_dir(0), &new);
    let bodies = new.join("store/table/bodies");
    fs::remove_dir_all(&bodies).expect("removed");
    fs::create_dir(&bodies).expect("created");
    edit(&cluster, |node| match node.id.as_str() {
        "node-1" => other_directory(node),
        _ => String::new(),
    });
    succeeds(&cluster, &["start", "node-1"]).await;
    cluster.nodes[0].logs(EventCode::StorageRecovered).await;
    cluster.agree().await;
    same_cluster_with_data(&cluster, &before).await;
}

#[tokio::test]
async fn a_clean_restart_keeps_a_store_that_was_re_replicated_into_a_new_directory() {
    let mut cluster = start(3).await;
    // the new log gets one entry for all of these
    for _ in 0..600 {
        write(&cluster.api(2), "often").await;
    }
    edit(&cluster, |node| match node.id.as_str() {
        "node-3" => other_directory(node),
        _ => String::new(),
    });
    succeeds(&cluster, &["restart", "node-3", "--yes"]).await;
    cluster.agree().await;
    succeeds(&cluster, CLEAN).await;
    let store = cluster.data_dir(2).with_extension("new").join("store");
    assert!(store.exists() && !store.join("set-aside").exists());
}

#[tokio::test]
async fn no_restart_of_all_nodes_applies_an_address_that_leads_elsewhere() {
    let cluster = start(3).await;
    let unused = format!("advertise = 'localhost:{}'", free_port());
    let taken = format!("advertise = '{}'", cluster.nodes[0].address());
    for settings in [&unused, &taken, &format!("{unused}\nbind = '0.0.0.0'")] {
        edit(&cluster, |_| settings.clone());
        refuses(&cluster, &[ROLLING, CLEAN], "correct advertise").await;
    }
}

#[tokio::test]
async fn a_restart_of_one_node_fails_if_no_member_reaches_its_new_address() {
    let mut cluster = start(3).await;
    let advertise = |port: u16| {
        edit(&cluster, |node| match node.id.as_str() {
            "node-1" => format!("advertise = '127.0.0.1:{port}'"),
            _ => String::new(),
        });
    };
    advertise(free_port());
    fails(&cluster, SINGLE, "correct advertise").await;
    advertise(cluster.nodes[0].port);
    succeeds(&cluster, SINGLE).await;
    cluster.agree().await;
}

#[tokio::test]
async fn a_node_that_has_a_cluster_does_not_claim_to_join_that_of_its_seed() {
    let (cluster, other) = (start(1).await, start(1).await);
    succeeds(&cluster, STANDBY).await;
    let seed = other.nodes[0].address();
    let ended = ringmaster(&endpoints(&cluster), &["start", "node-1", "--seed", &seed]).await;
    assert!(
        ended.code == Some(0) && ended.out.contains("has started"),
        "{ended:?}"
    );
}

#[tokio::test]
async fn a_member_without_seeds_recovers_from_a_wipe_in_its_standby() {
    let mut cluster = start(3).await;
    let before = cluster.statuses().await;
    succeeds(&cluster, STANDBY).await;
    fs::remove_dir_all(cluster.data_dir(0)).expect("removed");
    succeeds(&cluster, &["start", "node-1"]).await;
    cluster.agree().await;
    same_cluster_with_data(&cluster, &before).await;
}

#[tokio::test]
async fn a_member_recovers_into_an_empty_directory_although_its_seed_has_left() {
    let mut cluster = start(3).await;
    succeeds(&cluster, &["leave", "node-1", "--yes"]).await;
    cluster.nodes[0].exits_with(0).await;
    edit(&cluster, other_directory);
    succeeds(&cluster, &["restart", "node-3", "--yes"]).await;
    cluster.agree().await;
    cluster.reads_seeded_keys(2).await;
}

#[tokio::test]
async fn no_member_takes_an_outdated_copy_while_the_others_are_in_standby() {
    let cluster = start(2).await;
    for dir in [0, 1].map(|n| cluster.data_dir(n)) {
        copy_dir(&dir, &dir.with_extension("new"));
    }
    for api in cluster.apis() {
        api.order("standby", Lifecycle::Standby).await;
    }
    edit(&cluster, other_directory);
    fails(&cluster, &["start", "node-2"], "lacks the latest writes").await;
}

/// As a configuration tool would do it.
#[tokio::test]
async fn members_that_take_outdated_copies_at_once_lose_no_write() {
    let mut cluster = start(3).await;
    for dir in [0, 1, 2].map(|n| cluster.data_dir(n)) {
        copy_dir(&dir, &dir.with_extension("new"));
    }
    write(&cluster.api(0), "late").await;
    edit(&cluster, other_directory);
    let apis = cluster.apis();
    let restarts = apis.iter().map(async |api| {
        let before = api.status().await.expect("response").node;
        let reply = api.send(Method::POST, "/api/v1/admin/restart", None).await;
        // refused if it has already heard that another node drains
        if reply.expect("response").status == 202 {
            api.restarted(&before).await;
        }
    });
    join_all(restarts).await;
    cluster.agree().await;
    cluster.reads(0, "late", &json!(1)).await;
}

#[tokio::test]
async fn a_lone_node_serves_after_a_restart_with_a_seed_of_another_cluster() {
    let (mut cluster, other) = (start(1).await, Cluster::start(1).await);
    write(&other.api(0), "own").await;
    edit(&cluster, |_| {
        format!("seed_node = '{}'", other.nodes[0].address())
    });
    succeeds(&cluster, SINGLE).await;
    cluster.nodes[0].logs(EventCode::SeedRefused).await;
    cluster.reads_seeded_keys(0).await;
    assert!(cluster.nodes[0].stop().await.success());
}

#[tokio::test]
async fn a_lone_node_keeps_serving_if_a_seed_of_another_cluster_answers_later() {
    let (mut own, mut other) = (Cluster::start(1).await, Cluster::start(1).await);
    for cluster in [&mut own, &mut other] {
        write(&cluster.api(0), "own").await;
        assert!(cluster.nodes[0].stop().await.success());
    }
    own.run(0, &other.seed(0)).await;
    own.nodes[0].prints("no seed answers yet").await;
    other.run(0, &[]).await;
    own.nodes[0].logs(EventCode::SeedRefused).await;
    write(&own.api(0), "later").await;
    assert!(own.nodes[0].stop().await.success());
}

#[tokio::test]
async fn a_check_refuses_the_settings_that_a_start_refuses_and_neither_creates_a_directory() {
    for flag in ["--existing-cluster", "--adopt"] {
        let mut cluster = Cluster::empty();
        cluster.prepare(1);
        for flags in [
            vec![flag.to_owned()],
            vec![flag.to_owned(), "--check".to_owned()],
        ] {
            cluster.nodes[0].start(&flags);
            cluster.nodes[0].exits_with(2).await;
        }
        assert!(!cluster.data_dir(0).exists(), "{flag}");
    }
}
