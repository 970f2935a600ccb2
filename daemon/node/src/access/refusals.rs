//! Requests that will be refused once access is enforced: listed for the operator, and logged once a minute for each
//! address.

use std::{collections::BTreeMap, net::IpAddr};

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use ringmaster_shared::api::health::InsufficientToken;

use super::tokens::Need;

/// Kept at once; the rest is only logged.
const KEPT_MAX: usize = 100;
/// An entry without another request ends after this.
const KEPT_FOR: SignedDuration = SignedDuration::from_hours(1);
const LOG_EVERY: SignedDuration = SignedDuration::from_secs(60);

/// Token, address and what is missing.
type Kind = (Option<String>, Option<IpAddr>, Missing);

/// What a request would need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Missing {
    Tls,
    Token,
    Operate,
    Read,
    Write,
}

impl Missing {
    /// Of a client with this token.
    pub fn of(token: Option<&str>, need: Need<'_>) -> Self {
        match (token, need) {
            (None, _) | (_, Need::Observe) => Self::Token,
            (_, Need::Operate) => Self::Operate,
            (_, Need::Read(_) | Need::List(_)) => Self::Read,
            (_, Need::Write(_)) => Self::Write,
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Tls => "TLS",
            Self::Token => "token",
            Self::Operate => "operate",
            Self::Read => "read",
            Self::Write => "write",
        }
    }
}

#[derive(Default)]
pub struct Refusals(Mutex<State>);

#[derive(Default)]
struct State {
    /// The latest request of each kind.
    kinds: BTreeMap<Kind, Timestamp>,
    logged: BTreeMap<Option<IpAddr>, Timestamp>,
}

impl Refusals {
    pub fn note(
        &self,
        token: Option<&str>,
        from: Option<IpAddr>,
        missing: Missing,
        now: Timestamp,
    ) {
        let mut state = self.0.lock();
        state
            .kinds
            .retain(|_, last| now.duration_since(*last) < KEPT_FOR);
        let kind = (token.map(str::to_owned), from, missing);
        if state.kinds.len() < KEPT_MAX || state.kinds.contains_key(&kind) {
            state.kinds.insert(kind, now);
        }
        state
            .logged
            .retain(|_, last| now.duration_since(*last) < LOG_EVERY);
        if state.logged.contains_key(&from) || state.logged.len() >= KEPT_MAX {
            return;
        }
        state.logged.insert(from, now);
        drop(state);
        let client = token.map_or("a client without a valid token".into(), |t| {
            format!("{t:?}")
        });
        let at = from.map_or(String::new(), |from| format!(" at {from}"));
        tracing::warn!(
            "will be refused once access is enforced: a request of {client}{at}: missing {}",
            missing.word()
        );
    }

    pub fn list(&self) -> Vec<InsufficientToken> {
        let state = self.0.lock();
        let kinds = state.kinds.iter();
        let listed = kinds.map(|((token, address, missing), last)| InsufficientToken {
            token: token.clone(),
            address: address.map(|address| address.to_string()),
            missing: missing.word().to_owned(),
            last: *last,
        });
        listed.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_of_refusals_are_listed_once_and_end() {
        let refusals = Refusals::default();
        let address = Some(IpAddr::from([10, 0, 0, 7]));
        let note = |token, need, minute: i64| {
            let now = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minute);
            refusals.note(token, address, Missing::of(token, need), now);
        };
        note(Some("shop"), Need::Write("a"), 0);
        note(Some("shop"), Need::Write("b"), 30);
        note(None, Need::Read("a"), 31);
        let missing = || refusals.list().into_iter().map(|r| (r.token, r.missing));
        let shop = (Some("shop".to_owned()), "write".to_owned());
        assert!(missing().eq([(None, "token".to_owned()), shop]));
        note(Some("shop"), Need::Operate, 95);
        assert!(missing().eq([(Some("shop".to_owned()), "operate".to_owned())]));
    }
}
