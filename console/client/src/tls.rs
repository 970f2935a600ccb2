//! TLS to the nodes of one cluster.
//!
//! - With a CA file, only the CAs in it are trusted. A node is accepted by its address, or by [`NODE_NAME`] if such a
//!   CA issued its certificate itself. So forwarded ports and new addresses work.
//! - Without a CA file, the CAs of the system are trusted, and a node is accepted by its address only.

use std::{
    error::Error as StdError,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, ensure};
use jiff::Timestamp;
use ringmaster_shared::text::{self, NotUtf8};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore,
        SignatureScheme,
        client::{
            WebPkiServerVerifier,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        crypto::{CryptoProvider, ring},
        pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    },
};

/// Each certificate of a node has this DNS name. No public CA issues names below `.internal`.
pub const NODE_NAME: &str = "node.ringd.internal";

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    ca_file: Option<PathBuf>,
    /// The name of the setting for it.
    setting: &'static str,
}

impl Tls {
    pub fn new(ca_file: Option<&Path>, setting: &'static str) -> anyhow::Result<Self> {
        let roots = match ca_file {
            Some(file) => read(file).with_context(|| format!("CA file {}", file.display()))?,
            None => system_roots(setting)?,
        };
        let provider = provider();
        let web = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone());
        let verifier = Verifier {
            web: web.build()?,
            knows_nodes: ca_file.is_some(),
        };
        // no ALPN: the node takes that as a client that speaks HTTP/1.1
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(Self {
            config: Arc::new(config),
            ca_file: ca_file.map(Path::to_owned),
            setting,
        })
    }

    pub fn config(&self) -> ClientConfig {
        (*self.config).clone()
    }

    /// For a client that connects without TLS.
    pub fn unused() -> anyhow::Result<ClientConfig> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(RootCertStore::empty());
        Ok(config.with_no_client_auth())
    }

    /// `tcp` is connected to `endpoint`, a `host:port`.
    pub async fn connect(
        &self,
        endpoint: &str,
        tcp: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let host = host(endpoint);
        let name = ServerName::try_from(host.to_owned());
        let name = name
            .map_err(|_| io::Error::other(format!("{host:?} is no DNS name, and TLS needs one")))?;
        let connected = TlsConnector::from(self.config.clone()).connect(name, tcp);
        let connected = connected.await;
        connected.map_err(|error| {
            self.explain(endpoint, &error)
                .map_or(error, io::Error::other)
        })
    }

    /// Why no connection to `endpoint` could be opened, if TLS is the cause.
    pub fn explain(&self, endpoint: &str, error: &(dyn StdError + 'static)) -> Option<String> {
        let (tls, is_end) = causes(error);
        Some(match tls {
            Some(Error::InvalidCertificate(why)) => self.explain_certificate(host(endpoint), why),
            Some(Error::InvalidMessage(_)) => {
                format!(
                    "it does not use TLS; connect without {} and https://",
                    self.setting
                )
            }
            Some(Error::AlertReceived(alert)) => format!("it refuses TLS ({alert:?})"),
            Some(other) => format!("TLS failed: {other}"),
            None if is_end => "it closed the connection during the TLS handshake".to_owned(),
            None => return None,
        })
    }

    fn explain_certificate(&self, host: &str, why: &CertificateError) -> String {
        match why {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => match &self.ca_file
            {
                Some(file) => format!(
                    "its certificate was not issued by the CA in {}",
                    file.display()
                ),
                None => format!(
                    "no CA of this system issued its certificate; name its CA with {}",
                    self.setting
                ),
            },
            CertificateError::ExpiredContext { not_after, .. } => format!(
                "its certificate expired at {}; renew it, or correct the clock of this machine",
                time(*not_after)
            ),
            CertificateError::NotValidYetContext { not_before, .. } => format!(
                "its certificate is valid from {} on; correct the clock of this machine",
                time(*not_before)
            ),
            CertificateError::NotValidForNameContext { presented, .. } => format!(
                "its certificate is not for {host}, but for {}",
                presented.join(", ")
            ),
            other => format!("its certificate is not valid: {other}"),
        }
    }
}

/// Without the port, and without the brackets of an IPv6 address.
fn host(endpoint: &str) -> &str {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// The TLS error among the causes, and whether the connection ended early.
fn causes<'e>(error: &'e (dyn StdError + 'static)) -> (Option<&'e Error>, bool) {
    let mut is_end = false;
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(tls) = error.downcast_ref::<Error>() {
            return (Some(tls), is_end);
        }
        let io = error.downcast_ref::<io::Error>();
        is_end |= io.is_some_and(|error| error.kind() == ErrorKind::UnexpectedEof);
        // the source of an I/O error is the source of the error inside it
        next = match io.and_then(io::Error::get_ref) {
            Some(inner) => Some(inner as &(dyn StdError + 'static)),
            None => error.source(),
        };
    }
    (None, is_end)
}

fn time(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    Timestamp::from_second(seconds).map_or_else(|_| "an unknown time".to_owned(), |t| t.to_string())
}

pub fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "only for its lack of post-quantum algorithms; the alternative is a large C library to build"
    )]
    let provider = ring::default_provider();
    Arc::new(provider)
}

/// The file may have a byte-order mark, and comments in any encoding that is a superset of ASCII.
fn read(file: &Path) -> anyhow::Result<RootCertStore> {
    let pem = std::fs::read(file)?;
    if let Err(why @ (NotUtf8::Utf16 | NotUtf8::Gzip)) = text::decode(&pem) {
        return Err(why.into());
    }
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(text::strip_bom(&pem)) {
        // the library quotes the file, which may be a private key by mistake
        let added = certificate.ok().map(|certificate| roots.add(certificate));
        ensure!(
            added.is_some_and(|added| added.is_ok()),
            "it has a damaged certificate"
        );
    }
    ensure!(!roots.is_empty(), "it has no certificate");
    Ok(roots)
}

fn system_roots(setting: &str) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    ensure!(
        !roots.is_empty(),
        "this system has no CA certificates; name the CA of the cluster with {setting}"
    );
    Ok(roots)
}

#[derive(Debug)]
struct Verifier {
    web: Arc<WebPkiServerVerifier>,
    /// Whether [`NODE_NAME`] counts.
    knows_nodes: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |intermediates, name| {
            let web = &self.web;
            web.verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
        };
        let by_address = verify(intermediates, server_name);
        if by_address.is_ok() || !self.knows_nodes {
            return by_address;
        }
        let Ok(node) = ServerName::try_from(NODE_NAME) else {
            return by_address;
        };
        // Below one root, the CAs of several clusters issue this name. So intermediates do not count, as between nodes.
        verify(&[], &node).or(by_address)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.web.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.web.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.web.supported_verify_schemes()
    }
}
