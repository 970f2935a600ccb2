//! `ring/settings.toml` reaches every node, whichever release its machine has.

use test_support::released::V0_7_0;

use super::site::Site;

const EDIT: &str = r#"printf '[limits]\nvalue_bytes = "4MiB"\n' >> ring/settings.toml"#;
const APPLY: &str = "apply the settings with: ringmaster restart --rolling --yes\n";

async fn value_bytes(site: &Site, number: u8) -> String {
    let status = format!("ringmaster -e 127.0.0.{number}:8081 status -o json");
    site.ok(&format!(
        r#"{status} | jq -j '.node.uniform["limits.value_bytes"]'"#
    ))
    .await
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn one_edit_reaches_all_nodes_and_a_node_that_is_added_later() {
    let mut site = Site::running().await;
    site.ok(EDIT).await;
    let updated = "node-1, node-2, node-3: updated limits.value_bytes";
    site.expect("ringmaster deploy", 0, &[updated, APPLY]).await;
    assert_eq!(value_bytes(&site, 2).await, "1048576", "nothing restarts");
    site.expect("ringmaster deploy", 0, &[APPLY]).await;
    site.ok("ringmaster restart --rolling --yes --pause 0")
        .await;

    site.boot(4).await;
    site.ok("ringmaster init node-4=127.0.0.4").await;
    site.start_nodes(4).await;
    for number in 1..=4 {
        assert_eq!(value_bytes(&site, number).await, "4194304");
    }
    assert_eq!(
        site.run("ringmaster deploy").await.out,
        "tokens confirmed by 4 of 4 nodes\n"
    );
}

#[tokio::test]
#[ignore = "needs root, sshd, sudo and the released binaries"]
async fn earlier_release_without_deploy_on_the_machines_and_on_another_workstation() {
    let released = V0_7_0.programs().ringmaster;
    let mut site = Site::new(3).await;
    site.boot(1).await;
    for number in [2, 3] {
        site.boot_with(number, released.parent().expect("a directory"), &[])
            .await;
    }
    let old = released.display();
    site.ok(&format!(
        "rm -r ring; {old} init node-1=127.0.0.1 node-2=127.0.0.2 node-3=127.0.0.3
         for n in 1 2 3; do
           {old} install ring/nodes/node-$n --root 127.0.0.$n; on $n systemctl enable --now ringd
         done
         cp -a ring older; ringmaster wait --members 3 --timeout 90
         ringmaster token create shop > shop.token"
    ))
    .await;
    assert_eq!(site.accepting("shop").await, [1, 2, 3]);
    site.expect("ringmaster token list", 1, &["node-2 is too old", "1/3"])
        .await;
    site.ok("ringmaster token revoke shop").await;
    assert!(site.accepting("shop").await.is_empty());
    let from_older = format!(
        "{old} token create web --file older/tokens.toml > web.token; {old} init --dir older
         ringmaster deploy --dir older"
    );
    site.expect(&from_older, 4, &["another copy"]).await;

    site.expect(&format!("{EDIT}; ringmaster deploy"), 0, &[APPLY])
        .await;
    site.ok(&format!(
        "{old} init --redis-port 6379; grep value_bytes ring/nodes/node-2/ringd/ringd.toml"
    ))
    .await;
    site.expect("ringmaster deploy", 0, &["updated redis_port\n", APPLY])
        .await;
}
