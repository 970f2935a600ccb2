//! `ring/settings.toml` reaches every node.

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
