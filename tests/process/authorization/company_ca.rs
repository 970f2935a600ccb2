//! Nodes with the certificates of a company: an issuing CA below a root, and clients that have only the root.

use std::fs;

use reqwest::Method;
use ringmaster_shared::event::EventCode;
use rustix::process::Signal;
use test_support::{
    access::AccessFiles,
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    load::{GENTLE, Load},
    openssl::Openssl,
    wait::{GENEROUS, eventually, holds, same},
};

const NAMES: &str = "-addext subjectAltName=DNS:node.ringd.internal,DNS:localhost,IP:127.0.0.1";

struct Company {
    openssl: Openssl,
    files: AccessFiles,
    nodes: usize,
}

impl Company {
    /// The nodes have a certificate of the issuing CA `old`, laid out as cert-manager does.
    fn new(nodes: usize) -> Self {
        let (openssl, files) = (Openssl::new(), AccessFiles::create(nodes));
        openssl.root("root", "");
        for ca in ["old", "new"] {
            openssl.intermediate(ca, "root", "-subj /CN=Issuing");
            openssl.node(&format!("of-{ca}"), ca, NAMES);
        }
        fs::copy(openssl.path("root.crt"), files.path("certs/ca.crt")).expect("copied");
        let company = Self {
            openssl,
            files,
            nodes,
        };
        company.install("ca.crt", "root.crt");
        company.install("tls.crt", "of-old.crt old.crt");
        company.install("tls.key", "of-old.key");
        company
    }

    fn install(&self, name: &str, sources: &str) {
        for n in 1..=self.nodes {
            let to = self.files.path(&format!("certs/node-{n}/{name}"));
            fs::write(to, self.openssl.bytes(sources)).expect("written");
        }
    }

    async fn start(&self) -> Cluster {
        let mut cluster = Cluster::empty();
        for n in 1..=self.nodes {
            let seeds = cluster.first_seed();
            let index = cluster.prepare(1);
            // without a terminal, SIGHUP loads the files
            let supervised = ["env", "--default-signal=HUP", "setsid"].map(String::from);
            cluster.nodes[index].add_wrapper(supervised.into());
            cluster.nodes[index].enforce_access(&self.files, n);
            cluster.run(index, &seeds).await;
        }
        cluster.agree().await;
        cluster
    }

    /// Waits until `check` prints all of `texts`; returns its exit code.
    async fn check_prints(&self, cluster: &Cluster, texts: &[&str]) -> Option<i32> {
        let ca = format!("--ca-file={}", self.files.path("certs/ca.crt").display());
        let token = format!("--token-file={}", self.files.path("admin.token").display());
        eventually("the lines of check", GENEROUS, async || {
            let check = ringmaster(&endpoints(cluster), &["check", &ca, &token]).await;
            holds(
                texts.iter().all(|text| check.out.contains(text)),
                check.out.clone(),
            )?;
            Ok(check.code)
        })
        .await
    }
}

/// One node after the other loads its files. `step` counts the calls, from 1.
async fn reload(cluster: &Cluster, step: usize) {
    for api in cluster.apis() {
        api.signal(Signal::HUP).await;
        eventually("new certificates are in use", GENEROUS, async || {
            let loaded = api.events(&[EventCode::CertificateLoaded]).await?;
            same("times", &loaded.len(), &step)
        })
        .await;
        // a read from all replicas needs each connection of this node
        eventually("all nodes accept this one", GENEROUS, async || {
            let path = "/api/v1/data/probe?consistency=all";
            same(
                "status",
                &api.send(Method::GET, path, None).await?.status,
                &404,
            )
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn the_issuing_ca_is_replaced_without_a_failed_request() {
    let company = Company::new(3);
    let cluster = company.start().await;
    let load = Load::start(&cluster.apis(), GENTLE);
    company.install("ca.crt", "root.crt old.crt new.crt");
    reload(&cluster, 1).await;
    company.install("tls.crt", "of-new.crt new.crt");
    company.install("tls.key", "of-new.key");
    reload(&cluster, 2).await;
    company.install("ca.crt", "root.crt");
    reload(&cluster, 3).await;
    load.end_without_loss().await;
    company
        .check_prints(&cluster, &["3 nodes agree on tokens"])
        .await;
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_node_does_not_restart_into_a_certificate_that_the_others_would_refuse() {
    let company = Company::new(1);
    let cluster = company.start().await;
    let (api, order) = (cluster.api(0), serde_json::json!({"check_only": true}));
    let preflight = async || {
        let reply = api.send(Method::POST, "/api/v1/admin/restart", Some(&order));
        reply.await.expect("a response")
    };
    company.install("tls.crt", "of-new.crt new.crt");
    company.install("tls.key", "of-new.key");
    let refused = preflight().await;
    assert_eq!(refused.status, 409);
    assert!(
        refused.text().contains("new issuing CA"),
        "{}",
        refused.text()
    );
    company.install("ca.crt", "root.crt old.crt new.crt");
    assert_eq!(preflight().await.status, 200);
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn an_expired_root_and_an_expired_token_in_use_are_named() {
    let company = Company::new(1);
    let Company { openssl, files, .. } = &company;
    // only `openssl ca` sets dates in the past
    let config = "[ca]\ndefault_ca=d\n[d]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\n\
                  default_md=sha256\npolicy=p\ncopy_extensions=copy\n[p]\nCN=supplied\n";
    fs::write(openssl.path("ca.cnf"), config).expect("written");
    fs::write(openssl.path("index"), "").expect("written");
    openssl.run("x509 -x509toreq -copy_extensions copy -in root.crt -key root.key -out root.csr");
    openssl.run(
        "ca -batch -config ca.cnf -selfsign -keyfile root.key -in root.csr -out ended.crt \
         -startdate 20200101000000Z -enddate 20210101000000Z",
    );
    company.install("ca.crt", "ended.crt");
    files.add_token("shop", &["--expires", "9000-01-01"]);
    let tokens = fs::read_to_string(files.path("tokens.toml")).expect("read");
    let tokens = tokens.replace("9000-01-01", "2020-12-31");
    fs::write(files.path("tokens.toml"), tokens).expect("written");
    let cluster = company.start().await;
    let api = cluster.api(0);
    let metrics = async || {
        let reply = api.send(Method::GET, "/metrics", None).await;
        String::from_utf8(reply.expect("response").body).expect("text")
    };

    let ca = "\"CN=root\" expired at 2021-01-01";
    let code = company
        .check_prints(&cluster, &["FAILED  access_enforced", ca])
        .await;
    assert_eq!(code, Some(1));
    let text = metrics().await;
    for line in [
        "ringd_certificate_expiry_seconds 1609459200\n",
        "ringd_chain_expiry_seconds{file=\"ca.crt\",subject=\"CN=root\"} 1609459200\n",
    ] {
        assert!(text.contains(line), "no {line}: {text}");
    }
    assert!(!text.contains("ringd_token_expiry_seconds"), "{text}");

    // the expired certificate is still listed beside the renewed one
    company.install("ca.crt", "ended.crt root.crt");
    reload(&cluster, 1).await;
    company
        .check_prints(&cluster, &["every node requires TLS and tokens"])
        .await;

    let shop = Api::secure(files.client(Some("shop")), cluster.nodes[0].port);
    assert_eq!(shop.read("k").await.expect("response").status, 401);
    let code = company
        .check_prints(&cluster, &["The token shop expired at 2021-01-01"])
        .await;
    assert_eq!(code, Some(1));
    let line = "ringd_token_expiry_seconds{token=\"shop\"} 1609459200\n";
    assert!(metrics().await.contains(line));
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_clean_restart_with_new_processes_changes_the_issuing_ca_of_all_nodes() {
    let company = Company::new(2);
    let mut cluster = company.start().await;
    company.install("tls.crt", "of-new.crt new.crt");
    company.install("tls.key", "of-new.key");
    let ca = format!("--ca-file={}", company.files.path("certs/ca.crt").display());
    let token = format!(
        "--token-file={}",
        company.files.path("admin.token").display()
    );
    let restart = ["restart", "--clean", "--processes", "--yes", &ca, &token];
    let ended = ringmaster(&endpoints(&cluster), &restart).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    cluster.agree().await;
}
