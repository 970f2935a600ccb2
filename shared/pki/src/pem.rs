//! Reads PEM files as people save them: with a byte-order mark, joined by `cat`, and with comments in any encoding
//! that is a superset of ASCII. A file in another format is refused with the command that converts it.

use std::sync::Arc;

use ringmaster_shared::text::{self, NotUtf8};
use thiserror::Error;
use tokio_rustls::rustls::{
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    sign::SigningKey,
};
use zeroize::Zeroizing;

use crate::Certificate;

/// No message has the library's reason, which quotes the file, and so perhaps a private key.
#[derive(Debug, Error)]
pub enum PemError {
    #[error("{0}")]
    Encoding(NotUtf8),
    #[error("it has no certificate")]
    NoCertificate,
    #[error("it has no private key")]
    NoKey,
    #[error("it has a private key and no certificate; check whether two files are swapped")]
    KeyInstead,
    #[error("it has a certificate and no private key; check whether two files are swapped")]
    CertificateInstead,
    #[error("it has a certificate request; have the CA sign that, and use the result")]
    Request,
    #[error("it is {format}; convert it to PEM: openssl {command} -in FILE -out NEW")]
    Format {
        format: &'static str,
        command: &'static str,
    },
    #[error("the private key has a passphrase; remove it: openssl pkey -in FILE -out NEW")]
    Encrypted,
    #[error(
        "the private key is of an unsupported type, such as P-521; use ECDSA P-256 or P-384, RSA of 2048 to 4096 bits, or Ed25519"
    )]
    UnsupportedKey,
    #[error("its PEM lines are damaged; copy the file again")]
    Damaged,
}

/// A key that can sign.
#[derive(Debug)]
pub struct PrivateKey {
    pub der: PrivateKeyDer<'static>,
    pub signer: Arc<dyn SigningKey>,
}

impl PrivateKey {
    pub fn belongs_to(&self, certificate: &Certificate) -> bool {
        let own = self.signer.public_key();
        own.is_some_and(|own| *own == *certificate.public_key())
    }
}

/// At least one.
pub fn certificates(pem: &[u8]) -> Result<Vec<Certificate>, PemError> {
    // `cat` leaves byte-order marks inside, and joins two lines if a file lacks its last line break
    let text = Zeroizing::new(String::from_utf8_lossy(pem).replace(text::BOM, ""));
    let text = Zeroizing::new(text.replace("----------BEGIN", "-----\n-----BEGIN"));
    let found = CertificateDer::pem_slice_iter(text.as_bytes());
    let found: Option<Vec<_>> = found.map(|der| Certificate::parse(&der.ok()?)).collect();
    let format = |format, command| PemError::Format { format, command };
    Err(match found {
        Some(found) if !found.is_empty() => return Ok(found),
        _ if has(pem, "PRIVATE KEY-----") && !has(pem, "CERTIFICATE-----") => PemError::KeyInstead,
        None => PemError::Damaged,
        _ if has(pem, "CERTIFICATE REQUEST-----") => PemError::Request,
        _ if has(pem, "BEGIN PKCS7") => format("PKCS#7", "pkcs7 -print_certs"),
        _ if has(pem, "BEGIN TRUSTED CERTIFICATE") => format("in OpenSSL's trust format", "x509"),
        _ if has(pem, "BEGIN CERTIFICATE") => PemError::Damaged,
        _ if Certificate::parse(&pem.into()).is_some() => format("DER", "x509 -inform der"),
        _ if is_pkcs12(pem) => format("PKCS#12", "pkcs12 -nokeys"),
        _ if is_der(pem) => format("binary, perhaps PKCS#7", "pkcs7 -inform der -print_certs"),
        _ => other_encoding(pem).unwrap_or(PemError::NoCertificate),
    })
}

/// In PKCS#8, PKCS#1 or SEC1.
#[cfg(feature = "ring")]
pub fn private_key(pem: &[u8]) -> Result<PrivateKey, PemError> {
    let format = |format, command| PemError::Format { format, command };
    let der = PrivateKeyDer::from_pem_slice(text::strip_bom(pem)).map_err(|error| match error {
        _ if has(pem, "BEGIN ENCRYPTED") || has(pem, "4,ENCRYPTED") => PemError::Encrypted,
        pem::Error::NoItemsFound if has(pem, "BEGIN CERTIFICATE") => PemError::CertificateInstead,
        _ if is_pkcs12(pem) => format("PKCS#12", "pkcs12 -nocerts -nodes"),
        _ if is_der(pem) => format("DER", "pkey -inform der"),
        pem::Error::NoItemsFound => other_encoding(pem).unwrap_or(PemError::NoKey),
        _ => PemError::Damaged,
    })?;
    let signer = crate::provider()
        .key_provider
        .load_private_key(der.clone_key());
    let signer = signer.map_err(|_| PemError::UnsupportedKey)?;
    Ok(PrivateKey { der, signer })
}

fn has(pem: &[u8], words: &str) -> bool {
    pem.windows(words.len())
        .any(|part| part == words.as_bytes())
}

/// An ASN.1 sequence, and no text that begins with `0`.
fn is_der(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0x30]) && text::decode(bytes).is_err() && !has(bytes, "-----BEGIN")
}

/// A sequence that begins with the version 3.
fn is_pkcs12(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..]
    )
}

fn other_encoding(pem: &[u8]) -> Option<PemError> {
    match text::decode(pem) {
        Err(why @ (NotUtf8::Utf16 | NotUtf8::Gzip)) => Some(PemError::Encoding(why)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use test_base::openssl::Openssl;

    use super::*;

    #[test]
    #[ignore = "needs openssl"]
    fn certificate_files_may_have_a_byte_order_mark_and_comments() {
        let openssl = Openssl::new();
        openssl.root("root", "");
        let read = certificates;
        let one = openssl.read("root.crt").replace('\n', "\r\n");
        let two = format!("\u{feff}{one}\r\n{one}");
        assert_eq!(read(two.as_bytes()).expect("readable").len(), 2);
        let joined = format!("{}{one}\u{feff}{one}", one.trim_end());
        assert_eq!(read(joined.as_bytes()).expect("readable").len(), 3);
        let commented = [b"# caf\xe9\n", one.as_bytes()].concat();
        assert_eq!(read(&commented).expect("readable").len(), 1);
        let utf16: Vec<u8> = two.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let error = read(&utf16).expect_err("UTF-16").to_string();
        assert!(error.contains("UTF-16"), "{error}");
        assert!(matches!(read(b""), Err(PemError::NoCertificate)));
    }

    #[test]
    fn a_file_without_a_usable_key_says_so() {
        let encrypted =
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
        let error = private_key(encrypted.as_bytes()).expect_err("no key");
        assert!(matches!(error, PemError::Encrypted), "{error}");
        // pasted without its line breaks
        let one_line = encrypted.replace("ENCRYPTED ", "").replace('\n', "");
        let error = private_key(one_line.as_bytes()).expect_err("damaged");
        assert!(
            !format!("{error} {error:?}").contains("65, 65"),
            "{error:?}"
        );
    }
}
