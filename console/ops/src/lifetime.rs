//! The deadline of a value that the operator writes again, and changes of its time to live.
//!
//! A renewal changes no context, so no condition notices one. Both functions therefore read the key just before
//! they write.

use std::time::{Duration, SystemTime};

use ringmaster_client::{
    ErrorCode, Expiry, Result,
    admin::{Condition, Content, Mutation, Node},
};
use ringmaster_shared::api::data::{ReadResponse, WriteResponse};

/// What a write does about the deadline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lifetime {
    /// The operator has chosen none, and the replaced version has no deadline.
    #[default]
    Unset,
    /// That of this sibling of the replaced version. It had so much time `left` when the operator began.
    Keep { sibling: usize, left: Duration },
    /// The operator's choice; `None` never expires.
    Chosen(Option<Duration>),
}

impl Lifetime {
    /// For a write that is conditional on the replaced version.
    pub async fn expiry(self, node: Node<'_>, key: &str) -> Result<Expiry> {
        match self {
            Self::Unset => Ok(Expiry::Never),
            Self::Chosen(ttl) => Ok(ttl.into()),
            Self::Keep { sibling, left } => match node.get::<ReadResponse>(key).await {
                Ok(read) => {
                    let sibling = read.siblings.iter().flatten().nth(sibling);
                    let deadline = sibling.map_or(read.expires_at, |sibling| sibling.expires_at);
                    Ok(deadline.map(SystemTime::from).into())
                }
                // the condition fails, and reports the conflict
                Err(error) if error.is(ErrorCode::KeyNotFound) => Ok(left.into()),
                Err(error) => Err(error),
            },
        }
    }
}

/// Lets the version with this `context` expire after `ttl`, or never. Returns the key as it is afterwards.
///
/// A later deadline is a renewal, so the holder of a lock keeps it. Every other change writes the value again, in
/// place of all its siblings.
pub async fn set_ttl(
    node: Node<'_>,
    key: &str,
    context: &str,
    ttl: Option<Duration>,
) -> Result<ReadResponse> {
    let read: ReadResponse = node.get(key).await?;
    if let Some(ttl) = ttl.filter(|ttl| read.ttl.is_some_and(|left| left <= ttl.as_secs_f64())) {
        let renewed = node.renew(key, ttl, Some(context)).await?;
        return Ok(ReadResponse {
            ttl: Some(renewed.ttl),
            expires_at: Some(renewed.expires_at),
            siblings: None,
            ..read
        });
    }
    let put = Mutation::put(Content::of(read.value.clone(), read.raw == Some(true)))
        .with_condition(Some(Condition::Match(context.to_owned())))
        .with_expiry(ttl);
    let written: WriteResponse = node.write(key, &put).await?;
    Ok(ReadResponse {
        context: written.context,
        ttl: written.ttl,
        expires_at: written.expires_at,
        siblings: None,
        ..read
    })
}
