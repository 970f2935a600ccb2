//! Staging and production have the same name and the same CA. Every way of naming one of them is obeyed or refused.

use futures_util::{StreamExt, stream};

use super::site::Site;
use crate::console::subcommands::{self, FILES, Target};

const STAGING: &str = "127.0.0.1";
const PRODUCTION: &str = "127.0.0.2";

/// Scripts run in the directory of staging.
const PRELUDE: &str = "unset RINGMASTER_CONFIG; site=$PWD; prod=$site/prod/ring; cd staging";

/// What precedes a subcommand to name production.
#[rustfmt::skip]
const WAYS: [&str; 11] = [
    "ringmaster --config $prod/config.toml",
    "ringmaster --config $prod/config.toml --cluster ring",
    "ringmaster -e 127.0.0.2:8081 --ca-file $prod/ca.crt --token-file $prod/admin.token",
    "RINGMASTER_CONFIG=ring/config.toml ringmaster --config $site/linked/ringmaster/config.toml",
    "RINGMASTER_CONFIG=$prod/config.toml ringmaster",
    "RINGMASTER_CONFIG=$site/127.0.0.2/etc/ringmaster/config.toml ringmaster",
    "XDG_CONFIG_HOME=$site/linked RINGMASTER_CLUSTER=ring ringmaster",
    "RINGMASTER_ENDPOINTS=127.0.0.2:8081 RINGMASTER_CA_FILE=$prod/ca.crt RINGMASTER_TOKEN_FILE=$prod/admin.token ringmaster",
    "XDG_CONFIG_HOME=$site/linked ringmaster",
    "ringmaster --config $site/both.toml",
    "RINGMASTER_ENDPOINTS=127.0.0.1:8081 ringmaster --config $prod/config.toml",
];

/// These name both clusters with the same rank, before and after the subcommand.
const IN_DOUBT: [(&str, &str); 5] = [
    (
        "RINGMASTER_ENDPOINTS=127.0.0.2:8081 RINGMASTER_CONFIG=ring/config.toml ringmaster",
        "",
    ),
    (
        "RINGMASTER_ENDPOINTS=127.0.0.1:8081 RINGMASTER_CLUSTER=ring ringmaster --config $prod/config.toml",
        "",
    ),
    (
        "ringmaster --config ring/config.toml",
        "--config $prod/config.toml",
    ),
    (
        "ringmaster --config $site/both.toml --cluster staging",
        "--cluster prod",
    ),
    ("ringmaster -e 127.0.0.1:8081", "-e 127.0.0.2:8081"),
];

struct Clusters(Site);

impl Clusters {
    /// Each has one node. Both accept `ops.token`, and have their own tokens `t1` to `t6`.
    async fn start() -> Self {
        let mut site = Site::new(2).await;
        site.boot(1).await;
        site.boot(2).await;
        site.ok(r#"unset RINGMASTER_CONFIG; umask 077; ringmaster token create ops --file shared.toml > ops.token
            n=0; for name in staging prod; do
              n=$((n + 1)); mkdir -p $name/ring; cp ring/ca.* $name/ring; cp shared.toml $name/ring/tokens.toml
              ringmaster init --dir $name/ring --single node-1=127.0.0.$n
              for t in t{1..6}; do ringmaster token create $t --file $name/ring/tokens.toml > $name/$t.token; done
              ringmaster deploy --dir $name/ring; on $n systemctl enable --now ringd
              ringmaster --config $name/ring/config.toml wait --members 1
              printf '[clusters.%s]\nendpoints = ["127.0.0.%s:8081"]\nca_file = "ring/ca.crt"\ntoken_file = "%s/ring/admin.token"\n' \
                $name $n $name >> both.toml
            done
            sed -i '1i default = "prod"' both.toml
            mkdir -p linked/ringmaster; ln -s ../../prod/ring/config.toml linked/ringmaster"#)
            .await;
        Self(site)
    }

    async fn expect(&self, script: &str, code: i32, parts: &[&str]) -> String {
        self.0
            .expect(&format!("{PRELUDE}\n{script}"), code, parts)
            .await
    }

    /// Whether staging and production accept their tokens of this name.
    async fn accept(&self, name: &str) -> [bool; 2] {
        let accepts = async |number, dir| {
            let token = format!("{dir}/{name}");
            self.0.get(number, &token, "/api/v1/status").await.status() == 200
        };
        [accepts(1, "staging").await, accepts(2, "prod").await]
    }
}

#[tokio::test]
#[ignore = "needs root, sshd, sudo and strace"]
async fn every_subcommand_connects_to_the_named_cluster_or_says_why_not() {
    let clusters = Clusters::start().await;
    clusters.expect(FILES, 0, &[]).await;
    let no_default = "sed 1d $site/both.toml > named.toml; ringmaster --config named.toml status";
    clusters
        .expect(no_default, 2, &["has no default cluster"])
        .await;
    // ends the command at its first connection, so that it changes nothing
    let traced = "USER=root strace -f -qq -e trace=connect -e inject=connect:error=EPERM:signal=KILL ringmaster";
    for (target, _, line) in subcommands::all() {
        let (own, command) = line.split_at(line.find(" -- ").unwrap_or(line.len()));
        let run = async |before: &str, after: &str| {
            let before = before.replacen(" ringmaster", &format!(" {traced}"), 1);
            let script = format!("{PRELUDE}\n{before} {own} {after}{command}");
            clusters.0.run(&script).await.err
        };
        match target {
            Target::Endpoints => {
                let named = WAYS.map(|way| (way, "", false));
                let in_doubt = IN_DOUBT.map(|(before, after)| (before, after, true));
                let check = async |(before, after, is_refused): (&str, &str, bool)| {
                    let printed = run(&format!(" {before}"), after).await;
                    let connects_to = |host| printed.contains(&format!("inet_addr(\"{host}\")"));
                    assert!(
                        connects_to(PRODUCTION) != is_refused
                            && !connects_to(STAGING)
                            && printed.contains("Usage:") == is_refused,
                        "{before} {line} {after}:\n{printed}"
                    );
                };
                stream::iter(named.into_iter().chain(in_doubt))
                    .for_each_concurrent(2, check)
                    .await;
            }
            Target::Files | Target::Nothing if !line.starts_with("demo") => {
                let script = format!("ringmaster -e {PRODUCTION}:8081 {line}");
                clusters.expect(&script, 2, &["omit --endpoint"]).await;
            }
            _ => {}
        }
    }
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn the_directory_is_not_changed_while_another_cluster_is_named() {
    let clusters = Clusters::start().await;
    let state = "find ring $prod $site/127.0.0.?/etc -type f -exec sha256sum {} + | sort";
    let before = clusters.expect(state, 0, &[]).await;
    for (_, _, line) in subcommands::all().filter(|(target, ..)| *target == Target::Directory) {
        for way in WAYS {
            clusters
                .expect(&format!("{way} {line}"), 2, &["--dir"])
                .await;
        }
    }
    for before in [
        IN_DOUBT[0].0,
        IN_DOUBT[1].0,
        "ringmaster --config typo.toml",
    ] {
        clusters
            .expect(&format!("{before} token revoke t1"), 2, &["--dir=ring"])
            .await;
    }
    let silent = "RINGMASTER_ENDPOINTS=127.0.0.9:9000 ringmaster token revoke t1 --dry-run";
    clusters.expect(silent, 2, &["may name"]).await;
    let both = "ringmaster --config $prod/config.toml deploy --dir ring";
    clusters.expect(both, 2, &["omit --config"]).await;
    let inside = "cd ring; RINGMASTER_CONFIG=$prod/config.toml ringmaster token revoke t1";
    clusters.expect(inside, 4, &["with --dir"]).await;
    let below = "mkdir notes; cd notes; XDG_CONFIG_HOME=$site/linked ringmaster token revoke t1";
    clusters.expect(below, 4, &["with --dir"]).await;
    assert_eq!(clusters.expect(state, 0, &[]).await, before);

    let tunnel = r#"$RINGMASTER_SSH -fN -L 127.0.0.9:9000:127.0.0.1:8081 127.0.0.1 &>/dev/null
        printf 'default = "test"\n[clusters.test]\nendpoints = ["127.0.0.9:9000"]\nca_file = "ring/ca.crt"\ntoken_file = "t6.token"' > tunnel.toml
        RINGMASTER_CONFIG=tunnel.toml ringmaster"#;
    for (name, way) in [
        (
            "t1",
            "ringmaster --config $site/127.0.0.1/etc/ringmaster/config.toml token revoke t1",
        ),
        ("t2", &format!("{tunnel} token revoke t2")),
        (
            "t3",
            "RINGMASTER_CONFIG=$prod/config.toml ringmaster token revoke t3 --dir ring",
        ),
        (
            "t4",
            "cd $site/linked; ringmaster --config ../staging/ring/config.toml token revoke t4",
        ),
    ] {
        let parts = [
            "cluster ring at 127.0.0.1:8081, from the directory ",
            "revoked on 1 of 1",
        ];
        let printed = clusters.expect(way, 0, &parts).await;
        assert!(!printed.contains("warning"), "{way}: {printed}");
        assert_eq!(clusters.accept(name).await, [false, true], "{way}");
    }

    let restart = "echo 'log_level = \"debug\"' >> ring/settings.toml; export RINGMASTER_ENDPOINTS=127.0.0.2:8081
        ringmaster deploy --dir ring | sed -n 's/^apply the settings with: //p' > restart; eval \"$(cat restart) --dry-run\"";
    clusters
        .expect(
            restart,
            0,
            &["cluster ring at 127.0.0.1:8081, from --cluster"],
        )
        .await;

    let takeover = "ringmaster init node-1=127.0.0.2; ringmaster deploy --overwrite";
    clusters
        .expect(takeover, 3, &["127.0.0.2 belongs to another cluster"])
        .await;
    assert_eq!(clusters.accept("t5").await, [true, true]);
}
