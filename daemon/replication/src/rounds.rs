//! The rounds of ballots: which one a coordinator bids, and how they keep to the clocks. Pure.
//!
//! A round is about the Unix time in milliseconds. A coordinator bids one above the key's latest round, so
//! coordinators that compete for a version bid the same round, and the random ties decide between them. The
//! clock only lifts the round to the start of each second. Safety depends on none of this.

use std::time::Duration;

use ringd_base::backoff::Backoff;

/// The clock counts in steps of so many rounds.
const CLOCK_STEP: u64 = 1000;
/// Rounds that a replica reserves in `identity.json` at a time. A start skips what is left of them.
pub const LEASE: u64 = 5_000;
/// Rounds that are further ahead of the clock are paced. A restart does not put them so far ahead.
const LEAD_MAX: u64 = 2 * LEASE;

/// The time of one round. A paced ballot lasts so long, and so does the shortest pause of an outbid coordinator.
/// These are the two ways in which a round leads to the next, so rounds cannot gain on the clocks.
pub const PACE: Duration = Duration::from_millis(1);

/// Rounds that an outbid update skips. A node with a busy key holds one election after the other, so the next round
/// is nearly always taken, and the local replica may not know the last.
pub const OVERTAKE: u64 = 2;

/// An outbid update pauses for up to so many elections, and at least half as long.
const ELECTIONS_OF_A_PAUSE: u64 = 8;
const PAUSE_MAX_MS: u64 = 400;

/// The pauses of an outbid update, if an election takes so long. Each lets the other coordinator win a few, and
/// lasts [`PACE`] for each round that it gains.
pub fn update_backoff(election_ms: u64) -> Backoff {
    let first = (ELECTIONS_OF_A_PAUSE * election_ms).max(2 * (OVERTAKE + 1));
    Backoff::from_millis(first, PAUSE_MAX_MS)
}

/// The lowest round to bid for any key. A replica has refused all rounds up to `ended`.
pub fn least(now_ms: u64, ended: u64) -> u64 {
    (now_ms - now_ms % CLOCK_STEP).max(ended.saturating_add(1))
}

/// Whether a ballot of this round must last for [`PACE`] before its winner is stored.
pub fn is_paced(round: u64, now_ms: u64) -> bool {
    round > now_ms.saturating_add(LEAD_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_400;

    #[test]
    fn clocks_within_one_second_bid_the_same_round() {
        assert_eq!(least(NOW, 0), least(NOW + 599, 0));
        assert_eq!(least(NOW + 600, 0), NOW + 600);
        assert_eq!(least(NOW, NOW + LEASE), NOW + LEASE + 1);
    }
}
