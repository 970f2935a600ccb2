//! One X.509 certificate, and the fields that decide about it.

use std::{fmt, time::Duration};

use jiff::Timestamp;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::{
    error::X509Error,
    parse_x509_certificate,
    prelude::{ParsedExtension, X509Certificate, X509Name, X509Version},
    public_key::PublicKey,
};

/// What the cryptography library verifies.
pub const SUPPORTED_SIGNATURES: &str =
    "ECDSA P-256 or P-384 with SHA-256 or SHA-384, RSA of 2048 to 8192 bits with SHA-2, or Ed25519";

/// A certificate that could be parsed. It is displayed as its subject, in quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    der: CertificateDer<'static>,
    /// E.g. `O=Example, CN=Issuing CA`; without quotes, backslashes and control characters.
    pub subject: String,
    pub issuer: String,
    pub valid_from: Timestamp,
    /// The last second in which it is valid.
    pub expires: Timestamp,
}

/// The result of checking a certificate against the key of a CA that it names as its issuer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signature {
    Valid,
    OtherKey,
    /// Not one of [`SUPPORTED_SIGNATURES`].
    Unsupported,
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.subject)
    }
}

impl Certificate {
    pub fn parse(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(der).ok()?;
        let validity = parsed.validity();
        Some(Self {
            der: der.clone().into_owned(),
            subject: printable(parsed.subject()),
            issuer: printable(parsed.issuer()),
            valid_from: clamped(validity.not_before.timestamp()),
            expires: clamped(validity.not_after.timestamp()),
        })
    }

    pub fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// The time for a check that does not depend on the clock.
    pub fn start(&self) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(
            self.valid_from.as_second().unsigned_abs(),
        ))
    }

    fn fields(&self) -> X509Certificate<'_> {
        let parsed = parse_x509_certificate(&self.der);
        parsed.expect("`parse` has parsed it").1
    }

    /// In DER, as the certificates of this CA must repeat it.
    pub fn raw_subject(&self) -> Vec<u8> {
        self.fields().subject().as_raw().to_vec()
    }

    /// The `SubjectPublicKeyInfo`, in DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.fields().public_key().raw.to_vec()
    }

    /// Subject and key. A CA keeps both when its certificate is only renewed.
    pub fn identity(&self) -> Vec<u8> {
        [self.raw_subject(), self.public_key()].concat()
    }

    /// The subject key identifier.
    pub fn key_id(&self) -> Option<Vec<u8>> {
        let fields = self.fields();
        let mut extensions = fields.iter_extensions();
        extensions.find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        })
    }

    fn issuer_key_id(&self) -> Option<Vec<u8>> {
        let fields = self.fields();
        let mut extensions = fields.iter_extensions();
        extensions.find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                Some(id.key_identifier.as_ref()?.0.to_vec())
            }
            _ => None,
        })
    }

    /// Version 1 has no extensions, so a root of that version cannot state that it is a CA.
    pub fn is_ca(&self) -> bool {
        let fields = self.fields();
        fields.is_ca() || (fields.version() == X509Version::V1 && self.is_self_signed())
    }

    pub fn is_self_signed(&self) -> bool {
        self.is_issued_by(self)
    }

    pub(crate) fn is_issued_by(&self, ca: &Self) -> bool {
        self.signature_of(ca)
            .is_some_and(|signature| signature != Signature::OtherKey)
    }

    /// `None` if its issuer has another name.
    pub(crate) fn signature_of(&self, ca: &Self) -> Option<Signature> {
        let (own, issuer) = (self.fields(), ca.fields());
        if own.issuer().as_raw() != issuer.subject().as_raw() {
            return None;
        }
        let key = issuer.public_key();
        let is_weak = matches!(key.parsed(), Ok(PublicKey::RSA(rsa)) if rsa.key_size() < 2000);
        let ids = self.issuer_key_id().zip(ca.key_id());
        Some(match own.verify_signature(Some(key)) {
            Ok(()) => Signature::Valid,
            Err(X509Error::SignatureVerificationError) if !is_weak => Signature::OtherKey,
            Err(_) if ids.is_some_and(|(named, actual)| named != actual) => Signature::OtherKey,
            Err(_) => Signature::Unsupported,
        })
    }

    /// What OpenSSL requires of a CA and rustls does not, if it is missing.
    pub(crate) fn lacks_as_ca(&self) -> Option<&'static str> {
        let fields = self.fields();
        let usage = fields.key_usage().ok().flatten();
        if !self.is_ca() {
            Some("the basic constraint CA:TRUE")
        } else if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
            Some("the key usage keyCertSign")
        } else {
            None
        }
    }

    pub(crate) fn may_sign_handshakes(&self) -> bool {
        let fields = self.fields();
        let usage = fields.key_usage().ok().flatten();
        usage.is_none_or(|usage| usage.value.digital_signature())
    }
}

/// The name goes into quotes, onto terminals and into labels of metrics.
fn printable(name: &X509Name<'_>) -> String {
    let is_special = |c: char| c.is_control() || c == '"' || c == '\\';
    name.to_string().replace(is_special, "?")
}

/// A certificate without an end names the last second of 9999, which is beyond a [`Timestamp`].
fn clamped(unix_s: i64) -> Timestamp {
    let seconds = unix_s.clamp(0, Timestamp::MAX.as_second());
    Timestamp::from_second(seconds).expect("within the range")
}

/// A time in an error of rustls.
pub fn timestamp(time: UnixTime) -> Timestamp {
    clamped(time.as_secs().try_into().unwrap_or(i64::MAX))
}
