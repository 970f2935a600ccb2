use std::{collections::BTreeMap, os::unix::fs::MetadataExt, path::Path, process::Command};

use clap::Parser;
use jiff::ToSpan;
use ringmaster_ops::setup::Refused;
use tokio_rustls::rustls::{
    RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::WebPkiClientVerifier,
    sign::CertifiedKey,
};
use x509_parser::parse_x509_certificate;

use super::*;
use crate::cli::args::{Cli, Verb};

/// Runs `cert create` with these words in `dir`.
fn run_in(dir: &Path, words: &str) -> anyhow::Result<Written> {
    run_at(dir, words, Timestamp::now())
}

fn run_at(dir: &Path, words: &str, now: Timestamp) -> anyhow::Result<Written> {
    let dir = dir.to_str().expect("UTF-8");
    let line = ["ringmaster", "cert", "create", "--dir", dir];
    let cli = Cli::try_parse_from(line.into_iter().chain(words.split_whitespace()));
    match cli.expect("valid").verb {
        Some(Verb::Cert(CertVerb::Create(args))) => create(&args, now),
        other => panic!("{other:?}"),
    }
}

fn refusal(dir: &Path, words: &str) -> String {
    let error = run_in(dir, words).expect_err("refused");
    assert!(error.is::<Refused>(), "{error:?}");
    error.to_string()
}

/// The files below `dir`, by their paths.
fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("readable") {
        let path = entry.expect("readable").path();
        let name = path
            .file_name()
            .expect("a name")
            .to_string_lossy()
            .into_owned();
        if path.is_dir() {
            let below = files(&path).into_iter();
            found.extend(below.map(|(path, content)| (format!("{name}/{path}"), content)));
        } else {
            found.insert(name, fs::read(&path).expect("readable"));
        }
    }
    found
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").mode() & 0o777
}

fn certificate(file: &Path) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(file).expect("a certificate")
}

#[test]
fn files_are_private_complete_and_renewed_by_the_same_ca() {
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path().join("new/certs");
    let written = run_in(&dir, "node-1=10.0.0.1 node-2").expect("created");
    assert!(written.ca.created);
    let first = files(&dir);
    let names: Vec<&str> = first.keys().map(String::as_str).collect();
    assert_eq!(
        names,
        [
            "ca.crt",
            "ca.key",
            "node-1/ca.crt",
            "node-1/tls.crt",
            "node-1/tls.key",
            "node-2/ca.crt",
            "node-2/tls.crt",
            "node-2/tls.key",
        ]
    );
    for (path, want) in [
        ("ca.key", 0o600),
        ("node-1/tls.key", 0o600),
        ("", 0o700),
        ("node-1", 0o700),
    ] {
        assert_eq!(mode(&dir.join(path)), want, "{path}");
    }

    // an interrupted run left a directory, and the operator a file
    fs::create_dir(dir.join(".node-1~ringmaster")).expect("created");
    fs::write(dir.join(".node-1~ringmaster/tls.key"), "half").expect("written");
    fs::write(dir.join("node-1/README"), "mine").expect("written");
    let written = run_in(&dir, "node-1=10.0.0.9").expect("renewed");
    assert!(!written.ca.created);
    let mut second = files(&dir);
    assert_eq!(second.remove("node-1/README").expect("kept"), b"mine");
    assert!(second.keys().eq(first.keys()), "{:?}", second.keys());
    for (path, content) in &second {
        let is_new = matches!(path.as_str(), "node-1/tls.crt" | "node-1/tls.key");
        assert_eq!(first[path] != *content, is_new, "{path}");
    }
}

#[test]
fn half_a_ca_is_never_replaced() {
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path();
    run_in(dir, "node-1").expect("created");
    for (name, advice) in [(CA_KEY, "kept offline"), (CA, "from any node")] {
        let content = fs::read(dir.join(name)).expect("readable");
        fs::remove_file(dir.join(name)).expect("removed");
        let before = files(dir);
        let why = refusal(dir, "node-2");
        assert!(why.contains(name) && why.contains(advice), "{why}");
        assert_eq!(files(dir), before);
        fs::write(dir.join(name), content).expect("written");
    }
    let later = Timestamp::now() + (24 * 3651).hours();
    let expired = run_at(dir, "node-2", later).expect_err("expired");
    assert!(expired.to_string().contains("expired on"), "{expired}");
    assert!(refusal(dir, "node-2 NODE-2").contains("named twice"));

    let other = tempfile::tempdir().expect("a directory");
    run_in(other.path(), "node-1").expect("created");
    fs::copy(other.path().join(CA_KEY), dir.join(CA_KEY)).expect("copied");
    let error = format!("{:#}", run_in(dir, "node-2").expect_err("another key"));
    assert!(error.contains("belongs to another certificate"), "{error}");
    // while a CA is replaced, the file has both
    let both = [CA, CA].iter().zip([dir, other.path()]);
    let both: Vec<u8> = both
        .flat_map(|(name, dir)| fs::read(dir.join(name)).expect("readable"))
        .collect();
    fs::write(dir.join(CA), &both).expect("written");
    run_in(dir, "node-2").expect("issued by the second one");
    assert_eq!(
        fs::read(dir.join("node-2").join(CA)).expect("readable"),
        both
    );
}

#[test]
fn what_is_no_directory_stays() {
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path();
    let elsewhere = tempfile::tempdir().expect("a directory");
    std::os::unix::fs::symlink(elsewhere.path(), dir.join("node-1")).expect("linked");
    let error = format!("{:#}", run_in(dir, "node-1").expect_err("a link"));
    assert!(error.contains("not a directory"), "{error}");
    assert!(files(elsewhere.path()).is_empty());
}

/// What rustls checks on both ends of a connection, for each name and no other.
#[test]
fn nodes_and_clients_accept_the_certificate() {
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path();
    run_in(dir, "node-1=10.0.0.1,db.example.net,fd00::1").expect("created");
    let own = certificate(&dir.join("node-1/tls.crt"));
    let mut roots = RootCertStore::empty();
    roots.add(certificate(&dir.join(CA))).expect("a CA");
    #[expect(deprecated, reason = "as in the product")]
    let provider = std::sync::Arc::new(ring::default_provider());
    let roots = std::sync::Arc::new(roots);
    let server = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
    let server = server.build().expect("a verifier");
    let client = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
    let client = client.build().expect("a verifier");
    let now = Timestamp::now();
    let at = |days: i64| {
        let then = now + (24 * days).hours();
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(
            then.as_second().cast_unsigned(),
        ))
    };
    let accepts = |name: &str, days| {
        let name = ServerName::try_from(name).expect("a name");
        server
            .verify_server_cert(&own, &[], &name, &[], at(days))
            .is_ok()
    };
    for name in [
        "node.ringd.internal",
        "10.0.0.1",
        "db.example.net",
        "fd00::1",
        "localhost",
        "127.0.0.1",
        "::1",
    ] {
        assert!(accepts(name, 0), "{name}");
    }
    assert!(!accepts("10.0.0.2", 0) && !accepts("node-1", 0));
    // a clock may be behind, and the certificate lasts ten years
    let days = [-2, 0, 3649, 3651].map(|days| accepts("localhost", days));
    assert_eq!(days, [false, true, true, false]);
    client
        .verify_client_cert(&own, &[], at(0))
        .expect("a client, too");
    let key = PrivateKeyDer::from_pem_file(dir.join("node-1/tls.key")).expect("a key");
    CertifiedKey::from_der(vec![own], key, &provider).expect("they belong together");
}

#[test]
fn the_ca_issues_certificates_for_nodes_only_and_none_outlives_it() {
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path();
    let written = run_in(dir, "--days 9000 node-1").expect("created");
    assert_eq!(written.nodes[0].expires, written.ca.expires);
    let written = run_in(dir, "--days 90 node-1").expect("created");
    assert!(written.nodes[0].expires < written.ca.expires);

    let (ca, node) = (
        certificate(&dir.join(CA)),
        certificate(&dir.join("node-1/tls.crt")),
    );
    let (_, ca) = parse_x509_certificate(&ca).expect("valid");
    let (_, node) = parse_x509_certificate(&node).expect("valid");
    let limits = ca
        .basic_constraints()
        .expect("valid")
        .expect("present")
        .value;
    assert!(limits.ca && limits.path_len_constraint == Some(0));
    assert!(!node.is_ca());
    assert!(
        ca.key_usage()
            .expect("valid")
            .expect("present")
            .value
            .key_cert_sign()
    );
    let usage = node.key_usage().expect("valid").expect("present").value;
    assert!(usage.digital_signature() && !usage.key_cert_sign());

    // another CA of the same day has another name, so that clients can hold both
    let second = tempfile::tempdir().expect("a directory");
    run_in(second.path(), "node-1").expect("created");
    let second = certificate(&second.path().join(CA));
    let (_, second) = parse_x509_certificate(&second).expect("valid");
    assert_ne!(ca.subject().to_string(), second.subject().to_string());
    assert_eq!(node.issuer(), ca.subject());
}

/// The format is that of the other programs, which check it in other ways than rustls.
#[test]
#[ignore = "needs openssl"]
fn openssl_accepts_the_certificate() {
    test_base::process::require("openssl");
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path();
    run_in(dir, "node-1=10.0.0.1").expect("created");
    let openssl = |line: &str| {
        let output = Command::new("openssl")
            .args(line.split(' '))
            .current_dir(dir)
            .output()
            .expect("it ran");
        let text = [output.stdout, output.stderr].concat();
        (
            output.status.success(),
            String::from_utf8_lossy(&text).into_owned(),
        )
    };
    for purpose in ["sslserver", "sslclient"] {
        let line = format!(
            "verify -x509_strict -purpose {purpose} -verify_ip 10.0.0.1 -CAfile ca.crt node-1/tls.crt"
        );
        let (accepted, text) = openssl(&line);
        assert!(accepted, "{text}");
    }
    let (_, text) = openssl("x509 -in node-1/tls.crt -noout -text");
    for part in [
        "DNS:node.ringd.internal, IP Address:10.0.0.1, DNS:localhost",
        "TLS Web Server Authentication, TLS Web Client Authentication",
        "Authority Key Identifier",
        "Digital Signature",
        "prime256v1",
    ] {
        assert!(text.contains(part), "no {part}: {text}");
    }
}
