//! Checks the three files of a node against each other, whatever the time is.
//!
//! The node trusts the CAs of `ca.crt`, and the issuer of its own certificate if one of them certifies that issuer.
//! It trusts no other intermediate, so clusters below one root stay apart.

use std::sync::Arc;

use thiserror::Error;
use tokio_rustls::rustls::{
    CertificateError, Error, RootCertStore, client::verify_server_cert_signed_by_trust_anchor,
    pki_types::CertificateDer, server::ParsedCertificate,
};

use crate::{
    CA, CERTIFICATE, Certificate, Chain, KEY, NodeVerifier, SUPPORTED_SIGNATURES,
    certificate::Signature,
    describe,
    pem::{self, PrivateKey},
    provider,
    verifier::is_unsupported,
};

/// Why a node cannot use its files.
#[derive(Debug, Error)]
#[error("{file} cannot be used: {why}")]
pub struct Refusal {
    /// [`CERTIFICATE`], [`KEY`] or [`CA`].
    pub file: &'static str,
    pub why: String,
}

/// Files with which a node is accepted by other nodes, while its certificate is valid.
#[derive(Debug)]
pub struct Credentials {
    pub chain: Chain,
    pub key: PrivateKey,
    pub verifier: Arc<NodeVerifier>,
    /// The content of `ca.crt`.
    pub trusted: Vec<Certificate>,
    /// The issuer of the node's certificate, unless it is in `ca.crt`.
    pub unlisted_issuer: Option<Certificate>,
    /// What the node sends in a handshake, its own certificate first.
    pub presented: Vec<CertificateDer<'static>>,
}

fn refusal(file: &'static str, why: impl Into<String>) -> Refusal {
    let why = why.into();
    Refusal { file, why }
}

impl Credentials {
    /// Takes the content of `tls.crt`, `tls.key` and `ca.crt`.
    pub fn new(certificate: &[u8], key: &[u8], ca: &[u8]) -> Result<Self, Refusal> {
        let read = |file, pem| pem::certificates(pem).map_err(|e| refusal(file, e.to_string()));
        let of_node = read(CERTIFICATE, certificate)?;
        let key = pem::private_key(key).map_err(|e| refusal(KEY, e.to_string()))?;
        let trusted = read(CA, ca)?;
        let own = own_certificate(&key, &of_node, &trusted)?;
        let chain = Chain::of(own, &of_node, &trusted);

        let issuer = chain.authorities().first().map(|ca| &ca.certificate);
        let identity = issuer.unwrap_or(own).identity();
        let is_listed = trusted.iter().any(|ca| ca.identity() == identity);
        let unlisted_issuer = issuer.filter(|_| !is_listed).cloned();
        let presented = presented(&chain, &of_node);
        let refused = |error: Error| explain(&error, &chain, &trusted);
        if unlisted_issuer.is_some() {
            verify_as_client(&chain, &presented, &anchors(&trusted)?).map_err(refused)?;
        }
        let verifier = NodeVerifier::new(anchors(trusted.iter().chain(&unlisted_issuer))?);
        let verifier = verifier.map_err(|e| refusal(CA, e.to_string()))?;
        let accepted = verifier.check(own.der(), own.start());
        accepted.map_err(refused)?;
        Ok(Self {
            chain,
            key,
            verifier: Arc::new(verifier),
            trusted,
            unlisted_issuer,
            presented,
        })
    }

    /// Why clients may refuse the node, although other nodes accept it.
    pub fn flaw(&self) -> Option<Refusal> {
        for ca in self.chain.authorities() {
            if let Some(missing) = ca.certificate.lacks_as_ca() {
                let why = format!(
                    "the CA {} lacks {missing}; have the CA's certificate issued again with it",
                    ca.certificate
                );
                return Some(refusal(ca.file, why));
            }
        }
        if !self.chain.first().may_sign_handshakes() {
            let why = "the certificate lacks the key usage digitalSignature; have it issued again with it";
            return Some(refusal(CERTIFICATE, why));
        }
        // nodes stop at the issuing CA, so the constraints of a root do not bind them
        let root = anchors([self.chain.last()]).ok()?;
        match verify_as_client(&self.chain, &self.presented, &root).err()? {
            // other libraries know more algorithms, and expiry has its own warning
            Error::InvalidCertificate(why) if is_unsupported(&why) || is_expiry(&why) => None,
            error => Some(explain(&error, &self.chain, &self.trusted)),
        }
    }
}

fn own_certificate<'c>(
    key: &PrivateKey,
    of_node: &'c [Certificate],
    trusted: &[Certificate],
) -> Result<&'c Certificate, Refusal> {
    let in_ca_file = trusted.iter().find(|other| key.belongs_to(other));
    match (of_node.iter().find(|own| key.belongs_to(own)), in_ca_file) {
        (Some(own), _) if !own.is_ca() => Ok(own),
        (Some(own), _) => Err(refusal(
            CERTIFICATE,
            format!(
                "{own} is the certificate of a CA, as `openssl req -x509` makes it, and not that of a node; \
                 `ringmaster cert create` makes a CA and the certificates of its nodes"
            ),
        )),
        (None, Some(ca)) if ca.is_ca() => Err(refusal(
            KEY,
            format!(
                "it is the key of the CA {ca}; keep that offline, and copy the node's own key here"
            ),
        )),
        (None, Some(_)) => Err(refusal(
            CERTIFICATE,
            format!("the node's certificate is in {CA} instead; swap the two files"),
        )),
        (None, None) => Err(refusal(
            KEY,
            format!(
                "it belongs to another certificate than {} in {CERTIFICATE}; copy the two files together",
                of_node[0]
            ),
        )),
    }
}

/// Intermediates of `ca.crt` are included, so that clients need only the root.
fn presented(chain: &Chain, of_node: &[Certificate]) -> Vec<CertificateDer<'static>> {
    let above = chain.authorities().iter().map(|ca| &ca.certificate);
    // clients with another root may need the further ones
    let cas = above.chain(of_node.iter().filter(|other| other.is_ca()));
    let mut all = vec![chain.first().der().clone()];
    for ca in cas.filter(|ca| !ca.is_self_signed()) {
        if !all.contains(ca.der()) {
            all.push(ca.der().clone());
        }
    }
    all
}

fn anchors<'c>(cas: impl IntoIterator<Item = &'c Certificate>) -> Result<RootCertStore, Refusal> {
    let mut anchors = RootCertStore::empty();
    for ca in cas {
        let why = |_| {
            refusal(
                CA,
                format!("the certificate {ca} is damaged; copy it again"),
            )
        };
        anchors.add(ca.der().clone()).map_err(why)?;
    }
    Ok(anchors)
}

/// Verifies the path as a client does, at the moment when its newest certificate became valid.
fn verify_as_client(
    chain: &Chain,
    presented: &[CertificateDer<'_>],
    anchors: &RootCertStore,
) -> Result<(), Error> {
    let all = chain.links().iter().map(|link| &link.certificate);
    let sent = all.filter(|certificate| presented.contains(certificate.der()));
    let newest = sent.max_by_key(|certificate| certificate.valid_from);
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(chain.first().der())?,
        anchors,
        &presented[1..],
        newest.unwrap_or(chain.first()).start(),
        provider().signature_verification_algorithms.all,
    )
}

fn is_expiry(why: &CertificateError) -> bool {
    matches!(why, CertificateError::ExpiredContext { .. })
}

fn explain(error: &Error, chain: &Chain, trusted: &[Certificate]) -> Refusal {
    let Error::InvalidCertificate(why) = error else {
        return refusal(CERTIFICATE, error.to_string());
    };
    let is_about_issuer = is_unsupported(why)
        || matches!(
            why,
            CertificateError::UnknownIssuer | CertificateError::BadSignature
        );
    let is_trusted = |c: &Certificate| trusted.iter().any(|ca| ca.identity() == c.identity());
    if is_about_issuer {
        let reaches_ca_file = chain
            .authorities()
            .iter()
            .any(|ca| is_trusted(&ca.certificate))
            || (chain.last().is_self_signed() && is_trusted(chain.last()));
        return if reaches_ca_file {
            unverifiable(chain)
        } else {
            unknown_issuer(chain, trusted)
        };
    }
    let mut cas = chain.authorities().iter();
    let why = match cas.find(|ca| ca.certificate.expires < chain.first().valid_from) {
        Some(ca) if is_expiry(why) => {
            let (name, end) = (&ca.certificate, ca.certificate.expires);
            let why =
                format!("the CA {name} expired at {end}; replace it with its renewed certificate");
            return refusal(ca.file, why);
        }
        _ => describe(why),
    };
    refusal(CERTIFICATE, why)
}

/// The chain reaches `ca.crt`, through a signature that rustls cannot verify.
fn unverifiable(chain: &Chain) -> Refusal {
    let own = chain.first();
    let issuer = chain.authorities().first().map(|ca| &ca.certificate);
    let is_own_verified = |issuer: &&Certificate| {
        own.signature_of(issuer) == Some(Signature::Valid) && chain.authorities().len() > 1
    };
    match issuer.filter(is_own_verified) {
        Some(issuer) => refusal(
            CA,
            format!(
                "a CA above the issuing CA {issuer} signs with an unsupported algorithm, such as P-521 or ECDSA with \
                 SHA-512; add the certificate of {issuer} to {CA}, and to the CA file of the console"
            ),
        ),
        None => refusal(
            CERTIFICATE,
            format!(
                "the CA \"{}\" signed it with an unsupported algorithm, such as P-521, SHA-1 or ECDSA with SHA-512; \
                 have it signed with {SUPPORTED_SIGNATURES}",
                own.issuer
            ),
        ),
    }
}

/// The chain ends without reaching `ca.crt`.
fn unknown_issuer(chain: &Chain, trusted: &[Certificate]) -> Refusal {
    let (last, issuer) = (chain.last(), &chain.last().issuer);
    if chain.authorities().is_empty() && last.is_self_signed() {
        let why = format!(
            "it is self-signed, so no CA of {CA} issued it; have the cluster's CA issue one: `ringmaster cert create`"
        );
        return refusal(CERTIFICATE, why);
    }
    if trusted.iter().any(|ca| last.signature_of(ca).is_some()) {
        let why = format!(
            "its CA \"{issuer}\" has another key than the CA of that name that issued {CERTIFICATE}; \
             list both CAs in {CA} until every node has a certificate of the new one"
        );
        return refusal(CA, why);
    }
    let more = if trusted.len() > 1 { " and others" } else { "" };
    let why = format!(
        "no CA of {CA} issued it: it comes from \"{issuer}\", and {CA} has {}{more}. If \"{issuer}\" is an intermediate CA, \
         append its certificate to {CERTIFICATE}; otherwise use the {CA} and the certificate of the same cluster",
        trusted[0]
    );
    refusal(CERTIFICATE, why)
}
