//! When a node that stops has announced it well enough.
//!
//! The leave messages are repeated because packets get lost. A member that has confirmed the push/pull spreads the
//! news itself, and one that is down needs none. So the node waits for the repetitions only after another outcome.

use ringd_rpc::peers::PeerError;
use ringmaster_shared::api::health::PathFault;

/// The push/pulls that announce the stop.
#[derive(Debug, Default)]
pub struct LeaveAcks {
    asked: usize,
    ended: usize,
    /// Those that confirmed, or are down.
    informed: usize,
}

impl LeaveAcks {
    pub fn asked(&mut self) {
        self.asked += 1;
    }

    pub fn ended(&mut self, error: Option<&PeerError>) {
        self.ended += 1;
        self.informed += usize::from(error.is_none_or(|e| e.cause() == PathFault::Refused));
    }

    /// `is_silent`: the last round of leave messages is sent.
    pub fn suffice(&self, is_silent: bool) -> bool {
        let are_all_informed = self.asked > 0 && self.informed == self.asked;
        are_all_informed || (is_silent && self.ended == self.asked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_repetitions_are_awaited_only_without_a_confirmation() {
        let down = PeerError::Refused {
            address: "b:1".to_owned(),
        };
        let blocked = PeerError::unreachable("b:1", PathFault::Blocked, "no route");
        // members asked, outcomes so far, enough before and after the last round
        let cases = [
            (2, vec![None, None], [true, true]),
            (2, vec![None, Some(&down)], [true, true]),
            (2, vec![None], [false, false]),
            (2, vec![None, Some(&blocked)], [false, true]),
            (0, vec![], [false, true]),
        ];
        for (asked, outcomes, want) in cases {
            let mut leave_acks = LeaveAcks::default();
            (0..asked).for_each(|_| leave_acks.asked());
            for outcome in &outcomes {
                leave_acks.ended(*outcome);
            }
            let found = [false, true].map(|is_silent| leave_acks.suffice(is_silent));
            assert_eq!(found, want, "{asked}: {outcomes:?}");
        }
    }
}
