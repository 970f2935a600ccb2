//! Keeps the loaded scripts on all members, so that they survive a rolling restart and the loss of a node.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::ready};
use ringd_rpc::{
    frames::{Request, Response},
    peers::Class,
};
use tokio::time::sleep;

use crate::{
    Node, SharedNode,
    queries::members::{Question, ask_all, knows_a_peer},
    stage::Running,
    survey,
};

/// The client waits so long for a member that hangs. That one fetches the script when it needs it.
const SHARE_TIME: Duration = Duration::from_millis(100);

/// Sends a script that a client has loaded to all members.
pub async fn share(node: &SharedNode, digest: &[u8]) {
    if let Some(running) = node.running()
        && let Some(source) = node.redis.scripts.to_share(digest)
    {
        ask_all::<()>(
            node,
            &running,
            &Question::LoadScript(source.into()),
            SHARE_TIME,
        )
        .await;
    }
}

/// Loads the scripts of the other members after a start.
pub(crate) async fn fetch_all(node: SharedNode, running: Arc<Running>) {
    if node.config.redis_port.is_some() {
        knows_a_peer(&node, &running).await;
        let answers =
            ask_all::<Vec<String>>(&node, &running, &Question::Scripts, survey::ANSWER_TIME).await;
        let mut known: HashSet<String> = node.redis.scripts.digests().into_iter().collect();
        for digest in answers.reports.into_values().flatten() {
            if known.insert(digest.clone()) {
                fetch(&node, &digest).await;
            }
        }
    }
}

/// Loads a script from the first member that has it. The cache computes the digest of what it gets.
pub async fn fetch(node: &Node, digest: &str) {
    let Some(running) = node.running() else {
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
