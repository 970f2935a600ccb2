//! Each client trusts the kinds of CA, and the forms of `ca.crt`, that the manual allows and the console accepts.

use std::fs;

use futures_util::future::join_all;
use serde_json::json;
use test_support::{access::AccessFiles, cluster::Cluster, command::ringmaster, openssl::Openssl};

use crate::{
    cases::open,
    driver::{self, ALL, Handle},
};

const NAMES: &str = "-addext subjectAltName=DNS:node.ringd.internal,DNS:localhost,IP:127.0.0.1";

/// The options of `openssl req` for each kind of company CA. The other tests use the CA of `cert create`.
const KINDS: [(&str, &str); 6] = [
    ("P-256", ""),
    (
        "P-384",
        "-newkey ec -pkeyopt ec_paramgen_curve:P-384 -sha384",
    ),
    ("RSA", "-newkey rsa:2048"),
    ("Ed25519", "-newkey ed25519"),
    (
        "name constraints",
        "-addext nameConstraints=critical,permitted;DNS:node.ringd.internal,permitted;DNS:localhost,permitted;IP:127.0.0.0/255.0.0.0",
    ),
    (
        "no key identifiers",
        "-addext basicConstraints=CA:TRUE -addext subjectKeyIdentifier=none -addext authorityKeyIdentifier=none",
    ),
];

/// What a client's CA file may hold, and whether that trusts the node.
fn ca_files(openssl: &Openssl, is_in_all_forms: bool) -> Vec<(&'static str, Vec<u8>, bool)> {
    let (root, other) = (openssl.read("root.crt"), openssl.read("other.crt"));
    let mut files = vec![
        ("the root", openssl.bytes("root.crt"), true),
        ("the issuing CA", openssl.bytes("issuing.crt"), true),
    ];
    if is_in_all_forms {
        files.extend([
            ("both", openssl.bytes("issuing.crt root.crt"), true),
            (
                "an old and a new root",
                openssl.bytes("other.crt root.crt"),
                true,
            ),
            ("a key beside it", openssl.bytes("other.key root.crt"), true),
            (
                "Windows",
                format!("\u{feff}{}", root.replace('\n', "\r\n")).into(),
                true,
            ),
            (
                "a byte-order mark inside",
                format!("{other}\u{feff}{root}").into(),
                true,
            ),
            (
                "no line break between",
                format!("{}{root}", other.trim()).into(),
                true,
            ),
            (
                "a comment in UTF-8",
                format!("# Müller\n{root}").into(),
                true,
            ),
            (
                "a comment in Latin-1",
                [b"# M\xfcller\n", root.as_bytes()].concat(),
                true,
            ),
            ("another root", other.into(), false),
            (
                "another issuing CA of the root",
                openssl.bytes("sibling.crt"),
                false,
            ),
        ]);
    }
    files
}

/// Returns what the console and the clients judge wrongly, for a node with these sources of its three files.
async fn misjudged(
    drivers: &[Handle],
    openssl: &Openssl,
    sources: [&str; 3],
    ca_files: Vec<(&str, Vec<u8>, bool)>,
) -> Vec<String> {
    let files = AccessFiles::create(1);
    for (name, sources) in ["tls.crt", "tls.key", "ca.crt"].into_iter().zip(sources) {
        fs::write(
            files.path(&format!("certs/node-1/{name}")),
            openssl.bytes(sources),
        )
        .expect("written");
    }
    fs::write(files.path("certs/ca.crt"), openssl.bytes(sources[2])).expect("written");
    let cluster = Cluster::start_secure(1, &files).await;
    let endpoints = [format!("127.0.0.1:{}", cluster.nodes[0].port)];
    let (ca, token) = (files.path("client.crt"), files.path("admin.token"));
    let flags = [
        format!("--ca-file={}", ca.display()),
        format!("--token-file={}", token.display()),
    ];
    let mut wrong = Vec::new();
    for (form, content, is_trusted) in ca_files {
        fs::write(&ca, content).expect("written");
        let console = ringmaster(&endpoints, &["list", &flags[0], &flags[1]]).await;
        if (console.code == Some(0)) != is_trusted {
            wrong.push(format!("the console, {form}: {console:?}"));
        }
        for driver in drivers {
            let retry_for = if is_trusted { 60 } else { 0 };
            let settings = json!({"ca_file": ca, "token_file": token, "retry_for": retry_for});
            let client = open(driver, &endpoints, settings).await;
            let read = client.call("get", json!({"key": "a"})).await;
            if read.is_ok() != is_trusted {
                wrong.push(format!("{}, {form}: {read:?}", driver.name()));
            }
        }
    }
    wrong
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install, and openssl"]
async fn python_and_node_also_read_the_trust_settings_of_openssl() {
    let drivers: Vec<Handle> = ALL[1..].iter().copied().map(driver::start).collect();
    let openssl = Openssl::new();
    openssl.root("root", "");
    openssl.node("node", "root", NAMES);
    openssl.run("x509 -in root.crt -addtrust serverAuth -out trusted.crt");
    openssl.run("x509 -in root.crt -addreject serverAuth -out rejected.crt");
    let files = vec![
        ("trusted", openssl.bytes("trusted.crt"), true),
        ("rejected", openssl.bytes("rejected.crt"), false),
    ];
    let sources = ["node.crt", "node.key", "root.crt"];
    let mut wrong = misjudged(&drivers, &openssl, sources, files).await;
    wrong.retain(|line| !line.starts_with("the console, trusted"));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install, and openssl"]
async fn the_clients_trust_what_the_console_trusts() {
    let drivers = ALL.map(driver::start);
    let of_companies = join_all(KINDS.map(async |(kind, options)| {
        let openssl = Openssl::new();
        openssl.root("root", options);
        openssl.root("other", "");
        openssl.intermediate("issuing", "root", options);
        openssl.intermediate("sibling", "root", "");
        openssl.node("node", "issuing", NAMES);
        let sources = ["node.crt issuing.crt", "node.key", "root.crt"];
        let files = ca_files(&openssl, options.is_empty());
        (kind, misjudged(&drivers, &openssl, sources, files).await)
    }));
    let mut wrong = of_companies.await;

    let openssl = Openssl::new();
    openssl.node("node", "", NAMES);
    let files = vec![("itself", openssl.bytes("node.crt"), true)];
    let sources = ["node.crt", "node.key", "node.crt"];
    wrong.push((
        "self-signed",
        misjudged(&drivers, &openssl, sources, files).await,
    ));
    wrong.retain(|(_, wrong)| !wrong.is_empty());
    assert!(wrong.is_empty(), "{wrong:#?}");
}
