//! Follows a CA file: each handshake trusts the CAs that the file has at that moment.

use std::{
    fs,
    path::{self, Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use anyhow::ensure;
use ringmaster_pki::{Certificate, pem};
use tokio_rustls::rustls::{RootCertStore, client::WebPkiServerVerifier, crypto::CryptoProvider};

#[derive(Debug)]
pub struct CaFile {
    path: PathBuf,
    provider: Arc<CryptoProvider>,
    /// The last content that was valid.
    trusted: Mutex<Trusted>,
}

#[derive(Debug)]
struct Trusted {
    text: Vec<u8>,
    verifier: Arc<WebPkiServerVerifier>,
}

impl CaFile {
    /// Also returns whether one of its certificates is that of a CA.
    pub fn open(path: &Path, provider: Arc<CryptoProvider>) -> anyhow::Result<(Self, bool)> {
        let (trusted, has_ca) = parse(fs::read(path)?, &provider)?;
        let file = Self {
            path: path::absolute(path)?,
            provider,
            trusted: trusted.into(),
        };
        Ok((file, has_ca))
    }

    /// A file that is missing or half written changes nothing, and neither does a pipe.
    pub fn verifier(&self) -> Arc<WebPkiServerVerifier> {
        let mut trusted = self.trusted.lock().unwrap_or_else(PoisonError::into_inner);
        if self.path.is_file()
            && let Ok(text) = fs::read(&self.path)
            && text != trusted.text
            && let Ok((changed, _)) = parse(text, &self.provider)
        {
            *trusted = changed;
        }
        trusted.verifier.clone()
    }
}

fn parse(text: Vec<u8>, provider: &Arc<CryptoProvider>) -> anyhow::Result<(Trusted, bool)> {
    let certificates = pem::certificates(&text)?;
    let mut roots = RootCertStore::empty();
    for certificate in &certificates {
        let added = roots.add(certificate.der().clone());
        ensure!(added.is_ok(), "its certificate {certificate} is damaged");
    }
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone());
    let verifier = verifier.build()?;
    let has_ca = certificates.iter().any(Certificate::is_ca);
    Ok((Trusted { text, verifier }, has_ca))
}
