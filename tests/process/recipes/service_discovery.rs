//! The page on service discovery: healthy instances stay in all lists while the cluster fails, and others leave them.

mod site;

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use test_support::{
    cluster::Cluster,
    markdown::{blocks_in, fenced},
    process::{self, require},
    wait::{GENEROUS, eventually, holds},
};
use tokio::time::sleep;

use site::{Instance, PAGE, PUBLISH, REGISTER, Site, address};

/// Twice the TTL of a registration.
const OUTAGE: Duration = Duration::from_secs(20);
/// `publish-service` drops an address after so many reads without it.
const LINGER: usize = 10;
const HEALTHY: [u8; 3] = [7, 8, 9];

/// Runs `fault` on three nodes while requests flow, and checks that no list changes.
async fn keeps_all_instances(fault: impl AsyncFnOnce(&mut Cluster, &Site, &Instance)) {
    let (mut cluster, site) = Site::start(3).await;
    let instances = HEALTHY.map(|host| site.start_instance(host));
    site.lists(&HEALTHY).await;
    let before = site.read("published");
    let fault_and_recovery = async {
        fault(&mut cluster, &site, &instances[0]).await;
        site.has_keys(HEALTHY.len()).await;
        site.publisher_reads(1).await;
    };
    let requests = async {
        loop {
            let checked = site.check_lists(&HEALTHY).await;
            checked.expect("all instances are in use");
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        () = fault_and_recovery => {}
        () = requests => {}
    }
    assert_eq!(site.read("published"), before);
}

/// Ends an outage so that the publisher certainly reads a registry that has other instances, but lacks `late`.
async fn recover_before(late: &Instance, site: &Site, end_outage: impl FnOnce()) {
    late.registrar.signal(Signal::STOP);
    end_outage();
    site.await_reads(1, 1..).await;
    late.registrar.signal(Signal::CONT);
}

#[tokio::test]
#[ignore = "needs root, nginx, prometheus and dnsmasq"]
async fn instances_stay_through_an_outage_of_all_nodes() {
    keeps_all_instances(async |cluster, site, late| {
        for node in &mut cluster.nodes {
            node.kill9();
        }
        sleep(OUTAGE).await;
        let start = || cluster.nodes.iter_mut().for_each(|node| node.start(&[]));
        recover_before(late, site, start).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs root, nginx, prometheus and dnsmasq"]
async fn instances_stay_through_a_loss_of_quorum() {
    keeps_all_instances(async |cluster, site, late| {
        cluster.nodes[0].pause();
        cluster.nodes[1].kill9();
        sleep(OUTAGE).await;
        recover_before(late, site, || cluster.nodes[1].start(&[])).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs root, nginx, prometheus and dnsmasq"]
async fn instances_stay_in_a_clean_restart_and_beside_a_frozen_node() {
    keeps_all_instances(async |cluster, site, _| {
        // the console refuses it while a node of a busy machine is late
        eventually("a clean restart", GENEROUS, async || {
            site.ringmaster(&["restart", "--clean", "--yes"]).await
        })
        .await;
        cluster.nodes[0].pause();
        // long enough for a key to expire, and then to leave the list
        site.publisher_reads(2 * LINGER).await;
    })
    .await;
}

/// Waits for the lists, and prints the delays that the page states.
async fn follows(site: &Site, event: &str, hosts: &[u8]) {
    let began = Instant::now();
    site.publishes(hosts).await;
    let reload = began.elapsed();
    site.lists(hosts).await;
    let all = began.elapsed();
    println!("{event}: reload after {reload:.1?}, all lists after {all:.1?}");
}

#[tokio::test]
#[ignore = "needs root, nginx, prometheus and dnsmasq"]
async fn instances_join_and_leave_with_their_health() {
    let (_cluster, site) = Site::start(3).await;
    let _healthy = site.start_instance(7);
    site.lists(&[7]).await;

    let instance = site.start_instance(8);
    follows(&site, "starts", &[7, 8]).await;
    fs::write(&instance.broken, "").expect("written");
    follows(&site, "returns 500", &[7]).await;
    fs::remove_file(&instance.broken).expect("removed");
    follows(&site, "recovers", &[7, 8]).await;
    instance.server.signal(Signal::STOP);
    follows(&site, "hangs", &[7]).await;
    instance.server.signal(Signal::CONT);
    follows(&site, "recovers", &[7, 8]).await;
    instance.server.signal(Signal::KILL);
    follows(&site, "is killed", &[7]).await;

    let instance = site.start_instance(9);
    follows(&site, "starts", &[7, 9]).await;
    drop(instance);
    follows(&site, "loses its machine", &[7]).await;
}

#[tokio::test]
#[ignore = "needs root, nginx, prometheus and dnsmasq"]
async fn a_successor_is_listed_while_the_old_process_ends() {
    let (_cluster, site) = Site::start(1).await;
    let mut old = site.start_instance(7);
    let old_key = site.has_keys(1).await.remove(0);
    // so that only a delete can remove it
    let renewed = site.ringmaster(&["renew", &old_key, "--ttl", "1h"]).await;
    renewed.expect("renewed");

    let at_same_address = site.start_registrar(7);
    let _at_new_address = site.start_instance(8);
    site.lists(&[7, 8]).await;
    let mut successors = site.has_keys(3).await;
    successors.retain(|key| *key != old_key);
    old.registrar.signal(Signal::TERM);
    eventually("the old process ends", GENEROUS, async || {
        holds(!old.registrar.is_running(), "it runs")
    })
    .await;
    assert_eq!(site.has_keys(2).await, successors);

    at_same_address.signal(Signal::TERM);
    site.lists(&[8]).await;
}

#[tokio::test]
#[ignore = "needs root, nginx, prometheus and dnsmasq"]
async fn the_last_instance_stays_until_another_is_registered() {
    let (_cluster, mut site) = Site::start(1).await;
    let last = site.start_instance(7);
    site.lists(&[7]).await;
    last.registrar.signal(Signal::TERM);
    site.has_keys(0).await;
    site.publisher = None;
    site.start_publisher();
    site.publisher_reads(LINGER).await;
    site.check_lists(&[7]).await.expect("it stays");

    let _next = site.start_instance(8);
    site.lists(&[8]).await;
}

#[tokio::test]
#[ignore = "needs root, nginx, prometheus and dnsmasq"]
async fn a_failed_reload_is_repeated() {
    let (_cluster, site) = Site::start(1).await;
    fs::write(site.path("reload-fails"), "").expect("written");
    let _instance = site.start_instance(7);
    site.publishes(&[7]).await;
    site.publisher_reads(1).await;
    fs::remove_file(site.path("reload-fails")).expect("removed");
    site.lists(&[7]).await;
}

#[tokio::test]
#[ignore = "needs root, nginx, prometheus and dnsmasq"]
async fn only_addresses_reach_the_files() {
    let (_cluster, site) = Site::start(1).await;
    let put = async |key: &str, value: &str| {
        let key = format!("services/web/{key}");
        let stored = site.ringmaster(&["put", &key, value]).await;
        stored.expect("stored");
    };
    for (number, value) in [
        "10.0.0.9:80; } server { listen 81",
        "10.0.0.9:80 backup",
        "10.0.0.9:80\n10.0.0.9:81",
        "10.0.0.9:80\n",
        r#"10.0.0.9:80"], labels: {job: "other"#,
        r#""10.0.0.9:80\u0000""#,
        r#"["10.0.0.9:80"]"#,
        "10.0.0.9 other.internal:80",
        "$(touch injected)",
        "unix:/run/socket",
        "web.example.net:80",
        "10.0.0.256:80",
        "10.0.0.09:80",
        "10.0.0.٩:80",
        "10.0.0.9:0",
        "10.0.0.9:65536",
        "10.0.0.9",
        "null",
    ]
    .into_iter()
    .enumerate()
    {
        put(&number.to_string(), value).await;
    }
    put("key\t\"10.0.0.9:80\"\t", "1").await;
    let _instance = site.start_instance(7);
    site.lists(&[7]).await;
    assert_eq!(site.read("published"), format!("\n{}\n", address(7)));

    // as a client registers it, under a key of its choice
    put("highest", "10.0.0.255:65535").await;
    site.publisher_reads(1).await;
    let list = site.read("lists/web.list");
    assert_eq!(list, format!("10.0.0.255:65535\n{}\n", address(7)));
}

#[test]
#[ignore = "needs shellcheck and systemd-analyze"]
fn the_scripts_and_units_pass_their_linters() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let passes = |linter: &str, args: &[&str]| {
        require(linter);
        let mut command = process::command(linter);
        let ran = command.args(args).current_dir(&dir).output();
        let ran = ran.expect("it runs");
        // `systemd-analyze` only warns of an unknown setting
        assert!(ran.status.success() && ran.stderr.is_empty(), "{ran:?}");
    };
    for (heading, script, unit) in [
        (REGISTER, "register-instance", "register-web.service"),
        (PUBLISH, "publish-service", "publish-service@web.service"),
    ] {
        let path = dir.path().join(script);
        fs::write(&path, blocks_in(PAGE, heading)[0]).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("executable");
        passes("shellcheck", &[script]);
        let text = fenced(PAGE, heading, "ini")[0]
            .replace("/usr/local/bin", &dir.path().display().to_string());
        fs::write(dir.path().join(unit), text).expect("written");
        passes("systemd-analyze", &["verify", &format!("./{unit}")]);
    }
}
