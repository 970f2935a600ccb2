//! Detects when quorum is lost and regained. Pure.

use ringmaster_shared::quorum::PartitionCounts;

use crate::membership::SETTLE_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumChange {
    Lost,
    Regained { after_ms: u64 },
}

#[derive(Debug, Default)]
pub struct QuorumWatch {
    /// Time of the first observation.
    first_ms: Option<u64>,
    had_quorum: bool,
    lost_at_ms: Option<u64>,
}

impl QuorumWatch {
    pub fn observe(&mut self, now_ms: u64, counts: PartitionCounts) -> Option<QuorumChange> {
        if counts.total == 0 {
            return None;
        }
        let first = *self.first_ms.get_or_insert(now_ms);
        if counts.unavailable == 0 {
            self.had_quorum = true;
            let lost_at = self.lost_at_ms.take()?;
            let after_ms = now_ms.saturating_sub(lost_at);
            return Some(QuorumChange::Regained { after_ms });
        }
        let settled = self.had_quorum || now_ms.saturating_sub(first) >= SETTLE_MS;
        if self.lost_at_ms.is_some() || !settled {
            return None;
        }
        self.lost_at_ms = Some(now_ms);
        Some(QuorumChange::Lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_reported_once() {
        let counts = |unavailable| PartitionCounts {
            total: 4,
            unavailable,
            ..Default::default()
        };
        let lost = Some(QuorumChange::Lost);
        let mut fresh = QuorumWatch::default();
        assert_eq!(fresh.observe(0, PartitionCounts::default()), None);
        assert_eq!(fresh.observe(0, counts(4)), None, "just started");
        assert_eq!(fresh.observe(SETTLE_MS - 1, counts(4)), None);
        assert_eq!(fresh.observe(SETTLE_MS, counts(4)), lost);
        assert_eq!(
            fresh.observe(SETTLE_MS + 1, counts(3)),
            None,
            "already reported"
        );
        assert_eq!(
            fresh.observe(SETTLE_MS + 1_000, counts(0)),
            Some(QuorumChange::Regained { after_ms: 1_000 })
        );
        assert_eq!(fresh.observe(SETTLE_MS + 1_001, counts(0)), None);
        assert_eq!(
            fresh.observe(SETTLE_MS + 1_002, counts(1)),
            lost,
            "reported immediately after quorum was seen"
        );
    }
}
