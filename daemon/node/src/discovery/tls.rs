//! TLS to a registry, configured by the environment variables of the registry's own client.
//!
//! The server's certificate is always verified.

use std::sync::Arc;

use ringd_base::{failure::Failure, permissions};
use ringmaster_pki::{pem, provider};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName},
    },
};
use zeroize::Zeroizing;

use super::Variables;

/// Names of the environment variables of one registry.
pub struct Names {
    pub ca: &'static str,
    pub certificate: &'static str,
    pub key: &'static str,
    /// Overrides the host name that the certificate must match.
    pub server_name: Option<&'static str>,
}

pub struct Tls {
    connector: TlsConnector,
    server_name: Option<ServerName<'static>>,
    ca_variable: &'static str,
}

impl Tls {
    pub fn load(names: &Names, variables: Variables<'_>) -> Result<Self, Failure> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| Failure::Failed(format!("cannot set up TLS: {e}")))?
            .with_root_certificates(roots(names.ca, variables)?);
        let config = match (variables(names.certificate), variables(names.key)) {
            (None, None) => config.with_no_client_auth(),
            (Some(certificate), Some(key)) => {
                let chain = certificates(names.certificate, &certificate)?;
                let found = pem::private_key(&read(names.key, &key)?);
                let key = found.map_err(|e| unusable(names.key, &key, &e))?;
                config
                    .with_client_auth_cert(chain, key.der)
                    .map_err(|e| unusable(names.certificate, &certificate, &e))?
            }
            _ => {
                return Err(Failure::Usage(format!(
                    "{} and {} are needed together",
                    names.certificate, names.key
                )));
            }
        };
        let server_name = names.server_name.and_then(|variable| {
            let name = variables(variable)?;
            let parsed = ServerName::try_from(name.clone());
            Some(parsed.map_err(|e| unusable(variable, &name, &e)))
        });
        Ok(Self {
            connector: Arc::new(config).into(),
            server_name: server_name.transpose()?,
            ca_variable: names.ca,
        })
    }

    /// `address` is the `host:port` that `tcp` is connected to.
    pub async fn connect(
        &self,
        address: &str,
        tcp: TcpStream,
    ) -> Result<TlsStream<TcpStream>, String> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']).to_owned();
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host).map_err(|e| e.to_string())?,
        };
        let connected = self.connector.connect(name, tcp).await;
        connected.map_err(|e| format!("TLS failed: {e} ({} names its CA)", self.ca_variable))
    }
}

/// Only the configured CA, or else those of the system.
fn roots(variable: &str, variables: Variables<'_>) -> Result<RootCertStore, Failure> {
    let mut roots = RootCertStore::empty();
    if let Some(file) = variables(variable) {
        for certificate in certificates(variable, &file)? {
            roots
                .add(certificate)
                .map_err(|e| unusable(variable, &file, &e))?;
        }
        return Ok(roots);
    }
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err(Failure::Usage(format!(
            "this system has no CA certificates; set {variable} to the file of the registry's CA"
        )));
    }
    Ok(roots)
}

fn certificates(variable: &str, file: &str) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let found = pem::certificates(&read(variable, file)?);
    let found = found.map_err(|error| unusable(variable, file, &error))?;
    Ok(found.iter().map(|found| found.der().clone()).collect())
}

fn read(variable: &str, file: &str) -> Result<Zeroizing<Vec<u8>>, Failure> {
    let read = permissions::read(file.as_ref()).map(Zeroizing::new);
    read.map_err(|error| unusable(variable, file, &error))
}

fn unusable(variable: &str, text: &str, why: &dyn std::fmt::Display) -> Failure {
    Failure::Usage(format!("{variable}: {text:?} cannot be used: {why}"))
}
