//! What `deploy` does to a machine that fails, and what it leaves on one that works.

use base64::{Engine, engine::general_purpose::STANDARD};
use test_support::command;

use super::site::{Site, programs};

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn a_machine_that_fails_costs_a_message_and_no_other_update() {
    let mut site = Site::new(9).await;
    site.ok("cp -a ring saved").await;
    let nothing = ["Connection refused", "nothing was changed"];
    site.expect("ringmaster token create shop", 3, &nothing)
        .await;
    site.ok("diff -r ring saved").await;

    for number in 1..=9 {
        site.boot(number).await;
    }
    site.ok(r#"
        : > 127.0.0.3/etc/authorized_keys
        sed -i '1i Host 127.0.0.4\n  UserKnownHostsFile /dev/null\nHost 127.0.0.5\n  User guest' ssh_config
        sed -i '1s/^/command="sleep 1000" /' 127.0.0.6/etc/authorized_keys
        sed -i '1s/^/command="echo Please login as ubuntu; exit 142" /' 127.0.0.9/etc/authorized_keys
        ringmaster install ring/nodes/node-1 --root 127.0.0.7
        ringmaster init --dir other node-8=127.0.0.8 --single; ringmaster install other/nodes/node-8 --root 127.0.0.8
        sed -i '1s/^/command="printf greeting; eval \\"$SSH_ORIGINAL_COMMAND\\"" /' 127.0.0.1/etc/authorized_keys"#)
        .await;
    let printed = site
        .expect(
            "ringmaster deploy --overwrite --timeout 15",
            1,
            &["node-1, node-2: files installed"],
        )
        .await;
    for (node, why) in [
        ("node-3", "Permission denied"),
        ("node-4", "Host key verification failed"),
        ("node-5", "sudo: a password is required"),
        ("node-6", "did not finish within 15 s"),
        ("node-7", "has the files of node-1"),
        ("node-8", "belongs to another cluster"),
        ("node-9", "Please login as ubuntu"),
    ] {
        let is_its = |line: &&str| line.starts_with(&format!("{node}: not updated: "));
        assert!(
            printed
                .lines()
                .find(is_its)
                .is_some_and(|line| line.contains(why)),
            "{node}:\n{printed}"
        );
    }
}

#[tokio::test]
#[ignore = "needs root and ssh"]
async fn a_host_in_the_list_of_nodes_stays_text() {
    let site = Site::new(2).await;
    let edit = r#"sed -i 's/"127.0.0.1"/"-oProxyCommand=touch ran"/; s/"127.0.0.2"/"$(touch ran)"/' ring/cluster.toml
        printf '  ProxyCommand false %%h\n' >> ssh_config"#;
    site.ok(edit).await;
    let printed = site.expect("ringmaster deploy", 3, &[]).await;
    assert_eq!(
        printed.matches("is not a host name").count(),
        2,
        "{printed}"
    );
    assert!(!site.path("ran").exists());
}

#[tokio::test]
#[ignore = "needs root, sshd, sudo and strace"]
async fn secrets_are_in_no_argument_list_or_log_and_no_copy_stays() {
    let mut site = Site::new(2).await;
    let strace = "strace -f -qq -v -s 100000 -e trace=execve -o";
    for number in [1, 2] {
        let wrapper = format!(
            "{strace} {}",
            site.path(&format!("trace-{number}")).display()
        );
        site.boot_with(number, programs(), &wrapper.split(' ').collect::<Vec<_>>())
            .await;
    }
    let create = format!("{strace} trace-0 ringmaster token create shop > shop.token");
    let mut seen = site
        .expect(
            &create,
            1,
            &["node-1, node-2: files installed", "sudo systemctl enable"],
        )
        .await;
    seen += &site
        .ok("cat trace-? 127.0.0.?/sshd.log 127.0.0.2/lib/sudo.log")
        .await;
    assert_eq!(
        seen.matches(r#"["ringmaster", "install""#).count(),
        2,
        "both machines are traced"
    );
    for name in [
        "shop.token",
        "ring/console.token",
        "ring/backup.token",
        "ring/keyring",
        "ring/nodes/node-1/ringd/tls/tls.key",
        "ring/nodes/node-2/ringd/tls/tls.key",
    ] {
        let content = site.read(name);
        let secret = content
            .lines()
            .rfind(|line| !line.starts_with("--"))
            .expect("a line");
        assert!(
            !seen.contains(secret) && !seen.contains(&STANDARD.encode(&content)),
            "{name}"
        );
    }
    let readable = "find 127.0.0.?/etc/ringd 127.0.0.?/etc/ringmaster -type f -perm -o=r -printf '%f\n' | sort -u";
    assert_eq!(site.ok(readable).await, "ca.crt\nconfig.toml\nringd.toml\n");

    // also after a refusal
    site.ok("echo '# mine' >> 127.0.0.2/etc/ringd/tokens.toml")
        .await;
    site.expect(
        "ringmaster token revoke shop",
        1,
        &[
            "node-2: not updated: refused: /etc/ringd/tokens.toml",
            "ring/nodes/node-2 has another version",
        ],
    )
    .await;
    site.ok("for n in 1 2; do on $n test ! -e /run/ringmaster-deploy; done")
        .await;
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn a_machine_that_changes_after_its_inspection_is_not_overwritten() {
    let mut site = Site::new(2).await;
    site.boot(1).await;
    site.boot(2).await;
    site.ok(
        "ringmaster token create shop --file ring/tokens.toml; ringmaster deploy; cp -a ring newer
         ringmaster token revoke shop --file newer/tokens.toml; ringmaster init --dir newer",
    )
    .await;
    let _other_deploy = site.spawn(
        "on 1 flock /run/ringmaster-deploy.lock sh -c \"'touch /var/lib/held; until [ -e /var/lib/done ]; do sleep 0.1; done'\"",
    );
    site.until("test -e 127.0.0.1/lib/held").await;
    let deploy = site.spawn("ringmaster deploy --overwrite --timeout 90");
    site.until("grep -e '-> FLOCK' /proc/locks").await;
    site.ok("ringmaster install newer/nodes/node-1 --root 127.0.0.1; touch 127.0.0.1/lib/done")
        .await;
    let ended = command::wait(deploy).await;
    let why = "node-1: not updated: another command has updated the machine meanwhile";
    assert!(
        ended.code == Some(1) && ended.out.contains(why),
        "{ended:?}"
    );
    assert!(
        !site
            .read("127.0.0.1/etc/ringd/tokens.toml")
            .contains("shop")
    );
}
