//! What the node knows of its Redis port beyond one connection: the loaded scripts, and what clients lack or wait for.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use futures_util::{StreamExt, future::ready};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use ringd_redis::Scripts;
use ringd_rpc::{
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::api::{
    health::{RedisQueues, RedisRefusal},
    top::ClientId,
};
use tokio::time::sleep;
use tracing::warn;

use crate::{Node, survey};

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

    /// The response to another member's [`Request::Script`].
    pub(crate) fn script(&self, digest: &str) -> Response {
        let source = self.scripts.source(digest).map(Vec::from);
        Response::Script { source }
    }
}

/// Loads a script from the first member that has it. The cache computes the digest of what it gets.
pub async fn fetch_script(node: &Node, digest: &str) {
    let topology = node.topology.current().filter(|t| t.accepts_format_6);
    let Some((_, running)) = topology.zip(node.running()) else {
        return;
    };
    let members = running.gossip.members();
    let others = members.iter().map(|member| &member.state);
    let others = others.filter(|member| member.status.is_reachable() && member.id != node.facts.id);
    let peers = &running.peers;
    let sources = survey::answers(
        others.map(|member| member.id.clone()).collect(),
        |id| async move {
            let request = Request::Script {
                digest: digest.to_owned(),
            };
            match peers
                .call(&id, Class::Data, 0, request, survey::ANSWER_TIME)
                .await
            {
                Ok(Response::Script { source }) => source,
                _ => None,
            }
        },
    );
    let sources = sources
        .take_until(sleep(survey::ANSWER_TIME))
        .filter_map(ready);
    if let Some(source) = std::pin::pin!(sources).next().await {
        node.redis.scripts.add(&source);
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
