//! What the node knows of its Redis port beyond one connection: the loaded scripts, and what clients lack or wait for.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use ringd_redis::Scripts;
use ringd_rpc::frames::Response;
use ringmaster_shared::api::{
    health::{RedisQueues, RedisRefusal},
    top::ClientId,
};
use tracing::warn;

const REFUSALS_MAX: usize = 32;
/// Clients choose the names of unknown commands, so the log takes only so many.
const LOGGED_MAX: usize = 256;
const QUEUES_COUNTED_FOR: SignedDuration = SignedDuration::from_secs(60);

#[derive(Default)]
pub struct RedisState {
    pub scripts: Arc<Scripts>,
    /// The latest first.
    refusals: Mutex<VecDeque<RedisRefusal>>,
    logged: Mutex<HashSet<String>>,
    queues: Mutex<Option<RedisQueues>>,
}

impl RedisState {
    pub(crate) fn new(scripts: Arc<Scripts>) -> Self {
        Self {
            scripts,
            ..Self::default()
        }
    }

    pub fn note_refusal(
        &self,
        client: ClientId,
        is_of_database: bool,
        lacks: &str,
        now: Timestamp,
    ) {
        let mut logged = self.logged.lock();
        if logged.len() < LOGGED_MAX && logged.insert(lacks.to_owned()) {
            warn!(
                "the Redis client {} at {} uses an unsupported feature: {}; `ringmaster doctor` names all such clients",
                client.name(),
                client.address,
                lacks.replace(char::is_control, "?")
            );
        }
        drop(logged);
        let mut refusals = self.refusals.lock();
        let known = refusals
            .iter()
            .position(|old| old.client == client && old.lacks == lacks);
        let count = known
            .and_then(|at| refusals.remove(at))
            .map_or(0, |old| old.count);
        refusals.push_front(RedisRefusal {
            client,
            is_of_database,
            lacks: lacks.to_owned(),
            count: count + 1,
            last: now,
        });
        refusals.truncate(REFUSALS_MAX);
    }

    pub(crate) fn refusals(&self, has_databases: bool) -> Vec<RedisRefusal> {
        let mut refusals = self.refusals.lock();
        refusals.retain(|refusal| !(has_databases && refusal.is_of_database));
        refusals.iter().cloned().collect()
    }

    /// Many commands of one connection have waited for each other.
    pub fn note_queue(&self, client: ClientId, now: Timestamp) {
        let mut queues = self.queues.lock();
        let recent = queues.take_if(|old| now.duration_since(old.last) < QUEUES_COUNTED_FOR);
        *queues = Some(RedisQueues {
            client,
            count: recent.map_or(0, |old| old.count) + 1,
            last: now,
        });
    }

    pub(crate) fn queues(&self) -> Option<RedisQueues> {
        self.queues.lock().clone()
    }

    /// The response to another member's request for a script.
    pub(crate) fn script(&self, digest: &str) -> Response {
        let source = self.scripts.source(digest).map(Vec::from);
        Response::Script { source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_commands_fill_neither_the_table_nor_the_log() {
        let state = RedisState::default();
        for n in 0..1000 {
            for lacks in [&n.to_string(), "LPUSH"] {
                state.note_refusal(ClientId::default(), false, lacks, Timestamp::UNIX_EPOCH);
            }
        }
        let refusals = state.refusals(true);
        assert_eq!(
            (refusals.len(), state.logged.lock().len()),
            (REFUSALS_MAX, LOGGED_MAX)
        );
        assert_eq!(
            (refusals[0].lacks.as_str(), refusals[0].count),
            ("LPUSH", 1000)
        );
    }
}
