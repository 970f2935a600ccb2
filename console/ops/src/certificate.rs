//! The content of certificates: what a CA and a node get, and for how long. Nothing here touches a file.

use std::{fmt, net::IpAddr, time::Duration};

use anyhow::{Context, ensure};
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
    date_time_ymd,
};
use ringmaster_client::admin::NODE_NAME;
use ringmaster_shared::{id::NodeId, text};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_parser::parse_x509_certificate;

/// Certificates are valid from the day before, because clocks differ.
const EARLIER: SignedDuration = SignedDuration::from_hours(24);

/// Ten years, the lifetime of the CA.
pub const DAYS_DEFAULT: u32 = 3650;

/// A node, and where clients reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeHosts {
    pub node: NodeId,
    pub hosts: Vec<Host>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    Name(String),
    Address(IpAddr),
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.pad(name),
            Self::Address(address) => address.fmt(f),
        }
    }
}

/// A CA that can issue certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub expires: Timestamp,
}

/// A certificate and its private key, in PEM.
pub struct Issued {
    pub certificate: String,
    pub key: String,
    pub expires: Timestamp,
}

impl Authority {
    /// `id` distinguishes CAs that are created on the same day. Clients select among the CAs in one file by their
    /// names.
    pub fn create(now: Timestamp, id: [u8; 3]) -> anyhow::Result<(Self, Issued)> {
        let [a, b, c] = id;
        let date = now.strftime("%Y-%m-%d");
        let name = format!("Ringmaster CA {date} {a:02x}{b:02x}{c:02x}");
        let expires = end(now, DAYS_DEFAULT)?;
        let mut params = valid(now, expires, &name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        // the second one allows the CA to revoke certificates
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let files = Issued {
            certificate: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
            expires,
        };
        let issuer = Issuer::new(params, key);
        Ok((Self { issuer, expires }, files))
    }

    /// The CA in `certificates` that belongs to `key`. There are several while a CA is replaced.
    pub fn read(certificates: &[u8], key: &str) -> anyhow::Result<Self> {
        let key = KeyPair::from_pem(key.trim_start_matches('\u{feff}'))
            .context("its private key cannot be read; it must be PKCS#8 in PEM")?;
        let own = key.subject_public_key_info();
        let found = CertificateDer::pem_slice_iter(text::strip_bom(certificates));
        for certificate in found {
            let certificate = certificate.context("its certificate cannot be read")?;
            let (_, parsed) = parse_x509_certificate(&certificate)?;
            if parsed.public_key().raw != own {
                continue;
            }
            ensure!(parsed.is_ca(), "its certificate is not that of a CA");
            let expires = Timestamp::from_second(parsed.validity().not_after.timestamp())?;
            let issuer = Issuer::from_ca_cert_der(&certificate, key)?;
            return Ok(Self { issuer, expires });
        }
        anyhow::bail!("its private key belongs to another certificate")
    }

    /// A certificate for both ends of the connections between nodes, and for the clients of the node.
    pub fn issue(&self, node: &NodeHosts, days: u32, now: Timestamp) -> anyhow::Result<Issued> {
        let expires = end(now, days)?.min(self.expires);
        let mut params = valid(now, expires, "ringd node");
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        for host in hosts(node) {
            params.subject_alt_names.push(match host {
                Host::Name(name) => SanType::DnsName(name.try_into()?),
                Host::Address(address) => SanType::IpAddress(address),
            });
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Issued {
            certificate: params.signed_by(&key, &self.issuer)?.pem(),
            key: key.serialize_pem(),
            expires,
        })
    }
}

/// All names in the certificate of a node, each once.
fn hosts(node: &NodeHosts) -> Vec<Host> {
    let name = |name: &str| Host::Name(name.to_owned());
    let local = [
        name("localhost"),
        Host::Address(IpAddr::from([127, 0, 0, 1])),
        Host::Address(IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1])),
    ];
    let mut all = vec![name(NODE_NAME)];
    for host in node.hosts.iter().cloned().chain(local) {
        if !all.contains(&host) {
            all.push(host);
        }
    }
    all
}

fn end(now: Timestamp, days: u32) -> anyhow::Result<Timestamp> {
    let days = SignedDuration::from_hours(i64::from(days) * 24);
    now.checked_add(days).context("--days is too large")
}

fn valid(now: Timestamp, expires: Timestamp, name: &str) -> CertificateParams {
    let time = |time: Timestamp| {
        let seconds = u64::try_from(time.as_second()).unwrap_or_default();
        date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds)
    };
    let mut params = CertificateParams::default();
    params.not_before = time(now - EARLIER);
    params.not_after = time(expires);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

#[cfg(test)]
mod connection_tests;
