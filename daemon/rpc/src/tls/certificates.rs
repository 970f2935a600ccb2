//! The content of `tls_dir`: read whole, checked, and turned into what the connections need.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use ringd_base::{permissions, secret};
use ringmaster_pki::{
    CA, CERTIFICATE, Certificate, Chain, Credentials, KEY, NodeVerifier, Refusal, pem, provider,
};
use thiserror::Error;
use tokio_rustls::rustls::{
    self, ClientConfig, ServerConfig, client::Resumption, server::danger::ClientCertVerifier,
    version::TLS13,
};
use zeroize::Zeroizing;

/// The protocol that nodes name in ALPN. It never changes; versions are negotiated by HTTP upgrade.
pub const NODE_PROTOCOL: &[u8] = b"ringmaster-node";

#[derive(Debug, Error)]
pub enum TlsFileError {
    #[error("{} cannot be used: {why}", file.display())]
    File { file: PathBuf, why: io::Error },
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
            permissions::read(&file)
                .map(Zeroizing::new)
                .map_err(|why| TlsFileError::File { file, why })
        };
        let files = Self {
            dir: dir.to_owned(),
            certificate: read(CERTIFICATE)?,
            key: read(KEY)?,
            ca: read(CA)?,
        };
        let file = dir.join(KEY);
        match std::fs::metadata(&file) {
            // a file without a key has another fault, which its mode would hide
            Ok(found) if !secret::is_private(&found) && pem::private_key(&files.key).is_ok() => {
                use std::os::unix::fs::PermissionsExt;
                let mode = found.permissions().mode() & 0o7777;
                Err(TlsFileError::TooOpen { file, mode })
            }
            Ok(_) => Ok(files),
            Err(why) => Err(TlsFileError::File { file, why }),
        }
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
    pub chain: Chain,
    /// What identifies each CA whose nodes are accepted.
    pub authorities: Vec<Vec<u8>>,
    /// Why clients may refuse this node, although other nodes accept it.
    pub flaw: Option<String>,
    /// The issuer of this node's certificate, unless it is in `ca.crt`.
    unlisted_issuer: Option<Certificate>,
}

impl Certificates {
    /// Accepts a certificate that is not valid now: the node waits for another one, or for its clock.
    pub fn of(files: &TlsFiles) -> Result<Self, TlsFileError> {
        let credentials = Credentials::new(&files.certificate, &files.key, &files.ca);
        let credentials = credentials.map_err(|Refusal { file, why }| files.refused(file, why))?;
        let flaw = credentials.flaw();
        let flaw =
            flaw.map(|Refusal { file, why }| format!("{}: {why}", files.dir.join(file).display()));
        // nodes may have different certificates of one issuing CA, as each renewal brings its own
        let unlisted = credentials
            .unlisted_issuer
            .iter()
            .map(Certificate::identity);
        let listed = credentials.trusted.iter().map(|ca| ca.der().to_vec());
        let authorities = listed.chain(unlisted).collect();
        let Credentials {
            chain,
            key,
            verifier,
            presented,
            unlisted_issuer,
            ..
        } = credentials;
        let (key, provider) = (key.der, provider());
        let unusable = |e: rustls::Error| files.refused(CERTIFICATE, e.to_string());
        let mut for_nodes = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(Arc::clone(&verifier) as Arc<dyn ClientCertVerifier>)
            .with_single_cert(presented.clone(), key.clone_key())
            .map_err(unusable)?;
        for_nodes.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        // a resumed connection would not show its certificate again
        for_nodes.send_tls13_tickets = 0;
        // no ALPN, because clients that offer only unknown protocols would be refused
        let mut for_clients = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_no_client_auth()
            .with_single_cert(presented.clone(), key.clone_key())
            .map_err(unusable)?;
        for_clients.ignore_client_order = true;
        let mut to_nodes = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_auth_cert(presented, key)
            .map_err(unusable)?;
        to_nodes.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        to_nodes.resumption = Resumption::disabled();
        Ok(Self {
            for_nodes: Arc::new(for_nodes),
            for_clients: Arc::new(for_clients),
            to_nodes: Arc::new(to_nodes),
            verifier,
            chain,
            authorities,
            flaw,
            unlisted_issuer,
        })
    }

    /// The issuing CA of `new`, if neither its `ca.crt` nor these files name it. Other nodes would refuse `new` then.
    pub fn unknown_issuer<'n>(&self, new: &'n Self) -> Option<&'n Certificate> {
        let own = new.chain.first();
        let is_known = self.verifier.check(own.der(), own.start()).is_ok();
        new.unlisted_issuer.as_ref().filter(|_| !is_known)
    }
}
