//! Reads PEM files as people save them: with a byte-order mark, and comments in any encoding that is a
//! superset of ASCII.

use std::{io, path::Path};

use ringmaster_shared::text::{self, NotUtf8};
use thiserror::Error;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject},
};
use zeroize::Zeroizing;

#[derive(Debug, Error)]
pub enum PemError {
    #[error("{0}")]
    Read(#[from] io::Error),
    #[error("{0}")]
    Encoding(NotUtf8),
    #[error("it has no certificate")]
    NoCertificate,
    #[error(
        "it has no private key; an encrypted one cannot be used (openssl pkey removes the passphrase)"
    )]
    NoKey,
    /// Without the library's reason, which quotes the file, and so a private key.
    #[error("its PEM lines are damaged")]
    Damaged,
}

pub fn read(file: &Path) -> Result<Zeroizing<Vec<u8>>, PemError> {
    let pem = Zeroizing::new(ringd_base::permissions::read(file)?);
    match text::decode(&pem) {
        Err(why @ (NotUtf8::Utf16 | NotUtf8::Gzip)) => Err(PemError::Encoding(why)),
        _ => Ok(pem),
    }
}

/// At least one.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found = CertificateDer::pem_slice_iter(text::strip_bom(pem));
    let found: Vec<_> = found
        .collect::<Result<_, _>>()
        .map_err(|_| PemError::Damaged)?;
    if found.is_empty() {
        return Err(PemError::NoCertificate);
    }
    Ok(found)
}

pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    PrivateKeyDer::from_pem_slice(text::strip_bom(pem)).map_err(|error| match error {
        pem::Error::NoItemsFound => PemError::NoKey,
        _ => PemError::Damaged,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_files_may_have_a_byte_order_mark_and_comments() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("ca.crt");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).expect("written");
            certificates(&read(&file)?)
        };
        let one = "-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n";
        let two = format!("\u{feff}{one}\r\n{one}");
        assert_eq!(read(two.as_bytes()).expect("readable").len(), 2);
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
        assert!(matches!(error, PemError::NoKey), "{error}");
        // pasted without its line breaks
        let one_line = encrypted.replace("ENCRYPTED ", "").replace('\n', "");
        let error = private_key(one_line.as_bytes()).expect_err("damaged");
        assert!(
            !format!("{error} {error:?}").contains("65, 65"),
            "{error:?}"
        );
    }
}
