//! How the load connects to a cluster that enforces access.

use std::sync::Arc;

use reqwest::header::HeaderValue;
use test_support::{access::AccessFiles, client::provider};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName, pem::PemObject},
    },
};

#[derive(Clone)]
pub struct Access {
    /// `Bearer TOKEN`.
    pub authorization: HeaderValue,
    connector: TlsConnector,
}

impl Access {
    pub fn of(files: &AccessFiles) -> anyhow::Result<Self> {
        let token = std::fs::read_to_string(files.path("admin.token"))?;
        let mut roots = RootCertStore::empty();
        for ca in CertificateDer::pem_file_iter(files.path("certs/ca.crt"))? {
            roots.add(ca?)?;
        }
        let config = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            authorization: format!("Bearer {}", token.trim()).parse()?,
            connector: Arc::new(config).into(),
        })
    }

    pub async fn encrypt(&self, stream: TcpStream) -> anyhow::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from("localhost")?;
        Ok(self.connector.connect(name, stream).await?)
    }
}
