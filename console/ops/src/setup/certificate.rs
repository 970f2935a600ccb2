//! The content of certificates: what a CA and a node get, and for how long. Nothing here touches a file.

mod signing;

use std::{fmt, iter, net::IpAddr, slice, time::Duration};

use anyhow::{Context, ensure};
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use ringmaster_pki::{
    Chain, Credentials, NODE_NAME,
    pem::{self, PrivateKey},
};
use ringmaster_shared::id::NodeId;

/// Certificates start early because clocks differ: by this much, or by a tenth of a shorter lifetime.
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
    /// From the issuing CA to its root.
    chain: Chain,
    key: PrivateKey,
    /// The `ca.crt` that the nodes get.
    file: Vec<u8>,
    /// When the CA expires, or one above it.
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
        let (certificate, key) = (params.self_signed(&key)?.pem(), key.serialize_pem());
        let authority = Self::read(certificate.as_bytes(), key.as_bytes())?;
        let files = Issued {
            certificate,
            key,
            expires: authority.expires,
        };
        Ok((authority, files))
    }

    /// The CA in `certificates` that belongs to `key`. There are several while a CA is replaced.
    pub fn read(certificates: &[u8], key: &[u8]) -> anyhow::Result<Self> {
        let all = pem::certificates(certificates).context("its certificate cannot be read")?;
        let key = pem::private_key(key).context("its private key (ca.key) cannot be read")?;
        let own = all.iter().filter(|ca| key.belongs_to(ca));
        let own = own.max_by_key(|ca| ca.expires);
        let own = own.context("its private key (ca.key) belongs to another certificate")?;
        ensure!(
            own.is_ca(),
            "its certificate {own} is not that of a CA: it lacks the basic constraint CA:TRUE"
        );
        let chain = Chain::of(own, &[], &all);
        Ok(Self {
            expires: chain.expires(),
            chain,
            key,
            file: certificates.to_owned(),
        })
    }

    /// A certificate for both ends of the connections between nodes, and for the clients of the node. It has passed
    /// the checks of a node. It is also for the loopback names, as far as the name constraints of the CA allow.
    pub fn issue(&self, node: &NodeHosts, days: u32, now: Timestamp) -> anyhow::Result<Issued> {
        let ca = self.chain.first();
        ensure!(
            (ca.valid_from..self.expires).contains(&now),
            "the CA {ca} is valid from {} to {}; use another CA, or correct the clock of this machine",
            ca.valid_from,
            self.expires
        );
        let expires = end(now, days)?.min(self.expires);
        let issue = |hosts: &[Host]| self.issue_checked(hosts, now, expires);
        let mut local = loopback();
        if let Ok(issued) = issue(&[&node.hosts[..], &local].concat()) {
            return Ok(issued);
        }
        // the checks do not name a forbidden host, so each is tried alone
        issue(&[]).with_context(|| format!("the CA {ca} cannot issue certificates of nodes"))?;
        for host in &node.hosts {
            let alone = issue(slice::from_ref(host));
            alone.with_context(|| format!("the CA {ca} cannot issue a certificate for {host}"))?;
        }
        local.retain(|host| issue(slice::from_ref(host)).is_ok());
        issue(&[&node.hosts[..], &local].concat())
    }

    fn issue_checked(
        &self,
        hosts: &[Host],
        now: Timestamp,
        expires: Timestamp,
    ) -> anyhow::Result<Issued> {
        let mut params = valid(now, expires, "ringd node");
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        for host in iter::once(&Host::Name(NODE_NAME.to_owned())).chain(hosts) {
            let name = match host {
                Host::Name(name) => SanType::DnsName(name.as_str().try_into()?),
                Host::Address(address) => SanType::IpAddress(*address),
            };
            if !params.subject_alt_names.contains(&name) {
                params.subject_alt_names.push(name);
            }
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let own = signing::sign(params, &key, self.chain.first(), &self.key)?;
        // for clients that have only the root
        let cas = self.chain.links().iter().map(|link| &link.certificate);
        let intermediates = cas
            .filter(|ca| !ca.is_self_signed())
            .map(|ca| ca.der().as_ref());
        let certificate: String = iter::once(&own[..])
            .chain(intermediates)
            .map(signing::to_pem)
            .collect();
        let key = key.serialize_pem();
        let checked = Credentials::new(certificate.as_bytes(), key.as_bytes(), &self.file);
        if let Some(refusal) = checked.map_or_else(Some, |accepted| accepted.flaw()) {
            anyhow::bail!(refusal.why);
        }
        Ok(Issued {
            certificate,
            key,
            expires,
        })
    }
}

fn loopback() -> Vec<Host> {
    vec![
        Host::Name("localhost".to_owned()),
        Host::Address(IpAddr::from([127, 0, 0, 1])),
        Host::Address(IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1])),
    ]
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
    params.not_before = time(now - EARLIER.min(now.duration_until(expires) / 10));
    params.not_after = time(expires);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

#[cfg(test)]
mod company_tests;
#[cfg(test)]
mod connection_tests;
