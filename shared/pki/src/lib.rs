//! Certificates and keys of a cluster, for the daemon and the console.
//!
//! - The node and `ringmaster cert create` judge a set of files with the same code, [`Credentials::new`].
//! - A refusal names the file at fault and the remedy, and never quotes a private key.
//! - rustls decides what is trusted. The code here selects its trust anchors, and explains its refusals.

// without the feature, the helpers of what is left out are unused
#![cfg_attr(not(feature = "ring"), allow(dead_code, unused_imports))]

mod certificate;
mod chain;
#[cfg(feature = "ring")]
mod credentials;
#[cfg(test)]
mod openssl_tests;
pub mod pem;
mod verifier;

use std::sync::Arc;

use tokio_rustls::rustls::{
    CipherSuite, SupportedCipherSuite,
    crypto::{self, CryptoProvider},
};

use certificate::SUPPORTED_SIGNATURES;
pub use certificate::{Certificate, timestamp};
pub use chain::{Chain, Link};
#[cfg(feature = "ring")]
pub use credentials::{Credentials, Refusal};
pub use verifier::{NodeVerifier, causes, describe, is_unsupported, node_name};

/// Each certificate of a node has this DNS name. No public CA issues names below `.internal`.
pub const NODE_NAME: &str = "node.ringd.internal";

/// Names of the files, as in the Kubernetes secrets of cert-manager.
pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
pub const CA: &str = "ca.crt";

#[cfg(feature = "ring")]
pub fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "only for its lack of post-quantum algorithms; the alternative is a large C library to build"
    )]
    let mut provider = crypto::ring::default_provider();
    // as safe as the longer key, and faster
    let is_long =
        |suite: &SupportedCipherSuite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256;
    provider.cipher_suites.sort_by_key(is_long);
    Arc::new(provider)
}
