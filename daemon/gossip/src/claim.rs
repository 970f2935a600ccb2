//! Claims about the state of members, and which of two claims wins.
//!
//! The order is total and the same on every node. So nodes that received the same claims in any
//! order have the same member list. The later generation wins, then the higher incarnation, then
//! the more severe status. Only a member itself raises its incarnation, so only the member itself
//! can refute its death.

use std::sync::Arc;

use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    id::{Generation, NodeId},
    member::{Freshness, MemberStatus},
};
use serde::{Deserialize, Serialize};

/// `host:port`: a DNS name of 253 bytes, brackets or not, and a port.
pub const ADDRESS_BYTES_MAX: usize = 262;
/// Longest zone and version text. With the address limit, any claim fits into one packet.
pub const TEXT_BYTES_MAX: usize = 64;
/// Generations are Unix milliseconds. One further ahead than this comes from a wrong clock, and
/// accepting it would lock out the node's later processes.
const GENERATION_AHEAD_MS_MAX: u64 = 365 * 24 * 3600 * 1000;
/// Far more than a member ever needs. A member accused at this incarnation takes the next
/// generation, see [`next_above`].
pub const INCARNATION_MAX: u64 = 1 << 48;

/// The time, passed in by the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Monotonic milliseconds, for intervals and deadlines.
    pub ms: u64,
    /// Unix milliseconds, only for timestamps and for checking generations.
    pub unix_ms: u64,
}

/// What a node states about a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub state: Arc<MemberState>,
    /// The origin: the member itself, or the node that got no answer from it.
    pub from: NodeId,
}

/// How a claim reached this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Via {
    /// In a packet.
    Packet,
    /// In a push/pull exchange. It may be outdated, so deaths count as suspicions.
    Exchange,
    /// A death from a push/pull exchange, merged as a suspicion.
    ReportedDead,
    /// Detected by this node.
    Own,
}

pub fn freshness(state: &MemberState) -> Freshness {
    (state.generation, state.incarnation)
}

/// The next valid generation and incarnation, with which a member refutes a claim.
pub fn next_above((generation, incarnation): Freshness) -> Freshness {
    if incarnation < INCARNATION_MAX {
        (generation, incarnation + 1)
    } else {
        (generation.saturating_add(1), 0)
    }
}

/// Whether `claim` replaces `current`.
pub fn beats(claim: &MemberState, current: &MemberState) -> bool {
    // the statuses are declared in the order of severity: alive, suspected, dead, stopped, left
    (freshness(claim), claim.status) > (freshness(current), current.status)
}

/// The status with which a claim from a push/pull exchange is merged. A death may be long outdated,
/// so it becomes a suspicion that the member can refute. A member already marked dead in the same
/// generation stays dead, and only its incarnation is updated.
pub fn status_from_exchange(claim: &MemberState, current: Option<&MemberState>) -> MemberStatus {
    let already_dead =
        current.is_some_and(|c| c.status == MemberStatus::Dead && c.generation == claim.generation);
    match claim.status {
        MemberStatus::Dead if !already_dead => MemberStatus::Suspected,
        status => status,
    }
}

/// Whether a generation is further ahead of this node's clock than clocks may differ. Claims about
/// such a generation are rejected.
pub fn is_too_far_ahead(generation: Generation, unix_ms: u64) -> bool {
    generation > unix_ms.saturating_add(GENERATION_AHEAD_MS_MAX)
}

/// Whether the fields are within the limits that every node enforces. The texts appear in logs and
/// on consoles, so control characters are rejected. IDs are checked when they are parsed.
pub fn is_acceptable(state: &MemberState, unix_ms: u64) -> bool {
    state.address.len() <= ADDRESS_BYTES_MAX
        && ringd_base::address::is_address(&state.address)
        && is_short_text(&state.zone)
        && is_short_text(&state.version)
        && state.incarnation <= INCARNATION_MAX
        && !is_too_far_ahead(state.generation, unix_ms)
}

fn is_short_text(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.chars().any(char::is_control)
}

/// Truncates the texts of this node's own state to the limits, as other nodes would reject it.
pub fn clip(mut state: MemberState) -> MemberState {
    for text in [&mut state.zone, &mut state.version] {
        let mut end = TEXT_BYTES_MAX.min(text.len());
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
    }
    state
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::member;
    use super::*;

    fn state(generation: u64, incarnation: u64, status: MemberStatus) -> MemberState {
        MemberState {
            status,
            generation,
            incarnation,
            ..member("m")
        }
    }

    #[test]
    fn precedence_by_table() {
        use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
        let cases = [
            // (claim, current, wins)
            ((1, 0, Suspected), (1, 0, Alive), true),
            ((1, 0, Dead), (1, 0, Suspected), true),
            ((1, 0, Stopped), (1, 0, Dead), true),
            ((1, 0, Left), (1, 0, Dead), true),
            ((1, 0, Alive), (1, 0, Suspected), false),
            ((1, 0, Alive), (1, 0, Dead), false),
            ((1, 1, Alive), (1, 0, Dead), true),
            ((1, 2, Alive), (1, 10, Dead), false),
            ((1, 10, Dead), (1, 1, Dead), true),
            ((2, 0, Alive), (1, 100, Dead), true),
            ((1, 100, Dead), (2, 0, Alive), false),
            ((2, 0, Alive), (1, 3, Left), true),
            ((1, 0, Alive), (1, 0, Alive), false),
        ];
        for (claim, current, wins) in cases {
            let (c, h) = (
                state(claim.0, claim.1, claim.2),
                state(current.0, current.1, current.2),
            );
            assert_eq!(beats(&c, &h), wins, "{claim:?} over {current:?}");
        }
    }

    #[test]
    fn a_death_from_an_exchange_is_a_suspicion_unless_already_marked_dead() {
        use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
        let dead = state(5, 3, Dead);
        assert_eq!(status_from_exchange(&dead, None), Suspected);
        let alive = state(5, 3, Alive);
        assert_eq!(status_from_exchange(&dead, Some(&alive)), Suspected);
        assert_eq!(status_from_exchange(&dead, Some(&state(5, 1, Dead))), Dead);
        assert_eq!(
            status_from_exchange(&dead, Some(&state(4, 1, Dead))),
            Suspected,
            "another generation"
        );
        for kept in [Alive, Suspected, Stopped, Left] {
            assert_eq!(status_from_exchange(&state(5, 3, kept), None), kept);
        }
    }

    #[test]
    fn limits_are_enforced() {
        let now = 1_000_000;
        let year = GENERATION_AHEAD_MS_MAX;
        let edits: [(&str, Edit, bool); 12] = [
            ("plain", |_| (), true),
            ("IPv6", |s| s.address = "[fe80::1%eth0]:8081".into(), true),
            ("no address", |s| s.address.clear(), false),
            ("no port", |s| s.address = "host".into(), false),
            (
                "long address",
                |s| s.address = format!("{}:1", "x".repeat(261)),
                false,
            ),
            (
                "a line in the address",
                |s| s.address.insert(1, '\n'),
                false,
            ),
            ("long zone", |s| s.zone = "x".repeat(65), false),
            ("a line in the zone", |s| s.zone.push('\n'), false),
            (
                "a terminal control character",
                |s| s.zone.push('\u{9b}'),
                false,
            ),
            ("a line in the version", |s| s.version.push('\r'), false),
            ("long version", |s| s.version = "x".repeat(65), false),
            ("incarnation", |s| s.incarnation = u64::MAX, false),
        ];
        for (name, edit, good) in edits {
            let mut s = state(1, 1, MemberStatus::Alive);
            edit(&mut s);
            assert_eq!(is_acceptable(&s, now), good, "{name}");
        }
        assert!(is_acceptable(
            &state(now + year, 1, MemberStatus::Alive),
            now
        ));
        assert!(!is_acceptable(
            &state(now + year + 1, 1, MemberStatus::Alive),
            now
        ));
        let mut long = state(1, 1, MemberStatus::Alive);
        long.zone = "ä".repeat(50);
        assert!(is_acceptable(&clip(long), now));
    }

    type Edit = fn(&mut MemberState);

    fn any_state() -> impl Strategy<Value = MemberState> {
        use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
        let status = prop::sample::select(vec![Alive, Suspected, Dead, Stopped, Left]);
        (0..3u64, 0..3u64, status).prop_map(|(g, i, s)| state(g, i, s))
    }

    proptest! {
        #[test]
        fn the_order_of_arrival_does_not_matter(claims in prop::collection::vec(any_state(), 1..8)) {
            let winner = |list: &[MemberState]| {
                list.iter().cloned().reduce(|best, c| if beats(&c, &best) { c } else { best })
            };
            let mut backwards = claims.clone();
            backwards.reverse();
            prop_assert_eq!(winner(&claims), winner(&backwards));
        }
    }
}
