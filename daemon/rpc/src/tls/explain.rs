//! Says in the words of an operator why a TLS connection failed.

use std::error::Error as StdError;

use ringmaster_pki::{causes, describe, timestamp};
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

/// The TLS error somewhere below `error`, explained; `None` if the connection broke for another reason.
pub fn cause(error: &(dyn StdError + 'static)) -> Option<String> {
    find(error).map(self::error)
}

fn find<'e>(error: &'e (dyn StdError + 'static)) -> Option<&'e Error> {
    causes(error).find_map(<dyn StdError>::downcast_ref)
}

/// The reason, if the server refused the certificate of this node. It has read no request then.
pub fn refusal(error: &(dyn StdError + 'static)) -> Option<String> {
    match find(error)? {
        tls @ Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::DecryptError
            | AlertDescription::AccessDenied
            | AlertDescription::CertificateRequired,
        ) => Some(self::error(tls)),
        _ => None,
    }
}

fn error(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(why) => certificate(why),
        Error::NoCertificatesPresented => "it has no certificate of a node".into(),
        Error::InvalidMessage(_) => "it does not use TLS".into(),
        Error::AlertReceived(alert) => match alert {
            AlertDescription::UnknownCA => {
                "it does not know the CA that issued this node's certificate".into()
            }
            AlertDescription::DecryptError => {
                "its CA has the same name as the CA that issued this node's certificate, but another key".into()
            }
            AlertDescription::CertificateExpired => {
                "this node's certificate has expired, or is not valid yet by the clock of the other node".into()
            }
            AlertDescription::NoApplicationProtocol => "it is no ringd node with TLS".into(),
            other => format!("it refuses this node's certificate ({other:?})"),
        },
        other => other.to_string(),
    }
}

fn certificate(why: &CertificateError) -> String {
    match why {
        CertificateError::UnknownIssuer => {
            "no CA of ca.crt issued the certificate itself, nor did this node's issuing CA".into()
        }
        CertificateError::BadSignature => {
            "the CA that issued the certificate has the same name as this node's CA, but another key".into()
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "the certificate is valid from {} on, which is in the future for the clock of this node",
            timestamp(*not_before)
        ),
        other => describe(other),
    }
}
