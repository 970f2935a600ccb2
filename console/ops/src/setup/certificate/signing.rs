//! Signs a certificate in the name of any CA.
//!
//! A certificate must repeat the subject of its CA byte for byte. rcgen cannot: it keeps one value for each attribute,
//! and has no multi-valued names. So rcgen makes a draft, whose issuer is replaced here before the CA signs it.

use anyhow::Context;
use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{
    CertificateParams, Issuer, KeyIdMethod, KeyPair, PublicKeyData, SignatureAlgorithm, SigningKey,
};
use ringmaster_pki::{Certificate, pem::PrivateKey};
use tokio_rustls::rustls::{SignatureScheme, sign::Signer};
use x509_parser::{asn1_rs::Any, parse_x509_certificate, prelude::FromDer};

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
/// In a `TBSCertificate`, after the version and the serial number (RFC 5280, 4.1).
const ALGORITHM_FIELD: usize = 2;
const ISSUER_FIELD: usize = 3;

/// Stands for the CA's key in the draft: it names the algorithm, and signs nothing.
struct Unsigned(&'static SignatureAlgorithm);

impl PublicKeyData for Unsigned {
    fn der_bytes(&self) -> &[u8] {
        &[]
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.0
    }
}

impl SigningKey for Unsigned {
    fn sign(&self, _: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(vec![0])
    }
}

/// The certificate of `key`, in DER.
pub fn sign(
    mut params: CertificateParams,
    key: &KeyPair,
    ca: &Certificate,
    ca_key: &PrivateKey,
) -> anyhow::Result<Vec<u8>> {
    let (signer, algorithm) = signer(ca_key).context("the CA's key cannot sign certificates")?;
    let mut issuer = CertificateParams::default();
    if let Some(id) = ca.key_id() {
        issuer.key_identifier_method = KeyIdMethod::PreSpecified(id);
        params.use_authority_key_identifier_extension = true;
    }
    let draft = params.signed_by(key, &Issuer::new(issuer, Unsigned(algorithm)))?;
    let (_, draft) = parse_x509_certificate(draft.der())?;
    let mut fields = elements(draft.tbs_certificate.as_ref())?;
    let subject = ca.raw_subject();
    fields[ISSUER_FIELD] = &subject;
    let content = element(SEQUENCE, &fields);
    // a bit string begins with the number of its unused bits
    let signature = element(BIT_STRING, &[&[0], &signer.sign(&content)?]);
    Ok(element(
        SEQUENCE,
        &[&content, fields[ALGORITHM_FIELD], &signature],
    ))
}

fn signer(key: &PrivateKey) -> Option<(Box<dyn Signer>, &'static SignatureAlgorithm)> {
    let algorithms = [
        (
            SignatureScheme::ECDSA_NISTP256_SHA256,
            &rcgen::PKCS_ECDSA_P256_SHA256,
        ),
        (
            SignatureScheme::ECDSA_NISTP384_SHA384,
            &rcgen::PKCS_ECDSA_P384_SHA384,
        ),
        (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
        (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
    ];
    algorithms
        .into_iter()
        .find_map(|(scheme, algorithm)| Some((key.signer.choose_scheme(&[scheme])?, algorithm)))
}

/// The elements of a DER sequence, each with its tag and length.
fn elements(sequence: &[u8]) -> anyhow::Result<Vec<&[u8]>> {
    let mut rest = Any::from_der(sequence)?.1.data;
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest)?;
        elements.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Ok(elements)
}

fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let length = &length[content.len().leading_zeros() as usize / 8..];
    let head = match content.len() {
        short @ ..0x80 => vec![tag, short as u8],
        _ => [&[tag, 0x80 | length.len() as u8], length].concat(),
    };
    [head, content].concat()
}

pub fn to_pem(certificate: &[u8]) -> String {
    // 48 bytes make a line of 64 characters
    let lines: Vec<String> = certificate
        .chunks(48)
        .map(|line| STANDARD.encode(line))
        .collect();
    let lines = lines.join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
}
