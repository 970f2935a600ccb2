//! The rounds of ballots: which one a coordinator bids, and how they keep to the clocks. Pure.
//!
//! A round is about the Unix time in milliseconds. A coordinator bids one above the key's latest round, so
//! coordinators that compete for a version bid the same round, and the random ties decide between them. The
//! clock only lifts the round to the start of each second. Safety depends on none of this.
//!
//! The winner of a round hides the failed writes before its [`cutoff`]. A write that is still in flight then fails, so
//! rounds must not run far ahead of correct clocks.

use std::time::Duration;

use ringd_base::{backoff::Backoff, failpoints::broken};
use ringmaster_shared::clock::Hlc;

/// The clock counts in steps of so many rounds.
const CLOCK_STEP: u64 = 1000;
/// How far ahead of the clock a replica reserves rounds in `identity.json`. A start skips what is left of them.
/// Rounds that are further ahead are paced.
pub const LEASE: u64 = 2_000;
/// Reserved above a round that is ahead already. It is small, because the leads of quick restarts add up.
const LEASE_MIN: u64 = 500;
/// With a step of the clock, every cutoff has passed a timestamp after 5 s.
const CUTOFF_LAG: u64 = 4_000;

/// The time of one round. A paced ballot lasts so long, and an outbid coordinator pauses so long for each round.
/// These are the two ways in which a round leads to the next, so rounds cannot gain on the clocks.
pub const PACE: Duration = Duration::from_millis(1);

/// Rounds that an outbid update skips, and any other write from its second loss on. A node with a busy key holds one election after the other, so the next round
/// is nearly always taken, and the local replica may not know the last.
pub const OVERTAKE: u64 = 2;
/// The shortest pause of an outbid coordinator: [`PACE`] for each round that it gains.
pub const PAUSE_MIN: Duration = Duration::from_millis(OVERTAKE + 1);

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
    round > last_unpaced(now_ms)
}

pub fn last_unpaced(now_ms: u64) -> u64 {
    now_ms.saturating_add(LEASE)
}

/// The bound to save before this round is promised, or a timestamp with these milliseconds is used.
pub fn bound_above(round: u64, now_ms: u64) -> u64 {
    let lease = now_ms.saturating_add(LEASE).saturating_sub(round);
    round.saturating_add(lease.clamp(LEASE_MIN, LEASE))
}

/// The next bound of a replica that expects a ballot at any moment; `None` if the saved one will do. Only a bound that
/// is near the clock follows it, so a wrong clock promises nothing by itself.
pub fn renewed_bound(bound: u64, now_ms: u64) -> Option<u64> {
    (bound.abs_diff(now_ms) <= LEASE / 2).then(|| now_ms + LEASE)
}

/// A write that is elected in this round outranks every write with an earlier timestamp.
pub fn cutoff(round: u64) -> Hlc {
    let lag = if broken("cutoff-lag") { 0 } else { CUTOFF_LAG };
    Hlc::from_parts(round.saturating_sub(lag), 0)
}

/// The least timestamp for a plain write of a key with this promise, which leaves it time to arrive before a later
/// cutoff passes it. Correct clocks are later anyway, so no lead of the rounds enters their timestamps.
pub fn least_timestamp(promised: u64) -> Hlc {
    Hlc::from_parts(promised.saturating_sub(LEASE + LEASE_MIN), 0)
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

    #[test]
    fn a_cutoff_passes_a_timestamp_after_4_to_5_seconds() {
        for written in NOW..NOW + CLOCK_STEP {
            let passes = |after| cutoff(least(written + after, 0)) > Hlc::from_parts(written, 9);
            assert!(passes(5000) && !passes(4000), "{written}");
        }
    }

    #[test]
    fn restarts_put_no_cutoff_near_the_clock_even_on_a_hot_key() {
        for (mut round, mut now) in [(least(NOW, 0), NOW), (NOW + LEASE, NOW)] {
            for _ in 0..100 {
                round = least(now, bound_above(round, now));
                now += LEASE_MIN + 1;
                assert!(least_timestamp(round).unix_ms() <= now);
                assert!(cutoff(round).unix_ms() + 1500 <= now);
            }
        }
        let of_a_fast_clock = NOW + 3_600_000;
        assert_eq!(bound_above(NOW, of_a_fast_clock), NOW + LEASE);
    }
}
