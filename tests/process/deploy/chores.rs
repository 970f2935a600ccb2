//! The manual's procedures on machines: reboot them in turn, and remove one.

use test_support::markdown::blocks_in;

use super::site::Site;

const RESTART: &str = include_str!("../../../docs/operations/restart.md");
/// Prints how often each machine has rebooted.
const REBOOTS: &str = "for n in 1 2 3; do on $n 'cat /run/boot_id' | tr '\\n' ' '; done";

async fn with_script(site: Site) -> Site {
    let script = blocks_in(RESTART, "Reboot the machines in turn")[0];
    std::fs::write(site.path("reboot-in-turn"), script).expect("written");
    site.until("ringmaster check").await;
    site
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn machines_reboot_in_turn_until_a_node_does_not_return() {
    let site = with_script(Site::running().await).await;
    site.ok("ringmaster put k 0
         while [ ! -e done ]; do ringmaster get k || echo failed; done > reads &
         bash reboot-in-turn || failed=1; touch done; wait; exit ${failed-0}")
        .await;
    assert_eq!(site.ok(REBOOTS).await, "1 1 1 ");
    assert!(!site.read("reads").contains("failed"));

    site.ok("on 2 touch /var/lib/ringd.disabled").await;
    let stopped = ["stopped at node-2: the cluster has not recovered", "FAILED"];
    site.expect("PATIENCE=5 bash reboot-in-turn node-2 node-3", 1, &stopped)
        .await;
    let refused = ["stopped at node-3: the cluster is not healthy"];
    site.expect("bash reboot-in-turn node-3", 1, &refused).await;
    assert_eq!(site.ok(REBOOTS).await, "1 2 1 ");
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn with_one_replica_no_machine_reboots_and_deploy_proposes_a_clean_restart() {
    let site = Site::running().await;
    site.ok("ringmaster replicas 1 --yes --force").await;
    let site = with_script(site).await;
    let refused = ["stopped at node-1: partitions would lose their quorum"];
    site.expect("bash reboot-in-turn", 1, &refused).await;
    assert_eq!(site.ok(REBOOTS).await, "0 0 0 ");

    site.ok(r#"echo 'log_level = "debug"' >> ring/settings.toml
         ringmaster deploy | sed -n 's/^apply the settings with: //p' > apply
         grep -e --clean apply; . ./apply"#)
        .await;
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn a_removed_node_names_its_tokens_and_its_machine_can_return() {
    let mut site = Site::running().await;
    site.boot(4).await;
    site.expect(
        "ringmaster init --redis-port 0 node-4=127.0.0.3:8082; ringmaster deploy",
        4,
        &["node-3 and node-4 are both on 127.0.0.3"],
    )
    .await;
    site.expect("on 1 grep -c 8082 /etc/ringd/ringd.toml", 1, &["0"])
        .await;
    site.ok("ringmaster init node-4=127.0.0.4:8081").await;
    site.start_nodes(4).await;

    let leave = "ringmaster leave node-4 --yes";
    site.expect(leave, 0, &["usually console and backup"]).await;
    let remove = "ringmaster init --remove node-4";
    site.expect(remove, 0, &["the tokens backup and console"])
        .await;
    site.ok("ringmaster deploy; on 4 systemctl stop ringd || true
         on 4 rm -r /etc/ringd /etc/ringmaster /var/lib/ringd
         ringmaster init node-5=127.0.0.4")
        .await;
    site.start_nodes(4).await;
}
