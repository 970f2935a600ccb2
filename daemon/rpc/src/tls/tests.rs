use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use ringmaster_pki::{CA, CERTIFICATE, KEY, NODE_NAME};
use ringmaster_shared::id::NodeId;

use super::*;
use crate::peers::{
    LocalPeer,
    handshake::{self, Hello},
};

type Ca = CertifiedIssuer<'static, KeyPair>;

fn ca(name: &str) -> Ca {
    let key = KeyPair::generate().expect("a key");
    CertifiedIssuer::self_signed(ca_params(name), key).expect("a CA")
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Writes a certificate of `issuer` with this name, and trusts `trusted`.
fn files(issuer: &Issuer<'_, KeyPair>, trusted: &str, name: &str, last_year: i32) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let mut params = CertificateParams::new(vec![name.to_owned()]).expect("valid");
    params.not_before = date_time_ymd(2001, 1, 1);
    params.not_after = date_time_ymd(last_year, 1, 1);
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, issuer).expect("signed");
    let write = |file: &str, text: &str| fs::write(dir.path().join(file), text).expect("written");
    write(CERTIFICATE, &certificate.pem());
    write(KEY, &key.serialize_pem());
    write(CA, trusted);
    restrict(dir.path(), 0o600);
    dir
}

fn restrict(dir: &Path, mode: u32) {
    let mode = fs::Permissions::from_mode(mode);
    fs::set_permissions(dir.join(KEY), mode).expect("changed");
}

fn load(dir: &TempDir) -> Result<Certificates, TlsFileError> {
    Certificates::of(&TlsFiles::read(dir.path())?)
}

fn node(ca: &Ca) -> Tls {
    let certificates = load(&files(ca, &ca.pem(), NODE_NAME, 2999));
    Tls::new(certificates.expect("usable"), true)
}

/// What the server accepts of a client that is connected with `connect`, and what the client gets.
async fn meet<T>(
    server: &Tls,
    connect: impl AsyncFnOnce(TcpStream) -> io::Result<T>,
) -> (io::Result<Accepted>, io::Result<T>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let accept = async {
        let (stream, _) = listener.accept().await.expect("a connection");
        server.accept(stream).await
    };
    let client = async { connect(TcpStream::connect(address).await.expect("open")).await };
    tokio::join!(accept, client)
}

/// Connects as a node, and waits for the server's opinion of the certificate.
async fn as_node(client: &Tls, tcp: TcpStream) -> io::Result<usize> {
    let mut stream = client.connect(tcp).await?;
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await?;
    stream.read(&mut [0]).await
}

#[tokio::test]
async fn only_certificates_of_nodes_make_a_node() {
    let (ours, theirs) = (ca("ours"), ca("theirs"));
    let server = node(&ours);
    let (accepted, _) = meet(&server, async |tcp| node(&ours).connect(tcp).await).await;
    assert!(matches!(accepted, Ok(Accepted::Node(..))));

    // trusts the server, with a certificate that is no node's, of another CA, or of 2020
    let expired = files(&ours, &ours.pem(), NODE_NAME, 2020);
    let foreign = files(
        &theirs,
        &format!("{}{}", ours.pem(), theirs.pem()),
        NODE_NAME,
        2999,
    );
    let rekeyed = ca("ours");
    let both = format!("{}{}", ours.pem(), rekeyed.pem());
    for (dir, own, refused) in [
        (
            files(&rekeyed, &both, NODE_NAME, 2999),
            "another key",
            "another key",
        ),
        (expired, "expired at 2020-01-01", "has expired"),
        (foreign, "no CA of ca.crt", "does not know the CA"),
    ] {
        let client = Tls::new(load(&dir).expect("usable"), true);
        let (accepted, answer) = meet(&server, async |tcp| as_node(&client, tcp).await).await;
        let why = accepted.err().expect("refused").to_string();
        assert!(why.contains(own), "{why}");
        let error = answer.expect_err("refused");
        let why = refusal(&error).expect("the server gives the reason");
        assert!(why.contains(refused), "{why}");
    }
}

#[tokio::test]
async fn other_clients_need_no_certificate() {
    let server = node(&ca("ours"));
    let (accepted, _) = meet(&server, async |mut tcp| tcp.write_all(b"GET /").await).await;
    assert!(matches!(accepted, Ok(Accepted::Plain(_))));
    // curl and browsers offer these
    let mut config = (*server.certificates().to_nodes).clone();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let connector = TlsConnector::from(Arc::new(config));
    let connect = async |tcp| connector.connect(node_name(), tcp).await;
    let (accepted, client) = meet(&server, connect).await;
    assert!(matches!(accepted, Ok(Accepted::Client(_))));
    client.expect("accepted");
}

#[tokio::test]
async fn a_removed_ca_disconnects_its_nodes() {
    let (old, new) = (ca("old"), ca("new"));
    let server = node(&old);
    let (accepted, _) = meet(&server, async |tcp| node(&old).connect(tcp).await).await;
    let Ok(Accepted::Node(_, admitted)) = accepted else {
        panic!("not accepted")
    };
    let both = format!("{}{}", old.pem(), new.pem());
    server.replace(load(&files(&new, &both, NODE_NAME, 2999)).expect("usable"));
    assert!(!admitted.revoked.is_cancelled());
    server.replace(load(&files(&new, &new.pem(), NODE_NAME, 2999)).expect("usable"));
    assert!(admitted.revoked.is_cancelled());
}

#[test]
fn unusable_files_are_refused_with_the_reason() {
    let ours = ca("ours");
    let good = || files(&ours, &ours.pem(), NODE_NAME, 2999);
    let chain = load(&good()).expect("usable").chain;
    assert_eq!(
        (
            chain.first().valid_from.as_second(),
            chain.expires().as_second()
        ),
        (978_307_200, 32_472_144_000)
    );

    let error = |dir: &TempDir| load(dir).expect_err("refused").to_string();
    assert!(error(&files(&ours, &ours.pem(), "db1", 2999)).contains(NODE_NAME));
    assert!(error(&files(&ours, &ca("x").pem(), NODE_NAME, 2999)).contains("no CA of ca.crt"));

    // a CA below a trusted one
    let key = KeyPair::generate().expect("a key");
    let below = CertifiedIssuer::signed_by(ca_params("below"), key, &ours).expect("signed");
    assert!(error(&files(&below, &ours.pem(), NODE_NAME, 2999)).contains("no CA of ca.crt"));

    let other_key = good();
    let key = KeyPair::generate().expect("a key").serialize_pem();
    fs::write(other_key.path().join(KEY), key).expect("written");
    assert!(
        error(&other_key).contains("another certificate"),
        "{}",
        error(&other_key)
    );

    let open = good();
    restrict(open.path(), 0o644);
    assert!(error(&open).contains("chmod 600"));
    let missing = good();
    fs::remove_file(missing.path().join(CA)).expect("removed");
    assert!(error(&missing).contains("ca.crt"));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_tls_is_asked_again_after_a_minute() {
    let ours = ca("ours");
    let certificates = load(&files(&ours, &ours.pem(), NODE_NAME, 2999)).expect("usable");
    let tls = Tls::new(certificates, false);
    let wait = async |seconds| tokio::time::sleep(Duration::from_secs(seconds)).await;
    assert!(tls.should_use_tls("node-2:8081"));
    tls.note_plain("node-2:8081", "it does not use TLS".into());
    wait(59).await;
    assert!(!tls.should_use_tls("node-2:8081") && !tls.retries());
    wait(1).await;
    // its connections are closed once
    assert!(tls.should_use_tls("node-2:8081") && tls.retries() && !tls.retries());
    assert_eq!(tls.plain_nodes().len(), 1);
    tls.forget_plain("node-2:8081");
    assert!(tls.plain_nodes().is_empty());
    tls.note_plain("gone:8081", "it does not use TLS".into());
    wait(150).await;
    assert!(tls.plain_nodes().is_empty());
}

/// It may have begun to enforce access since.
#[tokio::test]
async fn a_node_that_refuses_plain_connections_is_asked_for_tls_at_once() {
    let ours = ca("ours");
    let certificates = load(&files(&ours, &ours.pem(), NODE_NAME, 2999)).expect("usable");
    let tls = Tls::new(certificates, false);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    tls.note_plain(&address, "it does not use TLS".into());
    let hello = Hello {
        local: LocalPeer {
            node_id: NodeId::new("a").expect("valid"),
            generation: 1,
            directory: None,
            tls: Some(tls.clone()),
        },
        cluster: None,
        target: None,
        written: None,
        forks: None,
    };
    let refuse = async {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let asked = stream.read(&mut [0; 1024]).await.expect("a request");
        assert!(asked > 0);
        let answer = b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(answer).await.expect("sent");
    };
    let connect = handshake::connect(&address, &hello, Duration::from_secs(20));
    let (connected, ()) = tokio::join!(connect, refuse);
    assert!(connected.is_err() && tls.should_use_tls(&address));
}
