//! The files of a node as `openssl` makes them: each set works, or is refused with the file at fault and a remedy.

use test_base::openssl::Openssl;
use tokio_rustls::rustls::pki_types::UnixTime;

use super::*;

const P521: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-521";

/// `root` above `issuing` above `node`.
fn company() -> Openssl {
    let openssl = Openssl::new();
    openssl.root("root", "");
    openssl.intermediate("issuing", "root", "");
    openssl.node("node", "issuing", "");
    openssl
}

/// `files` has the sources of `tls.crt`, `tls.key` and `ca.crt`, separated by ` | `.
fn load(openssl: &Openssl, files: &str) -> Result<Credentials, Refusal> {
    let files: Vec<_> = files.split(" | ").map(|f| openssl.bytes(f)).collect();
    Credentials::new(&files[0], &files[1], &files[2])
}

#[track_caller]
fn refused(openssl: &Openssl, files: &str, file: &str, words: &str) {
    let refusal = load(openssl, files).expect_err(files);
    assert!(
        refusal.file == file && refusal.why.contains(words),
        "{files}: {refusal}"
    );
}

/// Subject and file of each certificate of the chain.
#[track_caller]
fn chain(openssl: &Openssl, files: &str) -> String {
    let credentials = load(openssl, files).expect(files);
    assert!(credentials.flaw().is_none(), "{:?}", credentials.flaw());
    let links = credentials.chain.links().iter();
    let links = links.map(|link| format!("{} {}", link.certificate.subject, link.file));
    links.collect::<Vec<_>>().join(", ").replace("CN=", "")
}

#[test]
#[ignore = "needs openssl"]
fn the_chain_is_found_wherever_its_certificates_are() {
    let openssl = company();
    let usual = "node tls.crt, issuing tls.crt, root ca.crt";
    for (files, want) in [
        ("node.crt issuing.crt | node.key | root.crt", usual),
        ("root.crt issuing.crt node.crt | node.key | root.crt", usual),
        (
            "node.key node.crt issuing.crt | node.crt node.key | root.crt",
            usual,
        ),
        (
            "node.crt | node.key | root.crt issuing.crt",
            "node tls.crt, issuing ca.crt, root ca.crt",
        ),
        (
            "node.crt | node.key | issuing.crt",
            "node tls.crt, issuing ca.crt",
        ),
    ] {
        assert_eq!(chain(&openssl, files), want, "{files}");
        let presented = load(&openssl, files).expect(files).presented;
        let want = pem::certificates(&openssl.bytes("node.crt issuing.crt")).expect("PEM");
        assert!(
            presented.iter().eq(want.iter().map(Certificate::der)),
            "{files}"
        );
    }
    openssl.node("alone", "", "");
    assert_eq!(
        chain(&openssl, "alone.crt | alone.key | alone.crt"),
        "alone tls.crt"
    );
}

#[test]
#[ignore = "needs openssl"]
fn another_issuing_ca_below_the_same_root_makes_no_node() {
    let openssl = company();
    openssl.node("peer", "issuing", "");
    openssl.intermediate("other", "root", "");
    openssl.node("stranger", "other", "");
    openssl.intermediate("namesake", "root", "-subj /CN=issuing");
    openssl.node("double", "namesake", "");
    let accepted = |files: &str| {
        let verifier = load(&openssl, files).expect(files).verifier;
        ["peer.crt", "stranger.crt", "double.crt"].map(|file| {
            let peer = pem::certificates(&openssl.bytes(file)).expect("PEM");
            verifier.check(peer[0].der(), UnixTime::now()).is_ok()
        })
    };
    for files in [
        "node.crt issuing.crt | node.key | root.crt",
        "node.crt other.crt namesake.crt issuing.crt | node.key | root.crt",
    ] {
        assert_eq!(accepted(files), [true, false, false], "{files}");
    }
    let rotating = "node.crt issuing.crt | node.key | root.crt issuing.crt namesake.crt";
    assert_eq!(accepted(rotating), [true, false, true]);
}

#[test]
#[ignore = "needs openssl"]
fn a_chain_ends_with_its_first_certificate_and_not_with_one_that_is_only_listed() {
    let openssl = company();
    openssl.root("old", "-days 2");
    openssl.root("namesake", "-days 3 -subj /CN=root");
    openssl.root("root-5", "-days 5 -subj /CN=root -key root.key");
    openssl.intermediate(
        "issuing-7",
        "root",
        "-days 7 -subj /CN=issuing -key issuing.key",
    );
    openssl.intermediate("cross", "old", "-days 1 -subj /CN=root -key root.key");
    for (certificate, ca, days) in [
        ("issuing.crt", "old.crt namesake.crt root.crt", 365),
        ("issuing.crt", "root-5.crt", 5),
        ("issuing.crt", "root-5.crt root.crt", 365),
        ("issuing.crt root-5.crt cross.crt", "root.crt old.crt", 365),
        ("issuing-7.crt", "root.crt", 7),
        // clients get the one in tls.crt
        ("issuing-7.crt", "root.crt issuing.crt", 7),
    ] {
        let files = format!("node.crt {certificate} | node.key | {ca}");
        let chain = load(&openssl, &files).expect(&files).chain;
        let left = chain.first().valid_from.duration_until(chain.expires());
        assert_eq!((left.as_hours() + 1) / 24, days, "{files}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn files_that_do_not_belong_together_are_named() {
    let openssl = company();
    openssl.node("direct", "root", "");
    openssl.node("alone", "", "");
    openssl.root("rekeyed", "-subj /CN=root");
    openssl.root("other", "");
    for (files, file, words) in [
        (
            "node.crt | node.key | root.crt",
            CERTIFICATE,
            "append its certificate",
        ),
        (
            "node.crt | node.key | node.crt",
            CERTIFICATE,
            "no CA of ca.crt",
        ),
        (
            "node.crt issuing.crt root.crt | node.key | other.crt",
            CERTIFICATE,
            "no CA of ca.crt",
        ),
        (
            "alone.crt | alone.key | root.crt",
            CERTIFICATE,
            "self-signed",
        ),
        (
            "root.crt | root.key | root.crt",
            CERTIFICATE,
            "certificate of a CA",
        ),
        ("direct.crt | direct.key | rekeyed.crt", CA, "another key"),
        (
            "node.crt issuing.crt | node.key | rekeyed.crt",
            CA,
            "another key",
        ),
        (
            "direct.crt | node.key | root.crt",
            KEY,
            "another certificate",
        ),
        ("direct.crt | root.key | root.crt", KEY, "key of the CA"),
        (
            "root.crt | direct.key | direct.crt",
            CERTIFICATE,
            "swap the two",
        ),
        ("direct.key | direct.crt | root.crt", CERTIFICATE, "swapped"),
        ("direct.crt | direct.crt | root.crt", KEY, "swapped"),
        ("direct.crt | direct.key | root.key", CA, "swapped"),
    ] {
        refused(&openssl, files, file, words);
    }
}

#[test]
#[ignore = "needs openssl"]
fn other_formats_are_refused_with_the_command_that_converts_them() {
    let openssl = company();
    for (make, file) in [
        ("x509 -in node.crt -outform der", CERTIFICATE),
        ("x509 -in issuing.crt -outform der", CA),
        ("x509 -in issuing.crt -trustout", CA),
        ("crl2pkcs7 -nocrl -certfile issuing.crt", CA),
        (
            "crl2pkcs7 -nocrl -certfile node.crt -outform der",
            CERTIFICATE,
        ),
        ("pkey -in node.key -outform der", KEY),
        ("pkey -in node.key -aes128 -passout pass:word", KEY),
        ("ec -in node.key -aes128 -passout pass:word", KEY),
        (
            "pkcs12 -export -in node.crt -inkey node.key -passout pass:word",
            CERTIFICATE,
        ),
        (
            "pkcs12 -export -in node.crt -inkey node.key -passout pass:word",
            KEY,
        ),
    ] {
        openssl.run(&format!("{make} -out FILE"));
        let files = |new: &str| {
            let usual = [
                (CERTIFICATE, "node.crt"),
                (KEY, "node.key"),
                (CA, "issuing.crt"),
            ];
            usual
                .map(|(name, from)| if name == file { new } else { from })
                .join(" | ")
        };
        let refusal = load(&openssl, &files("FILE")).expect_err(make);
        assert_eq!(refusal.file, file, "{make}");
        let (_, command) = refusal.why.split_once(": openssl ").expect(make);
        let password = if make.contains("pass:") {
            "-passin pass:word"
        } else {
            ""
        };
        openssl.run(&format!("{command} {password}"));
        load(&openssl, &files("NEW")).expect(make);
    }
    openssl.run("req -new -key node.key -subj /CN=node -out node.csr");
    refused(
        &openssl,
        "node.csr | node.key | root.crt",
        CERTIFICATE,
        "request",
    );
}

#[test]
#[ignore = "needs openssl"]
fn algorithms_work_or_are_named() {
    let openssl = company();
    openssl.root("rsa", "-newkey rsa:2048");
    openssl.root("p521", P521);
    openssl.root("weak", "-newkey rsa:1024");
    let files = |ca: &str| format!("n.crt | n.key | {ca}.crt");
    for (ca, options) in [
        ("rsa", "-sha512 -key rsa.key"),
        (
            "rsa",
            "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest",
        ),
        (
            "root",
            "-sha384 -newkey ec -pkeyopt ec_paramgen_curve:P-384",
        ),
        ("root", "-newkey ed25519"),
    ] {
        openssl.node("n", ca, options);
        assert_eq!(
            chain(&openssl, &files(ca)),
            format!("n tls.crt, {ca} ca.crt")
        );
    }
    for (ca, options, file) in [
        ("root", P521, KEY),
        ("root", "-key weak.key", KEY),
        ("root", "-sha512", CERTIFICATE),
        ("rsa", "-sha1", CERTIFICATE),
        ("p521", "", CERTIFICATE),
        ("weak", "", CERTIFICATE),
    ] {
        openssl.node("n", ca, options);
        refused(&openssl, &files(ca), file, "P-256 or P-384");
    }
    openssl.intermediate("below", "p521", "");
    openssl.node("n", "below", "");
    let remedy = "add the certificate of \"CN=below\" to ca.crt";
    refused(&openssl, "n.crt below.crt | n.key | p521.crt", CA, remedy);
    let whole = chain(&openssl, "n.crt below.crt | n.key | p521.crt below.crt");
    assert_eq!(whole, "n tls.crt, below tls.crt, p521 ca.crt");
}

#[test]
#[ignore = "needs openssl"]
fn missing_and_forbidding_extensions_are_named() {
    let openssl = company();
    let files = "n.crt | n.key | ca.crt";
    let make = |of_ca: &str, of_node: &str| {
        openssl.root("ca", of_ca);
        openssl.node("n", "ca", of_node);
    };
    for (of_ca, of_node, words) in [
        ("", "-addext extendedKeyUsage=serverAuth", "clientAuth"),
        ("", "-addext extendedKeyUsage=clientAuth", "serverAuth"),
        ("", "-addext subjectAltName=DNS:db", NODE_NAME),
        (
            "",
            "-addext 1.2.3.4=critical,ASN1:NULL",
            "critical extension",
        ),
        (
            "-addext nameConstraints=permitted;DNS:example.com",
            "",
            "name constraints",
        ),
    ] {
        make(of_ca, of_node);
        refused(&openssl, files, CERTIFICATE, words);
    }
    openssl.run("req -new -key n.key -subj /CN=n -out n.csr");
    openssl.run("x509 -req -in n.csr -CA root.crt -CAkey root.key -out n.crt");
    refused(&openssl, "n.crt | n.key | root.crt", CERTIFICATE, NODE_NAME);

    // nodes accept these, and clients do not
    for (of_ca, of_node, file, words) in [
        ("-addext keyUsage=cRLSign", "", CA, "keyCertSign"),
        ("-addext basicConstraints=CA:FALSE", "", CA, "CA:TRUE"),
        (
            "",
            "-addext keyUsage=keyEncipherment",
            CERTIFICATE,
            "digitalSignature",
        ),
    ] {
        make(of_ca, of_node);
        let flaw = load(&openssl, files).expect(words).flaw().expect(words);
        assert!(flaw.file == file && flaw.why.contains(words), "{flaw}");
    }
}
