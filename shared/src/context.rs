//! Causal context: the opaque token that a read returns and the client sends with its next write.
//!
//! It contains the version vector of the read and the key's hash. The checksum also covers the
//! cluster ID, so a token of another key or cluster, or a truncated or edited one, is rejected
//! instead of superseding the wrong versions. Format:
//! `base64url(version byte, cluster tag u32 LE, checksum u64 LE, postcard(body))`.
//!
//! The checksum is not a signature. A forged token is harmless: coordinators limit it to what a
//! read quorum knows (`VersionVector::limited_to`), so it supersedes no more than a write without
//! context.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{id::ClusterId, key::Key, version::VersionVector};

/// Longest accepted token, in characters. Enough for hundreds of actors.
pub const CONTEXT_MAX_CHARS: usize = 16 * 1024;
/// Format 1 was not bound to a cluster.
const FORMAT: u8 = 2;
/// Format, cluster tag and checksum.
const HEAD_BYTES: usize = 1 + 4 + 8;
/// Enough for a token with a few actors.
const USUAL_BYTES: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ContextError {
    #[error("the context is longer than {CONTEXT_MAX_CHARS} characters")]
    TooLong,
    #[error("the context is not one that a read returned: it is damaged or was edited")]
    Damaged,
    #[error("the context was made by another version of the daemon (format {0}); read again")]
    OtherFormat(u8),
    #[error("the context belongs to another key")]
    OtherKey,
    #[error("the context belongs to another cluster")]
    OtherCluster,
}

#[derive(Serialize, Deserialize)]
struct Body<Seen> {
    key_hash: u64,
    seen: Seen,
}

/// The tag identifies the cluster, which gives a better error; the checksum proves it.
fn tag_and_sum(cluster: &ClusterId, body: &[u8]) -> ([u8; 4], [u8; 8]) {
    let id = xxh3_64(cluster.as_str().as_bytes());
    let sum = xxh3_64_with_seed(body, id);
    ((id as u32).to_le_bytes(), sum.to_le_bytes())
}

pub fn encode(cluster: &ClusterId, key: &Key, seen: &VersionVector) -> String {
    let body = Body {
        key_hash: key.hash(),
        seen,
    };
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    bytes.resize(HEAD_BYTES, 0);
    // writing to memory cannot fail
    let _ = postcard::to_io(&body, &mut bytes);
    let (tag, sum) = tag_and_sum(cluster, &bytes[HEAD_BYTES..]);
    bytes[0] = FORMAT;
    bytes[1..5].copy_from_slice(&tag);
    bytes[5..HEAD_BYTES].copy_from_slice(&sum);
    URL_SAFE_NO_PAD.encode(bytes)
}

pub fn decode(cluster: &ClusterId, key: &Key, token: &str) -> Result<VersionVector, ContextError> {
    if token.len() > CONTEXT_MAX_CHARS {
        return Err(ContextError::TooLong);
    }
    let bytes = URL_SAFE_NO_PAD
        .decode(token)
        .map_err(|_| ContextError::Damaged)?;
    let (format, rest) = bytes.split_first().ok_or(ContextError::Damaged)?;
    if *format != FORMAT {
        return Err(ContextError::OtherFormat(*format));
    }
    let (tag, rest) = rest.split_first_chunk::<4>().ok_or(ContextError::Damaged)?;
    let (sum, body) = rest.split_first_chunk::<8>().ok_or(ContextError::Damaged)?;
    let (our_tag, our_sum) = tag_and_sum(cluster, body);
    if *tag != our_tag {
        return Err(ContextError::OtherCluster);
    }
    if *sum != our_sum {
        return Err(ContextError::Damaged);
    }
    match postcard::take_from_bytes::<Body<VersionVector>>(body) {
        Ok((body, [])) if body.key_hash == key.hash() => Ok(body.seen),
        Ok((_, [])) => Err(ContextError::OtherKey),
        _ => Err(ContextError::Damaged),
    }
}

/// Whether a node's token covers no version, as that of a key that was never written. It needs no cluster ID.
pub fn is_blank(token: &str) -> bool {
    let bytes = URL_SAFE_NO_PAD.decode(token).unwrap_or_default();
    let body =
        postcard::from_bytes::<Body<VersionVector>>(bytes.get(HEAD_BYTES..).unwrap_or_default());
    body.is_ok_and(|body| body.seen == VersionVector::default())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        id::NodeId,
        version::{Actor, Dot},
    };

    fn cluster(n: u8) -> ClusterId {
        ClusterId::new(&format!("{n}b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111")).expect("valid")
    }

    fn key(text: &str) -> Key {
        Key::new(text).expect("valid")
    }

    fn seen() -> VersionVector {
        let mut seen = VersionVector::default();
        let actor = Actor {
            node: NodeId::new("node-1").expect("valid"),
            epoch: 9,
        };
        seen.add(&Dot { actor, counter: 3 });
        seen
    }

    #[test]
    fn only_an_unmodified_token_of_the_same_key_and_cluster_is_accepted() {
        let (here, user) = (cluster(0), key("user:42"));
        let token = encode(&here, &user, &seen());
        assert_eq!(decode(&here, &user, &token), Ok(seen()));
        let empty = encode(&here, &user, &VersionVector::default());
        assert_eq!(decode(&here, &user, &empty), Ok(VersionVector::default()));
        assert!(is_blank(&empty) && !is_blank(&token) && !is_blank(""));

        let other_key = decode(&here, &key("user:43"), &token);
        assert_eq!(other_key, Err(ContextError::OtherKey));
        let other_cluster = decode(&cluster(1), &user, &token);
        assert_eq!(other_cluster, Err(ContextError::OtherCluster));
        for i in 0..token.len() {
            let mut forged = token.clone().into_bytes();
            forged[i] = if forged[i] == b'A' { b'B' } else { b'A' };
            let forged = String::from_utf8(forged).expect("ascii");
            assert!(
                decode(&here, &user, &forged).is_err(),
                "byte {i} was edited"
            );
            assert!(decode(&here, &user, &token[..i]).is_err(), "cut at {i}");
        }
        let long = "A".repeat(20_000);
        assert_eq!(decode(&here, &user, &long), Err(ContextError::TooLong));
    }

    #[test]
    fn the_format_is_that_of_released_versions() {
        let (here, user) = (cluster(0), key("user:42"));
        let mut body = postcard::to_stdvec(&user.hash()).expect("encodes");
        body.extend(b"\x01\x06node-1\x09\x03");
        let (tag, sum) = tag_and_sum(&here, &body);
        let token = URL_SAFE_NO_PAD.encode([&[2][..], &tag, &sum, &body].concat());
        assert_eq!(encode(&here, &user, &seen()), token);
    }

    #[test]
    fn a_token_relabelled_for_another_cluster_is_damaged() {
        let (here, there, user) = (cluster(0), cluster(1), key("user:42"));
        let bytes = |c: &ClusterId| {
            let token = encode(c, &user, &seen());
            URL_SAFE_NO_PAD.decode(token).expect("own token")
        };
        let mut forged = bytes(&there);
        forged[1..5].copy_from_slice(&bytes(&here)[1..5]);
        let forged = URL_SAFE_NO_PAD.encode(forged);
        assert_eq!(decode(&here, &user, &forged), Err(ContextError::Damaged));
    }

    proptest! {
        #[test]
        fn arbitrary_tokens_are_rejected(text in "\\PC{0,200}", bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let (here, user) = (cluster(0), key("k"));
            prop_assert!(decode(&here, &user, &text).is_err());
            prop_assert!(decode(&here, &user, &URL_SAFE_NO_PAD.encode(bytes)).is_err());
        }
    }
}
