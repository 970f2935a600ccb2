//! Accepts the certificates of nodes, and no others: issued by a trusted CA itself, with the name [`NODE_NAME`].
//!
//! The intermediates that a peer sends do not count. Otherwise clusters whose issuing CAs stand below one root would
//! accept each other's nodes.

use std::sync::Arc;

use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

#[cfg(feature = "ring")]
use crate::provider;
use crate::{NODE_NAME, SUPPORTED_SIGNATURES, timestamp};

#[derive(Debug)]
pub struct NodeVerifier {
    of_servers: Arc<WebPkiServerVerifier>,
    of_clients: Arc<dyn ClientCertVerifier>,
}

impl NodeVerifier {
    #[cfg(feature = "ring")]
    pub(crate) fn new(roots: RootCertStore) -> Result<Self, VerifierBuilderError> {
        let roots = Arc::new(roots);
        Ok(Self {
            of_servers: WebPkiServerVerifier::builder_with_provider(roots.clone(), provider())
                .build()?,
            of_clients: WebPkiClientVerifier::builder_with_provider(roots, provider()).build()?,
        })
    }

    /// Whether other nodes would accept this certificate, in both directions of a connection.
    pub fn check(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), Error> {
        self.verify_client_cert(certificate, &[], now)?;
        self.verify_server_cert(certificate, &[], &node_name(), &[], now)?;
        Ok(())
    }
}

/// Why a certificate is refused and what to do, as far as that does not depend on the refusing side.
pub fn describe(why: &CertificateError) -> String {
    use webpki::Error as Path;
    let no_name = || {
        format!(
            "the certificate is not that of a node: it lacks the DNS name {NODE_NAME}; \
             have it issued with that subject alternative name"
        )
    };
    let inner = match why {
        CertificateError::Other(other) => other.0.downcast_ref::<Path>(),
        _ => None,
    };
    match (why, inner) {
        (CertificateError::ExpiredContext { not_after, .. }, _) => {
            format!("the certificate expired at {}", timestamp(*not_after))
        }
        (CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }, _)
        // version 1 has no extensions, and so no names
        | (_, Some(Path::UnsupportedCertVersion)) => no_name(),
        (CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. }, _) => {
            "the certificate lacks an extended key usage; have it issued with both serverAuth and clientAuth \
             (cert-manager: usages `server auth` and `client auth`)"
                .into()
        }
        (_, Some(Path::NameConstraintViolation)) => format!(
            "the name constraints of its CA forbid a name in the certificate; use a CA that permits {NODE_NAME} \
             and the node's hosts, and has no constraint on directory names"
        ),
        (_, Some(Path::CaUsedAsEndEntity)) => {
            "the certificate is that of a CA; have that CA issue one for the node".into()
        }
        (_, Some(Path::EndEntityUsedAsCa | Path::PathLenConstraintViolated)) => {
            "the basic constraints (CA:TRUE, pathlen) in its chain do not allow its issuer to be a CA; \
             use another issuing CA"
                .into()
        }
        (_, Some(Path::UnsupportedCriticalExtension)) => {
            "the certificate or an intermediate CA has an unsupported critical extension, such as certificate \
             policies; have it issued without the critical flag"
                .into()
        }
        _ if is_unsupported(why) => format!(
            "the certificate or an intermediate CA is signed with an unsupported algorithm; use {SUPPORTED_SIGNATURES}"
        ),
        _ => format!("the certificate is invalid ({why}); have it issued again"),
    }
}

/// Whether the library lacks the algorithm of a signature.
pub fn is_unsupported(why: &CertificateError) -> bool {
    matches!(
        why,
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
    )
}

pub fn node_name() -> ServerName<'static> {
    ServerName::try_from(NODE_NAME).expect("a valid name")
}

/// The methods of a rustls verifier that check the signatures of a handshake, passed on to the verifier in this field.
#[macro_export]
macro_rules! verify_signatures_with {
    ($field:ident) => {
        $crate::verify_signatures_with!($field, verify_tls12_signature);
        $crate::verify_signatures_with!($field, verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$field.supported_verify_schemes()
        }
    };
    ($field:ident, $method:ident) => {
        fn $method(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$field.$method(message, cert, dss)
        }
    };
}

/// `error` and its causes. Unlike `source`, this includes the error inside an I/O error, where rustls has its own.
pub fn causes<'e>(
    error: &'e (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'e (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| {
        match error.downcast_ref().and_then(std::io::Error::get_ref) {
            Some(inner) => Some(inner as _),
            None => error.source(),
        }
    })
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.of_servers
            .verify_server_cert(end_entity, &[], &node_name(), ocsp_response, now)
    }

    crate::verify_signatures_with!(of_servers);
}

impl ClientCertVerifier for NodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.of_clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.of_clients.verify_client_cert(end_entity, &[], now)?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, &node_name())?;
        Ok(verified)
    }

    crate::verify_signatures_with!(of_clients);
}
