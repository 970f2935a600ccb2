//! TLS to the nodes of one cluster.
//!
//! - With a CA file, only the CAs in it are trusted. A node is accepted by its address, or by [`NODE_NAME`] if such a
//!   CA issued its certificate itself. So forwarded ports and new addresses work.
//! - Without a CA file, the CAs of the system are trusted, and a node is accepted by its address only.

mod ca_file;
mod provider;
mod records;

use std::{
    error::Error as StdError,
    fmt,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, ensure};
use ringmaster_pki::{
    Certificate, NODE_NAME, causes, describe, is_unsupported, node_name, timestamp,
};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore,
        SignatureScheme,
        client::{
            WebPkiServerVerifier,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        crypto::CryptoProvider,
        pki_types::{CertificateDer, ServerName, UnixTime},
    },
};

use self::ca_file::CaFile;
pub use self::provider::provider;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    ca_file: Option<PathBuf>,
    /// False if the file has only certificates of servers.
    has_ca: bool,
    /// The name of the setting for it.
    setting: &'static str,
}

impl Tls {
    pub fn new(
        ca_file: Option<&Path>,
        setting: &'static str,
        provider: Arc<CryptoProvider>,
    ) -> anyhow::Result<Self> {
        let (verifier, has_ca) = if let Some(path) = ca_file {
            let opened = CaFile::open(path, provider.clone());
            let (file, has_ca) = opened.with_context(|| format!("CA file {}", path.display()))?;
            let (web, ca_file) = (file.verifier(), Some(file));
            (Verifier { web, ca_file }, has_ca)
        } else {
            let roots = system_roots(setting)?.into();
            let web = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
            let (web, ca_file) = (web.build()?, None);
            (Verifier { web, ca_file }, true)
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
            has_ca,
            setting,
        })
    }

    pub fn config(&self) -> ClientConfig {
        (*self.config).clone()
    }

    /// For a client that connects without TLS.
    pub fn unused(provider: Arc<CryptoProvider>) -> anyhow::Result<ClientConfig> {
        let config = ClientConfig::builder_with_provider(provider)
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
        let mut of_io = causes(error).filter_map(<dyn StdError>::downcast_ref::<io::Error>);
        let is_end = of_io.any(|error| error.kind() == ErrorKind::UnexpectedEof);
        Some(match causes(error).find_map(<dyn StdError>::downcast_ref) {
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
                Some(file) if !self.has_ca => format!(
                    "its certificate cannot be verified: {} is not the certificate of a CA; name the cluster's ca.crt with {}",
                    file.display(),
                    self.setting
                ),
                Some(file) if *why == CertificateError::BadSignature => format!(
                    "its certificate is from a CA with the same name as the one in {}, but another key; use the node's ca.crt",
                    file.display()
                ),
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
                timestamp(*not_after)
            ),
            CertificateError::NotValidYetContext { not_before, .. } => format!(
                "its certificate is valid from {} on; correct the clock of this machine",
                timestamp(*not_before)
            ),
            CertificateError::NotValidForNameContext { presented, .. } => {
                let names: Vec<&str> = presented.iter().map(|name| bare(name)).collect();
                let remedy = if names.contains(&NODE_NAME) {
                    format!(
                        "; use one of these names, or add its issuing CA to the file of {}",
                        self.setting
                    )
                } else {
                    String::new()
                };
                format!(
                    "its certificate is not for {host}, but for {}{remedy}",
                    names.join(", ")
                )
            }
            CertificateError::Other(other) if other.0.is::<ExpiredCa>() => other.0.to_string(),
            other if is_unsupported(other) => format!(
                "its certificate or a CA above it is signed with an unsupported algorithm, such as P-521 or ECDSA with \
                 SHA-512; add its issuing CA to the file of {}",
                self.setting
            ),
            other => format!("its certificate is refused: {}", describe(other)),
        }
    }
}

pub fn is_bad_certificate(error: &(dyn StdError + 'static)) -> bool {
    causes(error).any(|cause| matches!(cause.downcast_ref(), Some(Error::InvalidCertificate(_))))
}

/// The name in `DnsName("db")` or `IpAddress(10.0.0.1)`, as rustls lists those of a certificate.
fn bare(name: &str) -> &str {
    let inner = name.split_once('(').map_or(name, |(_, inner)| inner);
    inner.trim_matches(['"', ')'])
}

/// An intermediate that has expired. The error of rustls does not name the certificate.
#[derive(Debug)]
struct ExpiredCa(Certificate);

impl StdError for ExpiredCa {}

impl fmt::Display for ExpiredCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(ca) = self;
        write!(
            f,
            "its certificate depends on the CA {ca}, which expired at {}; renew that CA in the node's tls.crt, \
             or correct the clock of this machine",
            ca.expires
        )
    }
}

fn expired_ca(intermediates: &[CertificateDer<'_>], error: &Error) -> Option<Error> {
    let Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) = error
    else {
        return None;
    };
    let mut cas = intermediates.iter().filter_map(Certificate::parse);
    let ca = cas.find(|ca| ca.expires == timestamp(*not_after))?;
    Some(CertificateError::Other(OtherError(Arc::new(ExpiredCa(ca)))).into())
}

/// Without the port, and without the brackets of an IPv6 address.
fn host(endpoint: &str) -> &str {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    host.trim_matches(['[', ']'])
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
    /// Checks the signatures of a handshake, and without a CA file also the certificates.
    web: Arc<WebPkiServerVerifier>,
    /// Only with it does [`NODE_NAME`] count.
    ca_file: Option<CaFile>,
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
        let node = node_name();
        let of_file = self.ca_file.as_ref().map(CaFile::verifier);
        let verify = |intermediates, name| {
            let web = of_file.as_ref().unwrap_or(&self.web);
            web.verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
        };
        let by_address = verify(intermediates, server_name);
        let by_address =
            by_address.map_err(|error| expired_ca(intermediates, &error).unwrap_or(error));
        if by_address.is_ok() || of_file.is_none() {
            return by_address;
        }
        // Below one root, the CAs of several clusters issue this name. So intermediates do not count, as between nodes.
        verify(&[], &node).or(by_address)
    }

    ringmaster_pki::verify_signatures_with!(web);
}
