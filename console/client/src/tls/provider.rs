//! Connects rustls to the algorithms of `ring`, without the feature `rustls/ring`.
//!
//! Cargo would turn that feature on for the whole program, and rustls panics in a program that has two providers.
//! See `docs/adr/0012-client-forces-no-features.md`. No algorithm is implemented here.

use std::sync::Arc;

use ring::{
    aead, agreement, digest, hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use tokio_rustls::rustls::{
    CipherSuite, CipherSuiteCommon, Error, NamedGroup, PeerMisbehaved, SignatureScheme as Scheme,
    SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite,
    crypto::{
        self, ActiveKeyExchange, CryptoProvider, GetRandomFailed, KeyExchangeAlgorithm,
        KeyProvider, SecureRandom, SharedSecret, SupportedKxGroup, WebPkiSupportedAlgorithms,
        hash::{Context, HashAlgorithm, Output},
        tls12::PrfUsingHmac,
        tls13::HkdfUsingHmac,
    },
    pki_types::PrivateKeyDer,
    sign::SigningKey,
};
use webpki::ring as verify;

use super::records::Aead;

pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        cipher_suites: SUITES.to_vec(),
        kx_groups: GROUPS.iter().map(|group| group as _).collect(),
        signature_verification_algorithms: SIGNATURES,
        secure_random: &Ring,
        key_provider: &Ring,
    })
}

macro_rules! suite {
    (@common $name:ident, $hash:ident) => {
        CipherSuiteCommon {
            suite: CipherSuite::$name,
            hash_provider: &$hash,
            // records for one key; the limit of AES-GCM, which is the strictest
            confidentiality_limit: 1 << 24,
        }
    };
    ($name:ident, $aead:ident, $hash:ident) => {
        SupportedCipherSuite::Tls13(&Tls13CipherSuite {
            common: suite!(@common $name, $hash),
            hkdf_provider: &HkdfUsingHmac(&$hash),
            aead_alg: &Aead(&aead::$aead),
            quic: None,
        })
    };
    ($name:ident, $aead:ident, $hash:ident, $sign:ident) => {
        SupportedCipherSuite::Tls12(&Tls12CipherSuite {
            common: suite!(@common $name, $hash),
            prf_provider: &PrfUsingHmac(&$hash),
            aead_alg: &Aead(&aead::$aead),
            kx: KeyExchangeAlgorithm::ECDHE,
            sign: $sign,
        })
    };
}

/// Nodes use TLS 1.3. TLS 1.2 is for proxies in front of them.
#[rustfmt::skip]
static SUITES: [SupportedCipherSuite; 7] = [
    suite!(TLS13_AES_128_GCM_SHA256, AES_128_GCM, SHA256),
    suite!(TLS13_AES_256_GCM_SHA384, AES_256_GCM, SHA384),
    suite!(TLS13_CHACHA20_POLY1305_SHA256, CHACHA20_POLY1305, SHA256),
    suite!(TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, AES_256_GCM, SHA384, ECDSA),
    suite!(TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, AES_128_GCM, SHA256, ECDSA),
    suite!(TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, AES_256_GCM, SHA384, RSA),
    suite!(TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, AES_128_GCM, SHA256, RSA),
];

const ECDSA: &[Scheme] = &[
    Scheme::ED25519,
    Scheme::ECDSA_NISTP384_SHA384,
    Scheme::ECDSA_NISTP256_SHA256,
];

const RSA: &[Scheme] = &[
    Scheme::RSA_PSS_SHA512,
    Scheme::RSA_PSS_SHA384,
    Scheme::RSA_PSS_SHA256,
    Scheme::RSA_PKCS1_SHA512,
    Scheme::RSA_PKCS1_SHA384,
    Scheme::RSA_PKCS1_SHA256,
];

#[rustfmt::skip]
static SIGNATURES: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: webpki::ALL_VERIFICATION_ALGS,
    // in TLS 1.2, a scheme does not fix the curve
    mapping: &[
        (Scheme::ECDSA_NISTP384_SHA384, &[verify::ECDSA_P384_SHA384, verify::ECDSA_P256_SHA384]),
        (Scheme::ECDSA_NISTP256_SHA256, &[verify::ECDSA_P256_SHA256, verify::ECDSA_P384_SHA256]),
        (Scheme::ED25519, &[verify::ED25519]),
        (Scheme::RSA_PSS_SHA512, &[verify::RSA_PSS_2048_8192_SHA512_LEGACY_KEY]),
        (Scheme::RSA_PSS_SHA384, &[verify::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (Scheme::RSA_PSS_SHA256, &[verify::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (Scheme::RSA_PKCS1_SHA512, &[verify::RSA_PKCS1_2048_8192_SHA512]),
        (Scheme::RSA_PKCS1_SHA384, &[verify::RSA_PKCS1_2048_8192_SHA384]),
        (Scheme::RSA_PKCS1_SHA256, &[verify::RSA_PKCS1_2048_8192_SHA256]),
    ],
};

#[derive(Debug)]
struct Ring;

impl SecureRandom for Ring {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        SystemRandom::new().fill(bytes).map_err(|_| GetRandomFailed)
    }
}

impl KeyProvider for Ring {
    fn load_private_key(&self, _: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        Err(Error::General("a client has no certificate".to_owned()))
    }
}

static SHA256: Hash = Hash(&hmac::HMAC_SHA256, HashAlgorithm::SHA256);
static SHA384: Hash = Hash(&hmac::HMAC_SHA384, HashAlgorithm::SHA384);

/// A hash function and its HMAC.
struct Hash(&'static hmac::Algorithm, HashAlgorithm);

impl crypto::hash::Hash for Hash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Digest(digest::Context::new(self.0.digest_algorithm())))
    }

    fn hash(&self, bytes: &[u8]) -> Output {
        Output::new(digest::digest(self.0.digest_algorithm(), bytes).as_ref())
    }

    fn output_len(&self) -> usize {
        self.0.digest_algorithm().output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.1
    }
}

impl crypto::hmac::Hmac for Hash {
    fn with_key(&self, key: &[u8]) -> Box<dyn crypto::hmac::Key> {
        Box::new(HmacKey(hmac::Key::new(*self.0, key)))
    }

    fn hash_output_len(&self) -> usize {
        self.0.digest_algorithm().output_len()
    }
}

struct Digest(digest::Context);

impl Context for Digest {
    fn fork_finish(&self) -> Output {
        self.fork().finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.clone()))
    }

    fn finish(self: Box<Self>) -> Output {
        Output::new(self.0.finish().as_ref())
    }

    fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
}

struct HmacKey(hmac::Key);

impl crypto::hmac::Key for HmacKey {
    fn sign_concat(&self, first: &[u8], middle: &[&[u8]], last: &[u8]) -> crypto::hmac::Tag {
        let mut context = hmac::Context::with_key(&self.0);
        for part in [first].iter().chain(middle).chain([&last]) {
            context.update(part);
        }
        crypto::hmac::Tag::new(context.sign().as_ref())
    }

    fn tag_len(&self) -> usize {
        self.0.algorithm().digest_algorithm().output_len()
    }
}

static GROUPS: [Group; 3] = [
    Group(NamedGroup::X25519, &agreement::X25519),
    Group(NamedGroup::secp256r1, &agreement::ECDH_P256),
    Group(NamedGroup::secp384r1, &agreement::ECDH_P384),
];

#[derive(Debug)]
struct Group(NamedGroup, &'static agreement::Algorithm);

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let private = agreement::EphemeralPrivateKey::generate(self.1, &SystemRandom::new());
        let private = private.map_err(|_| GetRandomFailed)?;
        Ok(Box::new(KeyExchange {
            group: self.0,
            public: private.compute_public_key().map_err(|_| GetRandomFailed)?,
            private,
        }))
    }

    fn name(&self) -> NamedGroup {
        self.0
    }
}

struct KeyExchange {
    group: NamedGroup,
    private: agreement::EphemeralPrivateKey,
    public: agreement::PublicKey,
}

impl ActiveKeyExchange for KeyExchange {
    /// `ring` validates the peer's key, and accepts only the uncompressed points that TLS allows.
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer = agreement::UnparsedPublicKey::new(self.private.algorithm(), peer);
        agreement::agree_ephemeral(self.private, &peer, |secret| SharedSecret::from(secret))
            .map_err(|_| PeerMisbehaved::InvalidKeyShare.into())
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        self.group
    }
}

#[cfg(test)]
mod tests;
