use fake_node::{FakeNode, ok, refused};
use jiff::ToSpan;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{Access, Mutation, NO_ANSWER},
};
use ringmaster_shared::error::ErrorCode;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use test_base::openssl::Openssl;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::collect::connect;

use crate::fixture::tls::{TestCa, acceptor};
use std::path::Path;

fn client(access: &Access) -> Result<Client, ClientError> {
    connect::client(&[], access)
}

/// What a client of `access` gets from a node with this certificate.
async fn ask(access: &Access, node: Option<TlsAcceptor>) -> Result<Value, ClientError> {
    let node = FakeNode::prepared_with(node, vec![ok(&json!(7))]).await;
    let client = client(access).expect("a client");
    client.node(&node.address).get("x").await
}

async fn refusal(access: &Access, node: TlsAcceptor) -> String {
    let error = ask(access, Some(node)).await.expect_err("refused");
    assert!(error.may_try_next_node(), "{error:?}");
    error.why().to_owned()
}

#[tokio::test]
async fn a_node_is_accepted_at_any_address_and_gets_requests_unchanged() {
    let ca = TestCa::new();
    // the address of the fake node is 127.0.0.1, as at the near end of a forwarded port
    let tls = Some(ca.node("db.example.net"));
    let node = FakeNode::prepared_with(tls, vec![ok(&json!(7)), ok(&json!(8))]).await;
    let client = client(&ca.access()).expect("a client");
    let dots: Value = client.node(&node.address).get("..").await.expect("read");
    let posted: Value = client
        .node(&node.address)
        .write("x", &Mutation::delete())
        .await
        .expect("sent");
    assert_eq!((dots, posted), (json!(7), json!(8)));
    let asked = node.asked().await;
    assert!(
        asked[0].starts_with("GET /api/v1/data/%2E%2E HTTP/1.1\r\n"),
        "{asked:?}"
    );
}

#[tokio::test]
async fn other_certificates_are_refused_in_plain_words() {
    let (ca, other) = (TestCa::new(), TestCa::new());
    let file = ca.access().ca_file.expect("a file");
    let why = refusal(&ca.access(), other.node("localhost")).await;
    let want = format!(
        "its certificate was not issued by the CA in {}",
        file.display()
    );
    assert_eq!(why, want);
    let error = ask(&ca.access(), Some(other.node("localhost"))).await;
    assert!(error.expect_err("refused").is_bad_certificate());

    let old = TestCa::at(Timestamp::now() - 48.hours());
    let why = refusal(&old.access(), old.node("localhost")).await;
    assert!(why.starts_with("its certificate expired at 2"), "{why}");
    let early = TestCa::at(Timestamp::now() + 48.hours());
    let why = refusal(&early.access(), early.node("localhost")).await;
    assert!(why.contains("correct the clock"), "{why}");
}

/// A proxy that decrypts the traffic has no certificate of the cluster's CA, whatever names are in its own.
#[tokio::test]
async fn the_name_of_nodes_counts_only_if_the_ca_issued_it_itself() {
    let (root, issuing) = (
        KeyPair::generate().expect("a key"),
        KeyPair::generate().expect("a key"),
    );
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let file = NamedTempFile::new().expect("a file");
    let certificate = params.self_signed(&root).expect("signed").pem();
    std::fs::write(file.path(), certificate).expect("written");
    let access = Access {
        ca_file: Some(file.path().to_owned()),
        ..Access::default()
    };
    let root = Issuer::new(params.clone(), root);
    params
        .distinguished_name
        .push(DnType::CommonName, "the CA of another cluster");
    let intermediate = params.signed_by(&issuing, &root).expect("signed");
    let issuing = Issuer::new(params, issuing);
    let node = |names: &[&str], issuer: &Issuer<'_, KeyPair>| {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(names).expect("names");
        let own = params.signed_by(&key, issuer).expect("signed");
        acceptor(vec![own.into(), intermediate.clone().into()], key.into())
    };
    assert!(ask(&access, Some(node(&[NODE_NAME], &root))).await.is_ok());
    assert!(
        ask(&access, Some(node(&["127.0.0.1"], &issuing)))
            .await
            .is_ok()
    );
    let why = refusal(&access, node(&[NODE_NAME, "db"], &issuing)).await;
    assert!(
        why.starts_with("its certificate is not for 127.0.0.1, but for "),
        "{why}"
    );
    assert!(
        why.contains("internal, db; use one of these names, or add its issuing CA"),
        "{why}"
    );
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn the_ca_of_a_company_works_or_is_named() {
    let openssl = Openssl::new();
    openssl.root("root", "");
    openssl.root("rekeyed", "-subj /CN=root");
    openssl.intermediate("issuing", "root", "");
    openssl.node("node", "issuing", "");
    let same = "-subj /CN=issuing -key issuing.key";
    openssl.intermediate("sha512", "root", &format!("{same} -sha512"));
    let key = pem::private_key(&openssl.bytes("node.key")).expect("a key");
    let mut ended = CertificateParams::default();
    ended.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ended.distinguished_name = DistinguishedName::new();
    ended.distinguished_name.push(DnType::CommonName, "issuing");
    ended.not_after = date_time_ymd(2020, 1, 1);
    let ended = ended.self_signed(&KeyPair::generate().expect("a key"));
    std::fs::write(openssl.path("ended.crt"), ended.expect("signed").pem()).expect("written");
    for (intermediate, ca_file, words) in [
        ("issuing.crt", "root.crt", None),
        ("issuing.crt", "rekeyed.crt", Some("but another key")),
        (
            "issuing.crt",
            "node.crt",
            Some("node.crt is not the certificate of a CA"),
        ),
        (
            "ended.crt",
            "root.crt",
            Some("the CA \"CN=issuing\", which expired at 2020"),
        ),
        ("sha512.crt", "root.crt", Some("add its issuing CA")),
        ("sha512.crt", "sha512.crt", None),
    ] {
        let chain =
            pem::certificates(&openssl.bytes(&format!("node.crt {intermediate}"))).expect("PEM");
        let node = acceptor(
            chain.iter().map(|c| c.der().clone()).collect(),
            key.der.clone_key(),
        );
        let access = Access {
            ca_file: Some(openssl.path(ca_file)),
            ..Access::default()
        };
        match (ask(&access, Some(node)).await, words) {
            (Ok(_), None) => {}
            (Err(error), Some(words)) if error.why().contains(words) => {}
            (answer, _) => panic!("{intermediate}, {ca_file}: {answer:?}"),
        }
    }
}

#[tokio::test]
async fn a_node_without_tls_is_recognised() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let node = async {
        let (mut tcp, _) = listener.accept().await.expect("a connection");
        tcp.read_u8().await.expect("a handshake");
        let answer = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n";
        tcp.write_all(answer).await.expect("sent");
        tcp
    };
    let client = client(&TestCa::new().access()).expect("a client");
    let (answer, _open) = tokio::join!(client.node(&address).get::<Value>("x"), node);
    let why = answer.expect_err("no TLS").to_string();
    assert!(
        why.contains("it does not use TLS; connect without --ca-file"),
        "{why}"
    );
}

/// The doctor tells a process that hangs by this error from one that has ended.
#[tokio::test]
async fn a_paused_node_gives_no_answer_in_time() {
    // connected by the kernel, which completes no TLS handshake
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let client = client(&TestCa::new().access()).expect("a client");
    let answer = client.node(&address).get::<Value>("x").await;
    assert_eq!(answer.expect_err("paused").why(), NO_ANSWER);
}

#[tokio::test]
async fn a_node_that_requires_tls_says_so_to_a_client_without() {
    let why = "TLS is required here: clients use https://";
    let reply = refused(ErrorCode::NotAllowed, why);
    let node = FakeNode::prepared(vec![reply]).await;
    let client = crate::fixture::client(&[]);
    let error = client
        .node(&node.address)
        .get::<Value>("x")
        .await
        .expect_err("refused");
    assert!(
        error.why().starts_with(why) && error.why().contains("--ca-file"),
        "{error}"
    );
}

#[test]
fn a_ca_file_that_cannot_be_used_is_named() {
    let file = NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("UTF-8");
    let trusting = |file: &Path| {
        client(&Access {
            ca_file: Some(file.to_owned()),
            ..Access::default()
        })
    };
    let error = |content: &[u8]| {
        std::fs::write(path, content).expect("written");
        let error = format!("{:#}", trusting(file.path()).expect_err("unusable"));
        assert!(error.contains(path), "{error}");
        error
    };
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    assert!(error(b"").ends_with("it has no certificate"));
    assert!(error(broken.as_bytes()).contains("damaged"));
    let utf16: Vec<u8> = "\u{feff}-"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert!(error(&utf16).contains("UTF-16"));
    assert!(trusting(Path::new("/nowhere/ca.crt")).is_err());

    // comments may be in any encoding
    let ca = TestCa::new().access().ca_file.expect("a file");
    assert!(trusting(&ca).is_err(), "the file is gone");
    let ca = TestCa::new();
    let pem = std::fs::read(ca.access().ca_file.expect("a file")).expect("readable");
    let commented = [&b"\xef\xbb\xbf# caf\xe9\r\n"[..], &pem].concat();
    std::fs::write(path, commented).expect("written");
    assert!(trusting(file.path()).is_ok());
}

#[tokio::test]
async fn each_request_has_the_token_and_a_refused_one_is_read_again() {
    let (ca, file) = (TestCa::new(), NamedTempFile::new().expect("a file"));
    std::fs::write(file.path(), "old\n").expect("written");
    let access = Access {
        token_file: Some(file.path().to_owned()),
        ..ca.access()
    };
    let client = client(&access).expect("a client");
    let refusal = || refused(ErrorCode::NotAuthenticated, "unknown token");
    let replies = vec![ok(&json!(1)), refusal(), refusal(), ok(&json!(2))];
    let node = FakeNode::prepared_with(Some(ca.node("db")), replies).await;
    let put = Mutation::put(ringmaster_client::admin::Content::Raw(b"7".into()));
    let post = async || client.node(&node.address).write::<Value>("x", &put).await;
    assert_eq!(post().await.expect("sent"), json!(1));
    let error = post().await.expect_err("the file has no other token");
    assert!(error.is(ErrorCode::NotAuthenticated), "{error}");
    std::fs::write(file.path(), "new\n").expect("written");
    assert_eq!(post().await.expect("sent again"), json!(2));
    let asked = node.asked().await;
    let tokens = asked.iter().map(|request| {
        assert!(request.ends_with("\r\n\r\n7"), "{request}");
        let mut lines = request.lines();
        lines.find_map(|line| line.strip_prefix("authorization: Bearer "))
    });
    assert!(
        tokens.eq(["old", "old", "old", "new"].map(Some)),
        "{asked:?}"
    );
}

#[test]
fn a_token_is_never_sent_without_tls() {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "secret").expect("written");
    let access = Access {
        token_file: Some(file.path().to_owned()),
        ..Access::default()
    };
    let error = client(&access).expect_err("refused").to_string();
    assert!(
        error.contains("without TLS") && !error.contains("secret"),
        "{error}"
    );
}
