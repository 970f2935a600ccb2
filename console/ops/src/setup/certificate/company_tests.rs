//! Certificates from the CAs of a company, checked by `openssl` as well.

use test_base::openssl::Openssl;

use super::*;
use crate::fixture::id;

/// Issues a certificate with the CA in these files, and has `openssl` verify it against `root.crt`.
fn issue(openssl: &Openssl, cas: &str, key: &str, hosts: &[&str]) -> Result<Issued, String> {
    let node = NodeHosts {
        node: id("node-1"),
        hosts: hosts.iter().map(|&host| Host::Name(host.into())).collect(),
    };
    let authority = Authority::read(&openssl.bytes(cas), &openssl.bytes(key));
    let issued = authority.and_then(|ca| ca.issue(&node, 365, Timestamp::now()));
    let issued = issued.map_err(|error| format!("{error:#}"))?;
    std::fs::write(openssl.path("tls.crt"), &issued.certificate).expect("written");
    for (purpose, host) in ["sslserver", "sslclient"].iter().zip(hosts.iter().cycle()) {
        let host = host.replace('*', "pod-0");
        openssl.run(&format!(
            "verify -purpose {purpose} -verify_hostname {host} -CAfile root.crt -untrusted tls.crt tls.crt"
        ));
    }
    Ok(issued)
}

#[test]
#[ignore = "needs openssl"]
fn a_ca_of_any_subject_and_key_issues_certificates() {
    let openssl = Openssl::new();
    let hosts = ["*.nodes.default.svc.cluster.local"];
    for mask in ["pkix", "default"] {
        let config = format!("[req]\nstring_mask={mask}\ndistinguished_name=dn\n[dn]\n");
        std::fs::write(openssl.path(mask), config).expect("written");
    }
    for options in [
        "-subj /DC=com/DC=example/CN=Ring",
        "-subj /OU=a/OU=b/CN=Ring+serialNumber=7/emailAddress=pki@example.com",
        "-config pkix -utf8 -subj /O=Müller/CN=Ring",
        "-config default -utf8 -subj /O=Müller/CN=Ring",
        "-addext subjectKeyIdentifier=none -addext authorityKeyIdentifier=none",
        "-newkey ed25519",
        "-newkey ec -pkeyopt ec_paramgen_curve:P-384 -sha512",
        "-newkey rsa:2048",
    ] {
        openssl.root("root", options);
        issue(&openssl, "root.crt", "root.key", &hosts).expect(options);
        if options.contains("-newkey rsa") || options.contains("-newkey ec") {
            openssl.run("pkey -in root.key -traditional -out old.key");
            issue(&openssl, "root.crt", "old.key", &hosts).expect(options);
        }
    }
    // version 1
    openssl.run("req -new -key root.key -subj /CN=Ring -out root.csr");
    openssl.run("x509 -req -in root.csr -key root.key -out root.crt");
    issue(&openssl, "root.crt", "root.key", &hosts).expect("issued");
}

#[test]
#[ignore = "needs openssl"]
fn an_intermediate_is_appended_and_no_certificate_outlives_the_root() {
    let openssl = Openssl::new();
    openssl.root("root", "-days 20");
    openssl.intermediate("issuing", "root", "");
    let issued = issue(&openssl, "root.crt issuing.crt", "issuing.key", &["db"]).expect("issued");
    let root = pem::certificates(&openssl.bytes("root.crt")).expect("PEM");
    assert_eq!(issued.expires, root[0].expires);
    issue(&openssl, "issuing.crt", "issuing.key", &["db"]).expect("issued");
}

#[test]
#[ignore = "needs openssl"]
fn name_constraints_drop_the_local_names_and_refuse_others() {
    let openssl = Openssl::new();
    let ours = "permitted;DNS:example.com,permitted;IP:10.0.0.0/255.0.0.0";
    let with_nodes = format!("-addext nameConstraints={ours},permitted;DNS:ringd.internal");
    for (cas, key) in [
        ("root.crt", "root.key"),
        ("root.crt issuing.crt", "issuing.key"),
    ] {
        let issue = |of_root: &str, host| {
            openssl.root("root", of_root);
            openssl.intermediate("issuing", "root", "");
            issue(&openssl, cas, key, &[host]).err()
        };
        assert_eq!(issue(&with_nodes, "db.example.com"), None);
        let why = issue(&with_nodes, "db.example.net").expect("refused");
        assert!(
            why.contains("for db.example.net") && why.contains("name constraints"),
            "{why}"
        );
        let why = issue(&format!("-addext nameConstraints={ours}"), "db.example.com");
        assert!(
            why.expect("refused")
                .contains(&format!("permits {NODE_NAME}"))
        );
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_ca_that_cannot_be_used_is_refused_with_the_reason() {
    let openssl = Openssl::new();
    let why = |key| {
        issue(&openssl, "root.crt", key, &["db"])
            .err()
            .expect("refused")
    };
    for (options, words) in [
        (
            "-newkey ec -pkeyopt ec_paramgen_curve:P-521",
            "P-256 or P-384",
        ),
        ("-addext keyUsage=cRLSign", "keyCertSign"),
        ("-addext basicConstraints=CA:FALSE", "not that of a CA"),
    ] {
        openssl.root("root", options);
        assert!(why("root.key").contains(words), "{}", why("root.key"));
    }
    openssl.run("pkey -in root.key -aes128 -passout pass:word -out locked.key");
    assert!(why("locked.key").contains("passphrase"));
}

/// A node reports the last quarter of the lifetime, and a renewal usually comes before the last third.
#[test]
fn a_certificate_for_a_day_starts_only_a_little_early() {
    let now = Timestamp::from_second(1_800_000_000).expect("a time");
    let (authority, _) = Authority::create(now, [0; 3]).expect("a CA");
    let node = NodeHosts {
        node: id("node-1"),
        hosts: Vec::new(),
    };
    for (days, minutes) in [(1, 144), (365, 24 * 60)] {
        let issued = authority.issue(&node, days, now).expect("issued");
        let own = pem::certificates(issued.certificate.as_bytes()).expect("PEM");
        assert_eq!(own[0].valid_from.duration_until(now).as_mins(), minutes);
    }
}
