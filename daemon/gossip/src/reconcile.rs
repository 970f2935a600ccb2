//! Push/pull exchange (anti-entropy): two nodes find and exchange the differences between their
//! member lists.
//!
//! The requesting node sends a checksum of its whole list. If the other node's is the same, the
//! exchange ends, at the same cost for any number of members. Otherwise both divide their lists
//! into buckets by a hash of the member ID. The requesting node sends a checksum for each bucket,
//! and the other responds with its states in the buckets that differ. The requesting node then
//! sends its own states in these buckets, except those that are the same. All checksums have a
//! random salt for each exchange, so an attacker cannot craft different lists with the same
//! checksum, or members that all fall into one bucket.
//!
//! Pure: the core has the lists and merges the states, the driver has the connection.

use std::{collections::HashMap, sync::Arc};

use ringd_base::failpoints::broken;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    id::{ClusterId, NodeId},
    member::MemberStatus,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use super::codec::Brief;

/// States in one message; more go into the next.
pub const STATES_MAX: usize = 2048;
/// The largest message of an exchange that is accepted. `STATES_MAX` of the longest states are well
/// below.
pub const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
const BUCKETS_MAX: usize = 1024;
/// Average number of members in a bucket.
const BUCKET_MEMBERS: usize = 8;
/// Up to this many bucket checksums are sent without comparing the whole list first.
const BUCKETS_AT_ONCE: usize = 4;
/// Requests in one exchange; with `STATES_MAX` enough for the largest list in both directions.
const REQUESTS_MAX: u32 = 24;

/// A request or a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message<T> {
    pub cluster: ClusterId,
    pub from: Brief,
    pub what: T,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PushPullRequest {
    /// Asks for a comparison of the lists.
    Compare(Summary),
    /// States of the sender to merge.
    Take { states: Vec<Arc<MemberState>> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PushPullResponse {
    /// The lists are the same.
    Equal,
    /// The lists differ. Compare them by buckets, at least as many as `members` need.
    Unequal { members: u32 },
    /// The buckets that differ, and the sender's states in them.
    Differs {
        buckets: Vec<u16>,
        states: Vec<Arc<MemberState>>,
        /// The first bucket that was not compared, for lack of space in the message.
        more_from: Option<u16>,
    },
    /// The states were received.
    Taken,
}

/// Checksums of a member list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub salt: u64,
    /// Over all members.
    pub sum: u64,
    /// Their number is a power of two. Empty to compare only the whole list.
    pub buckets: Vec<u64>,
    /// Buckets before this one were compared already.
    pub from: u16,
}

/// Number of buckets for a list of `members`.
pub fn bucket_count(members: usize) -> usize {
    let wanted = members.div_ceil(BUCKET_MEMBERS).max(1);
    wanted.next_power_of_two().min(BUCKETS_MAX)
}

/// `count` is a power of two.
fn bucket_of(salt: u64, id: &NodeId, count: usize) -> usize {
    xxh3_64_with_seed(id.as_str().as_bytes(), salt) as usize & (count - 1)
}

/// Covers everything that two nodes must agree on. Changes of lifecycle and ring raise the
/// incarnation. Load is left out, as it only travels with other messages.
fn sum_of(salt: u64, state: &MemberState) -> u64 {
    let mut hash = Xxh3::with_seed(salt);
    for text in [state.id.as_str(), state.address.as_str()] {
        hash.update(text.as_bytes());
        hash.update(&[0]);
    }
    hash.update(&state.generation.to_le_bytes());
    hash.update(&state.incarnation.to_le_bytes());
    if !broken("compare-status") {
        hash.update(&[state.status as u8]);
    }
    hash.digest()
}

/// Members that left are no difference: some nodes remember them, others never knew them.
fn counts(state: &MemberState) -> bool {
    state.status != MemberStatus::Left
}

/// Checksums of all buckets. They are sums, so the order of the list does not matter.
fn sums<'a>(
    salt: u64,
    count: usize,
    states: impl Iterator<Item = &'a Arc<MemberState>>,
) -> Vec<u64> {
    let mut sums = vec![0_u64; count];
    for state in states.filter(|s| counts(s)) {
        let at = bucket_of(salt, &state.id, count);
        sums[at] = sums[at].wrapping_add(sum_of(salt, state));
    }
    sums
}

fn whole(sums: &[u64]) -> u64 {
    sums.iter().fold(0, |all, sum| all.wrapping_add(*sum))
}

/// The checksum of the whole list.
#[cfg(test)]
pub fn sum_of_list(salt: u64, list: &[Arc<MemberState>]) -> u64 {
    whole(&sums(salt, 1, list.iter()))
}

/// Compares a summary with this node's list. `None` if the summary is invalid.
pub fn compare(theirs: &Summary, list: Vec<Arc<MemberState>>) -> Option<PushPullResponse> {
    let count = theirs.buckets.len();
    let unequal = PushPullResponse::Unequal {
        members: list.len() as u32,
    };
    if count == 0 {
        let same = whole(&sums(theirs.salt, 1, list.iter())) == theirs.sum;
        return Some(if same {
            PushPullResponse::Equal
        } else {
            unequal
        });
    }
    if !count.is_power_of_two() || count > BUCKETS_MAX {
        return None;
    }
    // far too few buckets for this list: one of them would not fit into a message
    if theirs.from == 0 && bucket_count(list.len()) > count * BUCKETS_AT_ONCE {
        return Some(unequal);
    }
    let ours = sums(theirs.salt, count, list.iter());
    if theirs.from == 0 && ours == theirs.buckets {
        return Some(PushPullResponse::Equal);
    }
    let mut by_bucket = vec![Vec::new(); count];
    for state in list {
        by_bucket[bucket_of(theirs.salt, &state.id, count)].push(state);
    }
    let mut buckets = Vec::new();
    let mut states = Vec::new();
    let mut more_from = None;
    for at in usize::from(theirs.from)..count {
        if ours[at] == theirs.buckets[at] {
            continue;
        }
        let bucket = std::mem::take(&mut by_bucket[at]);
        if !buckets.is_empty() && states.len() + bucket.len() > STATES_MAX {
            more_from = Some(at as u16);
            break;
        }
        buckets.push(at as u16);
        // a single bucket is too full only by a rare chance; the next exchange divides the list in
        // another way
        states.extend(bucket.into_iter().take(STATES_MAX));
    }
    Some(PushPullResponse::Differs {
        buckets,
        states,
        more_from,
    })
}

/// The next step of the requesting node.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    Ask(PushPullRequest),
    /// The exchange is complete. `equal` if the lists were the same from the start.
    Done {
        equal: bool,
    },
    /// The response is invalid.
    InvalidResponse,
}

/// State of an exchange on the requesting node.
#[derive(Debug)]
pub struct PushPull {
    salt: u64,
    count: usize,
    asked: u32,
    last: Asked,
    /// States still to be sent, one element for each message.
    to_send: Vec<Vec<Arc<MemberState>>>,
    more_from: Option<u16>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Asked {
    Whole,
    Buckets { from: u16 },
    ToTake,
}

impl PushPull {
    /// Starts an exchange of the whole list. `salt` is random.
    pub fn begin(salt: u64, list: &[Arc<MemberState>]) -> (Self, PushPullRequest) {
        let mut asking = Self {
            salt,
            count: bucket_count(list.len()),
            asked: 1,
            last: Asked::Whole,
            to_send: Vec::new(),
            more_from: None,
        };
        let ask = if asking.count <= BUCKETS_AT_ONCE {
            asking.by_buckets(list, 0)
        } else {
            PushPullRequest::Compare(Summary {
                salt,
                sum: whole(&sums(salt, 1, list.iter())),
                buckets: Vec::new(),
                from: 0,
            })
        };
        (asking, ask)
    }

    /// Starts an exchange in which a stopping node only sends its own state.
    pub fn announcing(state: Arc<MemberState>) -> (Self, PushPullRequest) {
        let asking = Self {
            salt: 0,
            count: 1,
            asked: 1,
            last: Asked::ToTake,
            to_send: Vec::new(),
            more_from: None,
        };
        let states = vec![state];
        (asking, PushPullRequest::Take { states })
    }

    fn by_buckets(&mut self, list: &[Arc<MemberState>], from: u16) -> PushPullRequest {
        self.last = Asked::Buckets { from };
        let buckets = sums(self.salt, self.count, list.iter());
        PushPullRequest::Compare(Summary {
            salt: self.salt,
            sum: whole(&buckets),
            buckets,
            from,
        })
    }

    /// The next step after `answer`, and the states in it to merge. `list` is this node's list
    /// before that merge.
    pub fn next(
        &mut self,
        answer: PushPullResponse,
        list: &[Arc<MemberState>],
    ) -> (Next, Vec<Arc<MemberState>>) {
        let mut got = Vec::new();
        let next = match (self.last, answer) {
            (Asked::Whole | Asked::Buckets { .. }, PushPullResponse::Equal) => {
                return (Next::Done { equal: true }, got);
            }
            (Asked::Whole, PushPullResponse::Unequal { members }) => {
                self.count = self.count.max(bucket_count(members as usize));
                Some(self.by_buckets(list, 0))
            }
            (Asked::Buckets { from: 0 }, PushPullResponse::Unequal { members })
                if bucket_count(members as usize) > self.count =>
            {
                self.count = bucket_count(members as usize);
                Some(self.by_buckets(list, 0))
            }
            (
                Asked::Buckets { from },
                PushPullResponse::Differs {
                    buckets,
                    states,
                    more_from,
                },
            ) => {
                // each response must make progress, or the exchange would never end
                let progress =
                    more_from.is_none_or(|more| more > from && usize::from(more) < self.count);
                if states.len() > STATES_MAX || !progress {
                    return (Next::InvalidResponse, got);
                }
                self.to_send = self.ours_of(&buckets, &states, list);
                self.more_from = more_from;
                got = states;
                self.next_request(list)
            }
            (Asked::ToTake, PushPullResponse::Taken) => self.next_request(list),
            _ => return (Next::InvalidResponse, got),
        };
        self.asked += 1;
        match next {
            Some(ask) if self.asked <= REQUESTS_MAX => (Next::Ask(ask), got),
            _ => (Next::Done { equal: false }, got),
        }
    }

    fn next_request(&mut self, list: &[Arc<MemberState>]) -> Option<PushPullRequest> {
        if let Some(states) = self.to_send.pop() {
            self.last = Asked::ToTake;
            return Some(PushPullRequest::Take { states });
        }
        let from = self.more_from.take()?;
        Some(self.by_buckets(list, from))
    }

    /// This node's states in those buckets, except those that the other node just sent as well.
    fn ours_of(
        &self,
        buckets: &[u16],
        theirs: &[Arc<MemberState>],
        list: &[Arc<MemberState>],
    ) -> Vec<Vec<Arc<MemberState>>> {
        let mut wanted = vec![false; self.count];
        for at in buckets {
            if let Some(wanted) = wanted.get_mut(usize::from(*at)) {
                *wanted = true;
            }
        }
        let received: HashMap<&NodeId, u64> = theirs
            .iter()
            .map(|s| (&s.id, sum_of(self.salt, s)))
            .collect();
        let ours: Vec<_> = list
            .iter()
            .filter(|s| wanted[bucket_of(self.salt, &s.id, self.count)])
            .filter(|s| received.get(&s.id) != Some(&sum_of(self.salt, s)))
            .cloned()
            .collect();
        ours.chunks(STATES_MAX).map(<[_]>::to_vec).collect()
    }
}

#[cfg(test)]
mod tests;
