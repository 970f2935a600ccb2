//! What a process passes to the next one: the order to wait in standby, and what it knew of its cluster.

use ringmaster_shared::api::admin::{STANDBY_SECONDS_DEFAULT, STANDBY_SECONDS_MAX};
use serde::{Deserialize, Serialize};

use super::lease::CarriedLease;
use crate::config::STANDBY_VARIABLE;

/// Carries a [`Handover`] across one `exec`. Its name keeps it apart from the settings.
pub const HANDOVER_VARIABLE: &str = "_RINGD_PREVIOUS";

/// What the next process needs if it finds its data directory empty, or follows an order to start.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Handover {
    /// The addresses of some other members; `None` if the node had no cluster.
    pub members: Option<Vec<String>>,
    /// The seeds of the command that has ended a standby.
    pub seeds: Option<Vec<String>>,
    /// The ID of the store that the node has used last.
    pub store: Option<String>,
    /// The last entry of its log; 0 if unknown.
    pub lsn: u64,
    /// See [`Restart::re_replicates`](super::state::Restart::re_replicates).
    pub re_replicates: bool,
}

impl Handover {
    pub fn from_environment() -> Self {
        let text = std::env::var(HANDOVER_VARIABLE).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    pub fn to_text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Stay in standby until a start order or `hold_until`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StandbyTicket {
    /// Unix milliseconds.
    pub hold_until: u64,
    pub reason: String,
    /// The lease of the procedure that ordered the standby. If set, standby ends with it; `hold_until` is
    /// then only for versions without leases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<CarriedLease>,
}

impl StandbyTicket {
    /// `hold_seconds` is capped at [`STANDBY_SECONDS_MAX`].
    pub fn new(now_ms: u64, hold_seconds: Option<u64>, reason: Option<&str>) -> Self {
        let seconds = hold_seconds
            .unwrap_or(STANDBY_SECONDS_DEFAULT)
            .min(STANDBY_SECONDS_MAX);
        Self {
            hold_until: now_ms.saturating_add(seconds * 1000),
            reason: reason.unwrap_or("ordered by an operator").to_owned(),
            lease: None,
        }
    }

    pub fn from_environment() -> Option<Self> {
        Self::parse(
            &std::env::var(STANDBY_VARIABLE).ok()?,
            ringd_base::time::unix_ms(),
        )
    }

    /// An unreadable ticket still means standby: waiting is safer than joining a cluster that is being
    /// shut down on purpose.
    fn parse(text: &str, now_ms: u64) -> Option<Self> {
        if text.is_empty() {
            return None;
        }
        let ticket = serde_json::from_str(text).unwrap_or_else(|e| {
            tracing::warn!(
                "{STANDBY_VARIABLE} cannot be read ({e}); staying in standby for the default time"
            );
            Self::new(now_ms, None, None)
        });
        let latest = now_ms.saturating_add(STANDBY_SECONDS_MAX * 1000);
        Some(Self {
            hold_until: ticket.hold_until.min(latest),
            ..ticket
        })
    }

    pub fn to_text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    pub fn remaining_ms(&self, now_ms: u64) -> u64 {
        self.hold_until.saturating_sub(now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_survives_the_environment_and_is_bounded() {
        let ticket = StandbyTicket::new(1_000, Some(30), Some("clean restart"));
        assert_eq!(ticket.remaining_ms(1_000), 30_000);
        assert_eq!(ticket.remaining_ms(99_000), 0);
        assert_eq!(StandbyTicket::parse(&ticket.to_text(), 1_000), Some(ticket));
        assert_eq!(StandbyTicket::parse("", 0), None);
        let odd = StandbyTicket::parse("?", 0).expect("still standby");
        assert_eq!(odd.hold_until, STANDBY_SECONDS_DEFAULT * 1000);
        let far = StandbyTicket::parse(r#"{"hold_until": 99999999999999, "reason": ""}"#, 0);
        assert_eq!(far.map(|t| t.hold_until), Some(STANDBY_SECONDS_MAX * 1000));
        assert_eq!(
            StandbyTicket::new(0, Some(u64::MAX), None).hold_until,
            STANDBY_SECONDS_MAX * 1000
        );
    }
}
