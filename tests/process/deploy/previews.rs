//! A preview changes nothing, shows no secret, and names what the command then does, also on a machine of the latest release.

use serde_json::Value;

use super::site::Site;

const STATE: &str = "find ring 127.0.0.?/etc -printf '%p %m\\n' -type f -exec sha256sum {} + | sort; ls -A temporary
    for n in 1 2 3; do on $n test ! -e /run/ringmaster-deploy; done";

/// Runs a command with `--dry-run`, and returns all that it printed.
async fn preview(site: &Site, line: &str, code: i32, parts: &[&str]) -> String {
    let before = site.ok(STATE).await;
    let script = format!("TMPDIR=$PWD/temporary ringmaster {line} --dry-run");
    let printed = site.expect(&script, code, parts).await;
    assert_eq!(site.ok(STATE).await, before, "{line}");
    for hidden in [
        "ringmaster_",
        "temporary",
        "/run/",
        site.read("ring/keyring").trim(),
    ] {
        assert!(
            !printed.contains(hidden),
            "{line} prints {hidden}:\n{printed}"
        );
    }
    printed
}

#[tokio::test]
#[ignore = "needs root, sshd, sudo and the released binaries"]
async fn a_preview_changes_nothing_and_is_true() {
    let mut site = Site::with_the_latest_release_on_node_3().await;
    site.ok("mkdir temporary").await;
    let first = [
        "would write /etc/ringd/tokens.toml, ",
        "new tokens: admin",
        "afterwards, start node-3",
    ];
    preview(&site, "deploy", 0, &first).await;
    site.start_nodes(3).await;
    preview(
        &site,
        "deploy",
        0,
        &["node-1, node-2, node-3: no file would change"],
    )
    .await;
    preview(
        &site,
        "token create shop",
        0,
        &["new tokens: shop", "would be valid on 3 of 3"],
    )
    .await;
    preview(
        &site,
        "token revoke metrics",
        0,
        &["removed tokens: metrics", "would be revoked on 3 of 3"],
    )
    .await;
    preview(&site, "token revoke admin", 4, &["admin.token holds"]).await;

    // a write must not follow this link out of the copy
    site.ok(
        r#"on 1 'cd /etc; mv ringd/ringd.toml own.toml; ln -s /etc/own.toml ringd/ringd.toml'
        printf '[limits]\nvalue_bytes = "4MiB"\n' >> ring/settings.toml
        ringmaster token create web --file ring/tokens.toml > web.token
        ringmaster token revoke metrics --file ring/tokens.toml
        sed -i 's/^read = .*/read = ["a:"]/' ring/tokens.toml
        echo '# mine' >> 127.0.0.2/etc/ringd/tokens.toml"#,
    )
    .await;
    let plan = [
        "node-1, node-3: would write /etc/ringd/tokens.toml, limits.value_bytes in /etc/ringd/ringd.toml",
        "node-2: not updated: refused: /etc/ringd/tokens.toml: changed on this machine",
        "new tokens: web",
        "removed tokens: metrics",
        "another expiry: backup",
        "afterwards, apply the settings with: ringmaster restart --rolling --yes",
    ];
    preview(&site, "deploy", 1, &plan).await;
    let deploy = "deploy --overwrite --output json";
    preview(&site, deploy, 0, &[]).await;
    let mut expected = site
        .run(&format!("ringmaster {deploy} --dry-run"))
        .await
        .json();
    let mark = expected
        .as_object_mut()
        .and_then(|all| all.remove("dry_run"));
    assert_eq!(mark, Some(Value::Bool(true)));
    assert_eq!(
        site.run(&format!("ringmaster {deploy}")).await.json(),
        expected
    );

    site.shut_down(3).await;
    site.expect(
        "ringmaster token revoke web --dry-run",
        1,
        &["node-3 may still accept it"],
    )
    .await;
}
