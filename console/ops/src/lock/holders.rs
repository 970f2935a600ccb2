//! Finds the locks that are held.

use ringmaster_client::{
    Claim, Client, Error as ClientError,
    admin::{LockState, PATIENT_TIMEOUT, Versions},
};

/// Locks of one request.
const PAGE: usize = 100;

/// A lock with its holder.
#[derive(Debug, Clone, PartialEq)]
pub struct Held {
    pub key: String,
    pub claim: Claim,
    /// Seconds until it expires, unless its holder renews it.
    pub ttl: Option<f64>,
    /// A delete on this condition releases no later holder's lock.
    pub context: String,
}

impl Held {
    /// `None` if the response to a read shows no lock, or one that is released.
    fn of(key: String, response: &str) -> Option<Self> {
        let read: Versions = serde_json::from_str(response).ok()?;
        let ttl = read.ttl;
        let state = LockState::of_read(read);
        Some(Self {
            key,
            claim: state.other(&[])?.clone(),
            ttl,
            context: state.context,
        })
    }
}

/// At most `limit` locks, as the nodes list them, and whether some may be missing because too few replicas responded.
pub async fn held(
    client: &Client,
    prefix: &str,
    limit: usize,
) -> Result<(Vec<Held>, bool), ClientError> {
    held_after(client, prefix, None, limit).await
}

async fn held_after(
    client: &Client,
    prefix: &str,
    mut after: Option<String>,
    limit: usize,
) -> Result<(Vec<Held>, bool), ClientError> {
    let client = client.with_timeout(PATIENT_TIMEOUT);
    let (mut found, mut is_partial) = (Vec::new(), false);
    while found.len() < limit {
        let wanted = PAGE.min(limit - found.len());
        let page = client.read(|node| node.locks(prefix, after.as_deref(), wanted));
        let page = page.await?;
        is_partial |= page.partial;
        found.extend(page.locks.into_iter().filter_map(|read| {
            let response = serde_json::to_string(&read).ok()?;
            Held::of(read.key, &response)
        }));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    found.truncate(limit);
    Ok((found, is_partial))
}
