//! The deadline of a value that the operator writes again, and changes of its time to live.
//!
//! A renewal changes no context, so no condition notices one. The node therefore keeps the deadline. For an older
//! sibling it cannot, so the key is read just before the write.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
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
    /// The deadline of an earlier version.
    Until(Timestamp),
}

impl Lifetime {
    /// Sends a `put` that is conditional on the replaced version.
    pub async fn write(self, node: Node<'_>, key: &str, put: Mutation) -> Result<WriteResponse> {
        // `keep_ttl` takes the deadline of the newest sibling, which is also the only one that renewals move
        let replaces_newest = matches!(self, Self::Keep { sibling: 0, .. })
            && matches!(put.condition, Some(Condition::Match(_)));
        if replaces_newest {
            return node.write(key, &put.keeping_ttl()).await;
        }
        let expiry = self.expiry(node, key).await?;
        node.write(key, &put.with_expiry(expiry)).await
    }

    async fn expiry(self, node: Node<'_>, key: &str) -> Result<Expiry> {
        match self {
            Self::Unset => Ok(Expiry::Never),
            Self::Chosen(ttl) => Ok(ttl.into()),
            Self::Until(deadline) => Ok(SystemTime::from(deadline).into()),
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
    let put = Mutation::put(Content::of(
        read.value.clone(),
        read.raw.unwrap_or_default(),
    ))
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

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, Reply, ok, refused};
    use ringmaster_shared::json_text::JsonText;
    use serde_json::json;

    use super::*;
    use crate::fixture;

    const DEADLINE: &str = "2027-01-05T10:30:00Z";

    /// The last request of an edit of this sibling. The node refuses that one.
    async fn last_request(sibling: usize, mut replies: Vec<Reply>) -> String {
        replies.push(refused(ErrorCode::PreconditionFailed, "changed"));
        let fake = FakeNode::prepared(replies).await;
        let client = fixture::client(std::slice::from_ref(&fake.address));
        let condition = Condition::Match("c".to_owned());
        let put = Mutation::put(JsonText::string("new")).with_condition(Some(condition));
        let left = Duration::from_secs(9);
        let edit = Lifetime::Keep { sibling, left }.write(client.node(&fake.address), "k", put);
        let error = edit.await.expect_err("refused");
        assert!(error.is(ErrorCode::PreconditionFailed), "{error}");
        fake.asked().await.pop().expect("a request")
    }

    #[tokio::test]
    async fn an_edit_copies_the_deadline_only_if_the_node_cannot_keep_it() {
        let kept = last_request(0, Vec::new()).await;
        assert!(
            kept.ends_with(r#"{"value":"new","keep_ttl":true}"#),
            "{kept}"
        );

        let read = ok(&json!({
            "key": "k", "value": 1, "context": "c", "expires_at": DEADLINE, "timestamp": 0,
            "responsible_node": "a", "replication_nodes": [],
            "read_result": {"nodes_responded": [], "quorum_achieved": true, "repaired": []},
        }));
        let copied = last_request(1, vec![read]).await;
        let body = format!(r#"{{"value":"new","expires_at":"{DEADLINE}"}}"#);
        assert!(copied.ends_with(&body), "{copied}");
    }
}
