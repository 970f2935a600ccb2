//! The content of `tls_dir`: read whole, checked, and turned into what the connections need.

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ringd_base::{secret, time::unix_ms};
use thiserror::Error;
use tokio_rustls::rustls::{
    self, CertificateError, CipherSuite, ClientConfig, RootCertStore, ServerConfig,
    SupportedCipherSuite,
    client::Resumption,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, UnixTime},
    server::danger::ClientCertVerifier,
    version::TLS13,
};
use zeroize::Zeroizing;

use super::{
    explain,
    node_verifier::NodeVerifier,
    pem::{self, PemError},
};

/// Names of the files, as in the Kubernetes secrets of cert-manager.
pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
pub const CA: &str = "ca.crt";

const TLS13_AES_128: CipherSuite = CipherSuite::TLS13_AES_128_GCM_SHA256;

/// The protocol that nodes name in ALPN. It never changes; versions are negotiated by HTTP upgrade.
pub const NODE_PROTOCOL: &[u8] = b"ringmaster-node";

#[derive(Debug, Error)]
pub enum TlsFileError {
    #[error("{} cannot be used: {why}", file.display())]
    File { file: PathBuf, why: PemError },
    #[error(
        "{} may be read or changed by other users (mode {mode:04o}): run chmod 600 on it; only root may let a group read it",
        file.display()
    )]
    TooOpen { file: PathBuf, mode: u32 },
    #[error("{} cannot be used: {why}", file.display())]
    Refused { file: PathBuf, why: String },
}

/// The bytes of the three files.
#[derive(PartialEq, Eq)]
pub struct TlsFiles {
    dir: PathBuf,
    certificate: Zeroizing<Vec<u8>>,
    key: Zeroizing<Vec<u8>>,
    ca: Zeroizing<Vec<u8>>,
}

impl TlsFiles {
    pub fn read(dir: &Path) -> Result<Self, TlsFileError> {
        let read = |name: &str| {
            let file = dir.join(name);
            pem::read(&file).map_err(|why| TlsFileError::File { file, why })
        };
        let files = Self {
            dir: dir.to_owned(),
            certificate: read(CERTIFICATE)?,
            key: read(KEY)?,
            ca: read(CA)?,
        };
        let file = dir.join(KEY);
        match std::fs::metadata(&file) {
            Ok(found) if !secret::is_private(&found) => {
                use std::os::unix::fs::PermissionsExt;
                let mode = found.permissions().mode() & 0o7777;
                Err(TlsFileError::TooOpen { file, mode })
            }
            Ok(_) => Ok(files),
            Err(why) => Err(TlsFileError::File {
                file,
                why: why.into(),
            }),
        }
    }

    fn error(&self, name: &str, why: PemError) -> TlsFileError {
        let file = self.dir.join(name);
        TlsFileError::File { file, why }
    }

    fn refused(&self, name: &str, why: impl Into<String>) -> TlsFileError {
        TlsFileError::Refused {
            file: self.dir.join(name),
            why: why.into(),
        }
    }
}

/// The certificate of this node, its CAs, and the settings of connections that follow from them.
#[derive(Debug)]
pub struct Certificates {
    pub(super) for_nodes: Arc<ServerConfig>,
    pub(super) for_clients: Arc<ServerConfig>,
    pub(super) to_nodes: Arc<ClientConfig>,
    pub(super) verifier: Arc<NodeVerifier>,
    own: CertificateDer<'static>,
    /// The trusted CAs.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The first and the last second in which the certificate is valid, Unix time.
    pub validity: RangeInclusive<u64>,
}

impl Certificates {
    /// Accepts a certificate that is not valid now: the node waits for another one, or for its clock.
    pub fn of(files: &TlsFiles) -> Result<Self, TlsFileError> {
        let certificates =
            |name: &str, pem: &[u8]| pem::certificates(pem).map_err(|why| files.error(name, why));
        let chain = certificates(CERTIFICATE, &files.certificate)?;
        let key = pem::private_key(&files.key).map_err(|why| files.error(KEY, why))?;
        let mut roots = RootCertStore::empty();
        let authorities = certificates(CA, &files.ca)?;
        for ca in &authorities {
            let added = roots.add(ca.clone());
            added.map_err(|e| files.refused(CA, explain::error(&e)))?;
        }
        let provider = provider();
        let verifier = NodeVerifier::new(roots, &provider);
        let verifier = Arc::new(verifier.map_err(|e| files.refused(CA, e.to_string()))?);
        let own = chain[0].clone();
        match verifier.check(&own, UnixTime::now()) {
            Err(error) if !is_about_time(&error) => {
                return Err(files.refused(CERTIFICATE, explain::error(&error)));
            }
            _ => {}
        }
        let unusable = |e: rustls::Error| files.refused(CERTIFICATE, explain::error(&e));
        let mut for_nodes = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(Arc::clone(&verifier) as Arc<dyn ClientCertVerifier>)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(unusable)?;
        for_nodes.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        // a resumed connection would not show its certificate again
        for_nodes.send_tls13_tickets = 0;
        // no ALPN, because clients that offer only unknown protocols would be refused
        let mut for_clients = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_no_client_auth()
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(unusable)?;
        for_clients.ignore_client_order = true;
        let mut to_nodes = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_auth_cert(chain, key)
            .map_err(unusable)?;
        to_nodes.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        to_nodes.resumption = Resumption::disabled();
        Ok(Self {
            for_nodes: Arc::new(for_nodes),
            for_clients: Arc::new(for_clients),
            to_nodes: Arc::new(to_nodes),
            validity: verifier.validity(&own),
            verifier,
            own,
            authorities,
        })
    }

    /// Why other nodes do not accept this certificate now: it has expired, or a clock is wrong.
    pub fn problem(&self) -> Option<String> {
        let now = UnixTime::since_unix_epoch(Duration::from_millis(unix_ms()));
        let checked = self.verifier.check(&self.own, now);
        checked.err().map(|error| explain::error(&error))
    }
}

fn is_about_time(error: &rustls::Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        rustls::Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
        )
    )
}

pub fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "only for its lack of post-quantum algorithms; the alternative is a large C library to build"
    )]
    let mut provider = ring::default_provider();
    // as safe as the longer key, and faster
    let is_long = |suite: &SupportedCipherSuite| suite.suite() != TLS13_AES_128;
    provider.cipher_suites.sort_by_key(is_long);
    Arc::new(provider)
}
