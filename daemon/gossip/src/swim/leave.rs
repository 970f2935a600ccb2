//! Members that leave. A node that stops on purpose sends leave messages to the reachable members
//! (in a large cluster, to enough of them), a few times by packet and twice by push/pull. After
//! that it sends nothing.

use std::sync::Arc;

use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{Core, Dest, Output, Phase};
use crate::{
    claim::{Claim, Now, Via},
    codec::Body,
};

/// Rounds of leave messages, and the gap between them.
const LEAVE_ROUNDS: u32 = 3;
const LEAVE_GAP_MS: u64 = 150;
/// Random members told in one round; they spread the news as a rumor. The socket would only drop a
/// larger burst.
const LEAVE_FANOUT_MAX: usize = 512;

impl Core {
    /// Stops this node on purpose, with `last` as its final status: stopped or left.
    pub fn stop(&mut self, now: Now, last: MemberStatus) {
        if self.phase != Phase::Running {
            return;
        }
        let local = Arc::make_mut(&mut self.local);
        local.status = last;
        local.lifecycle = Lifecycle::Stopped;
        self.status_since = now;
        // if it may not rise, its final status still beats any other at the same freshness
        self.raise_freshness();
        self.revision += 1;
        for (_, address) in self.pick_members(2, |_| true) {
            self.out.push(Output::Exchange { address });
        }
        self.phase = Phase::Leaving {
            rounds_left: LEAVE_ROUNDS,
            next_ms: now.ms,
        };
        self.send_leave_messages(now);
    }

    /// Marks a dead or stopped member as left.
    pub fn mark_left(&mut self, now: Now, id: &NodeId) {
        let Some(member) = self.members.get(id).filter(|m| m.is_gone()) else {
            return;
        };
        let state = MemberState {
            status: MemberStatus::Left,
            ..(*member.state).clone()
        };
        let state = Arc::new(state);
        let from = self.local.id.clone();
        self.apply(now, Claim { state, from }, Via::Own);
    }

    pub(super) fn send_leave_messages(&mut self, now: Now) {
        let Phase::Leaving {
            rounds_left,
            next_ms,
        } = self.phase
        else {
            return;
        };
        if now.ms < next_ms {
            return;
        }
        let receivers = self.pick_members(LEAVE_FANOUT_MAX, |_| true);
        let done = rounds_left <= 1 || receivers.is_empty();
        for (id, address) in receivers {
            let packet = self.packet(id, Body::Gossip, None);
            self.send(Dest::Address(address), packet);
        }
        self.phase = if done {
            Phase::Silent
        } else {
            Phase::Leaving {
                rounds_left: rounds_left - 1,
                next_ms: now.ms + LEAVE_GAP_MS,
            }
        };
    }

    /// Whether all leave messages are sent.
    pub fn is_silent(&self) -> bool {
        self.phase == Phase::Silent
    }
}
