//! Values that expire: when a write expires, and renewals.
//!
//! A renewal changes neither value nor context, and never moves a deadline back. So it is repeated like a read, also
//! after an unknown outcome.

use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use jiff::Timestamp;
use ringmaster_shared::api::expiry::RenewResponse;

use crate::{Client, Context, Error, Result};

/// When a written value expires; see [`Client::put_many_expiring`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Expiry {
    /// The value stays until it is replaced or deleted.
    #[default]
    Never,
    /// After this time to live: from one second to ten years.
    After(Duration),
    /// At a deadline that a read has returned.
    At(SystemTime),
}

impl Expiry {
    /// The `ttl` and the `expires_at` of a request.
    pub(crate) fn fields(self) -> Result<(Option<f64>, Option<Timestamp>)> {
        Ok(match self {
            Self::Never => (None, None),
            Self::After(ttl) => (Some(ttl.as_secs_f64()), None),
            Self::At(deadline) => {
                let deadline = Timestamp::try_from(deadline)
                    .map_err(|why| Error::invalid(format!("invalid deadline: {why}")))?;
                (None, Some(deadline))
            }
        })
    }
}

impl From<Duration> for Expiry {
    fn from(ttl: Duration) -> Self {
        Self::After(ttl)
    }
}

impl From<SystemTime> for Expiry {
    fn from(deadline: SystemTime) -> Self {
        Self::At(deadline)
    }
}

impl<T: Into<Self>> From<Option<T>> for Expiry {
    fn from(expiry: Option<T>) -> Self {
        expiry.map_or(Self::Never, Into::into)
    }
}

/// The `ttl` of a response.
pub fn time_left(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

impl Client {
    /// Lets the value of a key live for at least `ttl` from now. Its context stays the same, and no watcher wakes.
    ///
    /// It fails with [`KeyNotFound`](crate::ErrorCode::KeyNotFound) if the value is gone, and with
    /// [`Conflict`](crate::ErrorCode::Conflict) if the value never expires. It never shortens a time to live.
    pub fn renew(&self, key: &str, ttl: Duration) -> Renew<'_> {
        Renew {
            client: self,
            key: key.to_owned(),
            ttl,
            context: None,
        }
    }
}

/// A renewal; see [`Client::renew`]. Await it to send it.
#[derive(Debug)]
#[must_use = "a renewal is sent only when it is awaited"]
pub struct Renew<'a> {
    client: &'a Client,
    key: String,
    ttl: Duration,
    context: Option<Context>,
}

impl Renew<'_> {
    /// Renews only the version with this context.
    ///
    /// If another write has replaced it, the renewal fails with [`PreconditionFailed`](crate::ErrorCode::PreconditionFailed).
    pub fn if_match(mut self, context: &Context) -> Self {
        self.context = Some(context.clone());
        self
    }
}

impl<'a> IntoFuture for Renew<'a> {
    type Output = Result<Renewed>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (key, context) = (&self.key, self.context.as_ref().map(Context::as_str));
            let renewed = self.client.read(|node| node.renew(key, self.ttl, context));
            let renewed = renewed.await.map_err(Error::after_repetitions)?;
            Ok(Renewed::of(renewed))
        })
    }
}

/// The result of a renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Renewed {
    /// The time that the value has left. More than requested if its deadline was later already.
    pub ttl: Duration,
    /// The deadline, by the clocks of the cluster.
    pub expires_at: SystemTime,
    /// The same as before the renewal.
    pub context: Context,
    /// Greater than the fencing token of each earlier conditional write and renewal of the key.
    pub fence: u64,
}

impl Renewed {
    pub(crate) fn of(response: RenewResponse) -> Self {
        Self {
            ttl: time_left(response.ttl),
            expires_at: response.expires_at.into(),
            context: response.context.into(),
            fence: response.fence,
        }
    }
}
