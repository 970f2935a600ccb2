//! Encrypts and decrypts TLS records with `ring`, for the provider: RFC 8446 section 5.2, and RFC 5288.

use ring::aead::{self, Aad, LessSafeKey, UnboundKey};
use tokio_rustls::rustls::{
    ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion,
    crypto::cipher::{
        AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, KeyBlockShape, MessageDecrypter,
        MessageEncrypter, Nonce, OutboundOpaqueMessage, OutboundPlainMessage, PrefixedPayload,
        Tls12AeadAlgorithm, Tls13AeadAlgorithm, UnsupportedOperationError, make_tls12_aad,
        make_tls13_aad,
    },
};

const TAG_BYTES: usize = 16;
/// A nonce of TLS 1.2 is a salt from the handshake, and a part that each record begins with.
const SALT_BYTES: usize = 4;
const EXPLICIT_BYTES: usize = 8;
const PLAIN_BYTES_MAX: usize = 1 << 14;

/// In TLS 1.2 it must be AES-GCM.
pub struct Aead(pub &'static aead::Algorithm);

impl Aead {
    fn key(&self, key: &AeadKey) -> LessSafeKey {
        let key = UnboundKey::new(self.0, key.as_ref());
        LessSafeKey::new(key.expect("rustls derives a key of the algorithm's length"))
    }
}

fn nonce(iv: &Iv, sequence: u64) -> aead::Nonce {
    aead::Nonce::assume_unique_for_key(Nonce::new(iv, sequence).0)
}

impl Tls13AeadAlgorithm for Aead {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(Tls13(self.key(&key), iv))
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        Box::new(Tls13(self.key(&key), iv))
    }

    fn key_len(&self) -> usize {
        self.0.key_len()
    }

    fn extract_keys(
        &self,
        _: AeadKey,
        _: Iv,
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

struct Tls13(LessSafeKey, Iv);

impl MessageEncrypter for Tls13 {
    fn encrypt(
        &mut self,
        plain: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, Error> {
        let length = self.encrypted_payload_len(plain.payload.len());
        let mut payload = PrefixedPayload::with_capacity(length);
        payload.extend_from_chunks(&plain.payload);
        payload.extend_from_slice(&[plain.typ.into()]);
        let aad = Aad::from(make_tls13_aad(length));
        self.0
            .seal_in_place_append_tag(nonce(&self.1, sequence), aad, &mut payload)
            .map_err(|_| Error::EncryptError)?;
        let (kind, version) = (ContentType::ApplicationData, ProtocolVersion::TLSv1_2);
        Ok(OutboundOpaqueMessage::new(kind, version, payload))
    }

    fn encrypted_payload_len(&self, plain: usize) -> usize {
        plain + 1 + TAG_BYTES
    }
}

impl MessageDecrypter for Tls13 {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let aad = Aad::from(make_tls13_aad(record.payload.len()));
        let nonce = nonce(&self.1, sequence);
        let plain = self.0.open_in_place(nonce, aad, &mut record.payload);
        let length = plain.map_err(|_| Error::DecryptError)?.len();
        record.payload.truncate(length);
        record.into_tls13_unpadded_message()
    }
}

impl Tls12AeadAlgorithm for Aead {
    fn encrypter(&self, key: AeadKey, salt: &[u8], explicit: &[u8]) -> Box<dyn MessageEncrypter> {
        Box::new(Tls12(self.key(&key), Iv::copy(&[salt, explicit].concat())))
    }

    fn decrypter(&self, key: AeadKey, salt: &[u8]) -> Box<dyn MessageDecrypter> {
        let iv = Iv::copy(&[salt, &[0; EXPLICIT_BYTES]].concat());
        Box::new(Tls12(self.key(&key), iv))
    }

    fn key_block_shape(&self) -> KeyBlockShape {
        KeyBlockShape {
            enc_key_len: self.0.key_len(),
            fixed_iv_len: SALT_BYTES,
            explicit_nonce_len: EXPLICIT_BYTES,
        }
    }

    fn extract_keys(
        &self,
        _: AeadKey,
        _: &[u8],
        _: &[u8],
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

struct Tls12(LessSafeKey, Iv);

impl MessageEncrypter for Tls12 {
    fn encrypt(
        &mut self,
        plain: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, Error> {
        let length = plain.payload.len();
        let mut payload = PrefixedPayload::with_capacity(self.encrypted_payload_len(length));
        let nonce = nonce(&self.1, sequence);
        payload.extend_from_slice(&nonce.as_ref()[SALT_BYTES..]);
        payload.extend_from_chunks(&plain.payload);
        let aad = Aad::from(make_tls12_aad(sequence, plain.typ, plain.version, length));
        let text = &mut payload.as_mut()[EXPLICIT_BYTES..];
        let tag = self.0.seal_in_place_separate_tag(nonce, aad, text);
        payload.extend_from_slice(tag.map_err(|_| Error::EncryptError)?.as_ref());
        Ok(OutboundOpaqueMessage::new(
            plain.typ,
            plain.version,
            payload,
        ))
    }

    fn encrypted_payload_len(&self, plain: usize) -> usize {
        EXPLICIT_BYTES + plain + TAG_BYTES
    }
}

impl MessageDecrypter for Tls12 {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let parts = record.payload.split_first_chunk_mut::<EXPLICIT_BYTES>();
        let (explicit, text) = parts.ok_or(Error::DecryptError)?;
        let length = text.len().checked_sub(TAG_BYTES);
        let length = length.ok_or(Error::DecryptError)?;
        // the IV ends in zeros, so this appends the explicit part to the salt
        let nonce = nonce(&self.1, u64::from_be_bytes(*explicit));
        let aad = Aad::from(make_tls12_aad(sequence, record.typ, record.version, length));
        let plain = self.0.open_in_place(nonce, aad, text);
        plain.map_err(|_| Error::DecryptError)?;
        if length > PLAIN_BYTES_MAX {
            return Err(Error::PeerSentOversizedRecord);
        }
        Ok(record.into_plain_message_range(EXPLICIT_BYTES..EXPLICIT_BYTES + length))
    }
}
