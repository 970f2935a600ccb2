//! Plain writes that wait for the lock of one key share one round. Pure.
//!
//! They take consecutive dots in the order of their arrival, and only the last one is stored. Each of the others takes
//! effect just before it, and is superseded at once. So they have one outcome.
//!
//! - A write joins only before the round's query begins. Otherwise the record could miss a write that another
//!   coordinator acknowledged before this one was sent.
//! - The context of an answer covers that write and no later one. Otherwise `If-Match` would accept a value that its
//!   client never saw.
//! - Deletes share only with deletes, because a full disk takes these and refuses values.

use std::{
    collections::{HashMap, hash_map::Entry},
    mem::{Discriminant, discriminant},
    time::Duration,
};

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::data::Consistency,
    key::Key,
    version::{Record, VersionVector},
};

use crate::coordinator::protocol::request::WriteRequest;

/// A round ends by the deadline of its first write. A later write joins only if that costs it at most this part of its
/// own timeout.
pub const TIMEOUT_PARTS: u32 = 10;

/// What the writes of a round have in common.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Kind {
    key: Key,
    is_delete: bool,
    consistency: Discriminant<Consistency>,
}

impl Kind {
    fn of(request: &WriteRequest) -> Self {
        Self {
            key: request.key.clone(),
            is_delete: request.value.is_none(),
            consistency: discriminant(&request.consistency),
        }
    }
}

#[derive(Debug, Clone)]
struct OpenRound<T> {
    deadline: Duration,
    followers: Vec<T>,
}

/// The rounds that wait for the lock of their key. `T` is a write with its caller.
#[derive(Debug, Clone)]
pub struct OpenRounds<T>(HashMap<Kind, OpenRound<T>>);

impl<T> Default for OpenRounds<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

/// How a write waits for its key.
#[derive(Debug, PartialEq, Eq)]
pub enum Role<T> {
    /// It waits for the lock, and then calls [`OpenRounds::close`], also if it does not get the lock.
    Leader(T),
    /// Its leader answers it.
    Follower,
    Alone(T),
}

impl<T: AsRef<WriteRequest>> OpenRounds<T> {
    /// For a write that finds its key locked. `now` counts from any fixed moment.
    pub fn wait(&mut self, write: T, now: Duration) -> Role<T> {
        let request = write.as_ref();
        if request.must_keep_unseen() {
            return Role::Alone(write);
        }
        let deadline = now + request.timeout;
        let acceptable = deadline.saturating_sub(request.timeout / TIMEOUT_PARTS)..=deadline;
        match self.0.entry(Kind::of(request)) {
            Entry::Vacant(vacant) => {
                let followers = Vec::new();
                vacant.insert(OpenRound {
                    deadline,
                    followers,
                });
                Role::Leader(write)
            }
            Entry::Occupied(mut open) if acceptable.contains(&open.get().deadline) => {
                open.get_mut().followers.push(write);
                Role::Follower
            }
            Entry::Occupied(_) => Role::Alone(write),
        }
    }

    /// Ends the time to join the round of this leader, and returns its followers in their order.
    pub fn close(&mut self, leader: &WriteRequest) -> Vec<T> {
        let open = self.0.remove(&Kind::of(leader));
        open.map(|open| open.followers).unwrap_or_default()
    }
}

/// The context of the write that came `places` before the one that stored this record.
pub fn earlier_context(stored: &Record, places: u64) -> VersionVector {
    let mut context = stored.clock.clone();
    // a plain write leaves no other sibling
    if let Some(last) = stored.winner().filter(|_| !broken("shared-context")) {
        let counter = last.dot.counter - places;
        context.0.insert(last.dot.actor.clone(), counter);
    }
    context
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        coordinator::protocol::request::Condition,
        testing::{key, number},
    };

    fn put(n: u64) -> Box<WriteRequest> {
        Box::new(WriteRequest {
            key: key("k"),
            value: Some(number(n)),
            context: None,
            condition: Condition::Always,
            consistency: Consistency::Quorum,
            timeout: Duration::from_secs(5),
            time: None,
            keeps_deadline: false,
        })
    }

    #[test]
    fn only_plain_writes_of_one_kind_and_a_near_deadline_share_a_round() {
        let mut open = OpenRounds::default();
        let mut role = |ms, change: fn(&mut WriteRequest)| {
            let mut write = put(ms);
            change(&mut write);
            match open.wait(write, Duration::from_millis(ms)) {
                Role::Leader(_) => "leader",
                Role::Follower => "follower",
                Role::Alone(_) => "alone",
            }
        };
        assert_eq!(role(0, |_| {}), "leader");
        assert_eq!(role(1, |_| {}), "follower");
        assert_eq!(role(2, |w| w.value = None), "leader");
        assert_eq!(role(3, |w| w.consistency = Consistency::All), "leader");
        assert_eq!(role(4, |w| w.key = key("other")), "leader");
        assert_eq!(role(5, |w| w.condition = Condition::Present), "alone");
        let with_context = |w: &mut WriteRequest| w.context = Some(VersionVector::default());
        assert_eq!(role(6, with_context), "alone");
        assert_eq!(role(7, |w| w.timeout /= 2), "alone");
        assert_eq!(role(500, |_| {}), "follower");
        assert_eq!(role(501, |_| {}), "alone");
        let values = open.close(&put(0)).into_iter().map(|write| write.value);
        assert!(values.eq([Some(number(1)), Some(number(500))]));
        let next = open.wait(put(2), Duration::ZERO);
        assert!(matches!(next, Role::Leader(_)));
    }
}
