//! The client's provider against a server with that of rustls.

use std::io::{Read, Write};

use test_base::openssl::Openssl;
use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
    pki_types::{CertificateDer, pem::PemObject},
};

use super::*;

fn sent(from: &mut Connection) -> Vec<u8> {
    let mut records = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut records).expect("memory");
    }
    records
}

/// Returns the application data in these records.
fn receive(to: &mut Connection, mut records: &[u8]) -> Result<Vec<u8>, Error> {
    let mut plain = Vec::new();
    while !records.is_empty() {
        to.read_tls(&mut records).expect("memory");
        let start = plain.len();
        let more = to.process_new_packets()?.plaintext_bytes_to_read();
        plain.resize(start + more, 0);
        to.reader().read_exact(&mut plain[start..]).expect("there");
    }
    Ok(plain)
}

/// A client and a server that has only this suite and this group, after their handshake.
fn connected(
    openssl: &Openssl,
    name: &str,
    suite: CipherSuite,
    group: NamedGroup,
) -> [Connection; 2] {
    let mut theirs = (*ringmaster_pki::provider()).clone();
    theirs.cipher_suites.retain(|other| other.suite() == suite);
    theirs.kx_groups.retain(|other| other.name() == group);
    let certificate = CertificateDer::from_pem_slice(&openssl.bytes(&format!("{name}.crt")));
    let certificate = certificate.expect("a certificate");
    let key = PrivateKeyDer::from_pem_slice(&openssl.bytes(&format!("{name}.key")));
    let server = ServerConfig::builder_with_provider(theirs.into())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], key.expect("a key"));
    let server = ServerConnection::new(server.expect("a pair").into());
    let mut roots = RootCertStore::empty();
    roots.add(certificate).expect("a root");
    let client = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = ClientConnection::new(client.into(), ringmaster_pki::node_name());
    let mut client: Connection = client.expect("a client").into();
    let mut server: Connection = server.expect("a server").into();
    // the first round may end in a retry with another group
    for _ in 0..3 {
        receive(&mut server, &sent(&mut client)).expect("the server accepts");
        receive(&mut client, &sent(&mut server)).expect("the client accepts");
    }
    assert!(!client.is_handshaking(), "{name} {suite:?} {group:?}");
    [client, server]
}

#[test]
#[ignore = "needs openssl"]
fn each_suite_group_and_key_carries_data_and_detects_a_changed_record() {
    let openssl = Openssl::new();
    let keys = [
        ("p256", ""),
        ("p384", "-newkey ec -pkeyopt ec_paramgen_curve:P-384"),
        ("ed25519", "-newkey ed25519"),
        ("rsa", "-newkey rsa:2048"),
    ];
    // more than two records
    let data: Vec<u8> = (0..=250).cycle().take(40_000).collect();
    for (name, options) in keys {
        openssl.node(name, "", options);
        let fits = |suite: &&SupportedCipherSuite| match suite {
            SupportedCipherSuite::Tls12(suite) => (suite.sign == RSA) == (name == "rsa"),
            SupportedCipherSuite::Tls13(_) => true,
        };
        for suite in SUITES.iter().filter(fits) {
            for group in &GROUPS {
                let [mut client, mut server] = connected(&openssl, name, suite.suite(), group.0);
                client.writer().write_all(&data).expect("buffered");
                assert_eq!(receive(&mut server, &sent(&mut client)), Ok(data.clone()));
                server.writer().write_all(&data).expect("buffered");
                assert_eq!(receive(&mut client, &sent(&mut server)), Ok(data.clone()));

                server.writer().write_all(b"value").expect("buffered");
                let mut record = sent(&mut server);
                // a bit of the text, or with one group, a record too short for its tag
                record[14] ^= 1;
                if group.0 == NamedGroup::X25519 {
                    record.truncate(5 + 10);
                    record[4] = 10;
                }
                assert_eq!(receive(&mut client, &record), Err(Error::DecryptError));
            }
        }
    }
}

#[test]
fn it_accepts_the_signatures_that_nodes_accept() {
    let theirs = ringmaster_pki::provider().signature_verification_algorithms;
    let text = |of: WebPkiSupportedAlgorithms| format!("{:?}", of.mapping);
    assert_eq!(text(SIGNATURES), text(theirs));
    let all = format!("{:?}", SIGNATURES.all);
    for algorithm in theirs.all {
        assert!(all.contains(&format!("{algorithm:?}")), "{algorithm:?}");
    }
}
