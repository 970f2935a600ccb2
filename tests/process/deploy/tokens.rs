//! A revocation that exits with 0 holds on every member, and any other names the members in doubt.

use std::{os::unix::fs::PermissionsExt, sync::Arc};

use test_support::{
    client::provider,
    redis::{Redis, Resp},
    released::LATEST,
};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, pem::PemObject},
    },
};

use super::site::Site;

const CREATE: &str = "ringmaster token create shop --write shop: > shop.token";
const NONE: [u8; 0] = [];

async fn redis(site: &Site) -> anyhow::Result<Redis<TlsStream<TcpStream>>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(site.path("ring/ca.crt"))?)?;
    let config = ClientConfig::builder_with_provider(provider().into())
        .with_safe_default_protocol_versions()?;
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let tcp = TcpStream::connect("127.0.0.3:6379").await?;
    let stream = TlsConnector::from(Arc::new(config)).connect("127.0.0.3".try_into()?, tcp);
    Ok(Redis::over(stream.await?))
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn a_revoked_token_is_refused_by_every_member_also_on_open_connections() {
    let site = Site::running().await;
    site.expect(CREATE, 0, &["shop is valid on 3 of 3 members"])
        .await;
    let file = site.path("shop.token").metadata().expect("it exists");
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    let row = "ringmaster token list | tr -s ' ' | grep ^shop";
    site.expect(row, 0, &["shop write shop: never none in ", " 3/3"])
        .await;
    assert_eq!(site.accepting("shop").await, [1, 2, 3]);
    let refused = site.get(1, "shop", "/api/v1/tokens").await;
    assert_eq!(refused.status(), 403);
    let last_use =
        r#"ringmaster token list -o json | jq -e '.tokens[] | select(.name == "shop").last_use'"#;
    site.ok(last_use).await;

    let mut redis = redis(&site).await.expect("connected");
    let auth = format!("AUTH {}", site.read("shop.token").trim());
    assert_eq!(redis.call(&auth).await, Resp::ok());
    assert_eq!(redis.call("SET shop:1 a").await, Resp::ok());
    let watch = site.get(2, "shop", "/api/v1/watch?prefix=shop:").await;
    assert_eq!(watch.status(), 200);

    let revoke = "ringmaster token revoke shop";
    site.expect(revoke, 0, &["shop is revoked on 3 of 3 members"])
        .await;
    assert_eq!(site.accepting("shop").await, NONE);
    assert!(redis.call("GET shop:1").await.is_error("NOAUTH"));
    let events = watch.text().await.expect("the watch ends");
    assert!(events.contains("NOT_AUTHENTICATED"), "{events}");
    site.expect(row, 1, &[]).await;
    site.expect("ringmaster token revoke shpo", 4, &["has no token shpo"])
        .await;
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn an_older_copy_of_the_directory_brings_no_revoked_token_back() {
    let site = Site::running().await;
    site.ok(&format!(
        "{CREATE}; cp -a ring older; cp -a ring older.saved; ringmaster token revoke shop"
    ))
    .await;
    let why = ["another copy of older has updated node-1, node-2, node-3"];
    site.expect(
        "ringmaster token create web --dir older > web.token",
        4,
        &why,
    )
    .await;
    site.ok("diff -r older older.saved; test ! -s web.token")
        .await;
    // with a change of its own, the older copy has the higher serial
    site.ok(
        "ringmaster token create web --file older/tokens.toml > web.token
         sed -i 's/^serial = .*/serial = 9999999999/' older/cluster.toml
         ringmaster init --dir older",
    )
    .await;
    site.expect("ringmaster deploy --dir older", 4, &why).await;
    assert_eq!(site.accepting("shop").await, NONE);

    let install = "ringmaster install older/nodes/node-3 --root 127.0.0.3";
    site.expect(install, 4, &["lacks their changes"]).await;
    site.ok(&format!("{install} --overwrite")).await;
    site.expect("ringmaster deploy", 4, &["has updated node-3,"])
        .await;
    site.expect("ringmaster deploy --overwrite", 0, &["tokens.toml.old"])
        .await;
    assert_eq!(site.accepting("shop").await, NONE);
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn a_token_that_was_revoked_on_one_machine_stays_revoked() {
    let site = Site::running().await;
    site.ok(CREATE).await;
    site.ok("cd 127.0.0.2/etc/ringd; ringmaster token revoke shop --file tokens.toml")
        .await;
    site.expect("ringmaster deploy --overwrite", 0, &["revoked token shop"])
        .await;
    assert_eq!(site.accepting("shop").await, NONE);
}

#[tokio::test]
#[ignore = "needs root, sshd, sudo, git and the released binaries"]
async fn neither_a_merge_nor_an_older_clone_revives_a_token() {
    let site = Site::with_the_latest_release_on_node_3().await;
    site.start_nodes(3).await;
    let old = LATEST.programs().ringmaster.display().to_string();
    site.ok(r"for name in web shop; do ringmaster token create $name --file ring/tokens.toml > $name.token; done
        ringmaster deploy; cd ring; git init -b main; git config user.name a; git config user.email a@example.net
        git add -A; git commit -m first; git branch billing; cd ..; git clone -c core.autocrlf=true ring older
        ringmaster token revoke shop; cd ring; git add -A; git commit -m revoke; git checkout billing; cd ..
        ringmaster token create billing --file ring/tokens.toml > billing.token; ringmaster init
        cd ring; git commit -am billing; git checkout main; ! git merge billing")
        .await;
    site.expect("ringmaster deploy", 4, &["has a conflict of a Git merge"])
        .await;
    let keep_both = r"git -C ring checkout --theirs cluster.toml; sed -i '/^[<=>]\{7\}/d' ring/tokens.toml
        grep -F '[shop]' ring/tokens.toml; ringmaster deploy";
    let parts = [
        "had the revoked token shop again",
        "node-1, node-2, node-3: new tokens: billing",
    ];
    site.expect(keep_both, 0, &parts).await;
    assert_eq!(site.accepting("shop").await, NONE);
    assert_eq!(site.accepting("billing").await, [1, 2, 3]);

    site.ok("ringmaster token revoke web; ringmaster token create web > web-2.token")
        .await;
    assert_eq!(site.accepting("web-2").await, [1, 2, 3]);
    // the released console repeats a revocation, and keeps the list
    site.ok(&format!("{old} token revoke shop; {old} token revoke billing; {old} deploy; grep ' web$' ring/.revoked"))
        .await;
    let again = "ringmaster token create billing --file ring/tokens.toml > billing-2.token; ringmaster deploy";
    site.expect(again, 0, &["new tokens: billing"]).await;
    assert_eq!(site.accepting("billing").await, NONE);
    assert_eq!(site.accepting("billing-2").await, [1, 2, 3]);

    site.expect(
        "ringmaster deploy --dir older",
        4,
        &["another copy", "closed older to other users"],
    )
    .await;
    // one machine with the list is enough, and it runs the latest release
    let overwrite =
        "rm 127.0.0.[12]/etc/ringmaster/.revoked; ringmaster deploy --dir older --overwrite";
    site.expect(overwrite, 0, &["revoked token shop", "revoked token web"])
        .await;
    for token in ["shop", "web"] {
        assert_eq!(site.accepting(token).await, NONE, "{token}");
    }
    site.ok("cmp 127.0.0.{1,3}/etc/ringmaster/.revoked").await;
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn a_machine_that_missed_a_revocation_is_named_until_it_is_updated() {
    let mut site = Site::running().await;
    site.ok(CREATE).await;
    site.shut_down(3).await;
    let missed = [
        "revoked on 2 of 3 members",
        "node-3 may still accept it",
        "Connection refused",
    ];
    // a repeated revocation is no unknown name
    site.expect("ringmaster token revoke shop", 1, &missed)
        .await;
    site.ok(
        "(ringmaster token revoke shop || :) | sed -n 's/^to block it.*: //p' > block; . ./block",
    )
    .await;
    site.expect(
        "ringmaster token list",
        1,
        &["node-3 is unreachable", "unknown", "2/3"],
    )
    .await;

    site.boot(3).await;
    site.ok("on 3 systemctl enable --now ringd; ringmaster wait --members 3")
        .await;
    assert_eq!(site.accepting("shop").await, [3]);
    site.until("(ringmaster check || :) | grep 'FAILED *settings_agree'")
        .await;
    site.expect("ringmaster token list", 0, &["shop is only on node-3"])
        .await;
    // the series of the alert RingdNodesDiffer
    let series = async |number| {
        let metrics = site
            .get(number, "ring/metrics", "/metrics")
            .await
            .text()
            .await
            .expect("text");
        let line = metrics
            .lines()
            .find(|line| line.starts_with(r#"ringd_uniform_info{setting="tokens""#));
        line.expect("it has the series").to_owned()
    };
    assert_eq!(series(1).await, series(2).await);
    assert_ne!(series(1).await, series(3).await);

    site.expect(
        "ringmaster deploy",
        0,
        &["node-3: updated /etc/ringd/tokens.toml"],
    )
    .await;
    assert_eq!(site.accepting("shop").await, NONE);
    assert_eq!(series(1).await, series(3).await);
    site.expect("ringmaster token revoke shop", 0, &["3 of 3"])
        .await;
}

#[tokio::test]
#[ignore = "needs root, sshd and sudo"]
async fn a_successful_install_is_no_proof_that_a_member_refuses_a_token() {
    let site = Site::running().await;
    let restart_with = |edit: &str| {
        format!(
            "on 3 systemctl stop ringd; sed -i '{edit}' 127.0.0.3/etc/ringd/ringd.toml
             on 3 systemctl enable --now ringd; ringmaster wait --members 3"
        )
    };
    site.ok(&format!(
        "{CREATE}; cp -p 127.0.0.3/etc/ringd/{{tokens,other}}.toml"
    ))
    .await;
    let (revoke, doubt) = (
        "ringmaster token revoke shop --timeout 10",
        "node-3 may still accept it",
    );
    let create = |name: &str| format!("ringmaster token create {name} --timeout 10 > {name}.token");

    site.ok(&restart_with("s/tokens.toml/other.toml/")).await;
    site.expect(revoke, 1, &[doubt, "tokens_file"]).await;
    site.expect(&create("web"), 1, &["valid on 2 of 3", "tokens_file"])
        .await;
    assert_eq!(site.accepting("shop").await, [3]);
    assert_eq!(site.accepting("web").await, [1, 2]);

    site.ok(&restart_with(
        "s/other.toml/tokens.toml/; 1i enforce_access = false",
    ))
    .await;
    site.expect(revoke, 1, &[doubt, "enforce_access = false"])
        .await;
    assert_eq!(site.accepting("shop").await, [3]);

    site.ok("on 3 systemctl stop ringd").await;
    site.expect(
        "ringmaster token revoke shop",
        1,
        &[doubt, "node-3: not running"],
    )
    .await;

    site.ok("ringmaster init --remove node-3").await;
    site.expect(revoke, 1, &[doubt, "cluster.toml lacks this member"])
        .await;
    site.expect(
        &create("cart"),
        1,
        &["valid on 2 of 3", "cluster.toml lacks"],
    )
    .await;
}
