//! `/api/v1/gossip/keys`. `node::keys` decides what a change leads to.
//!
//! Concurrent requests share one survey of the members (`survey_cache.rs`), but none gets an answer
//! from before it came.

use axum::{Json, extract::State};
use ringd_base::lifecycle::facts::ProcessPhase;
use ringd_gossip::encryption::{GossipKey, KeyringChange};
use ringd_node::{
    SharedNode,
    control::admin,
    keys::{self, MemberKeyring},
};
use ringd_rpc::frames::Fingerprint;
use ringmaster_shared::{
    api::keys::{KeyOperation, KeysChanged, KeysOrder, KeysResponse, NodeKeys},
    event::AdminCommand,
};
use zeroize::Zeroizing;

use super::{admin::running_only, admin_body::AdminBody, audit::log_request};
use crate::api::{
    error::{ApiError, ApiResult},
    query::NoQuery,
    state::SharedApi,
};

/// The fingerprints of the gossip keys on each node.
#[utoipa::path(get, path = "/api/v1/gossip/keys", operation_id = "gossip_keys", tag = "operating", security(("token" = ["observe"])),
    responses((status = 200, body = KeysResponse)))]
pub async fn list(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    _: NoQuery,
) -> Json<KeysResponse> {
    let keyrings = api.keyrings.recent(keys::query_keyrings(&node)).await;
    let nodes: Vec<NodeKeys> = keyrings.iter().cloned().map(MemberKeyring::info).collect();
    Json(KeysResponse {
        current_node: node.facts.id.clone(),
        // a node that is not running knows no other members
        agreed: node.control.facts().phase == ProcessPhase::Running && agreed(&nodes),
        nodes,
    })
}

/// Whether all members have the same keys. A member that is down may return with other keys, and one
/// without a keyring does not encrypt: with either of them the keys do not agree.
fn agreed(nodes: &[NodeKeys]) -> bool {
    let mut rings = nodes.iter().map(|n| {
        let ring = n.keyring.as_ref()?;
        Some((&ring.primary, &ring.keys))
    });
    let first = rings.next().flatten();
    first.is_some() && rings.all(|ring| ring == first)
}

/// Installs a key on all members, makes one the primary of all, or removes one from all.
#[utoipa::path(post, path = "/api/v1/gossip/keys", tag = "operating", security(("token" = ["operate"])), request_body = KeysOrder,
    responses((status = 200, body = KeysChanged), (status = 409, description = "Nothing was done; the message says why")))]
pub async fn change(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    AdminBody(order): AdminBody<KeysOrder>,
) -> ApiResult<Json<KeysChanged>> {
    let operation = order.operation;
    let change = parse(order)?;
    running_only(&node, "asked to change keys")?;
    let Some(encryption) = &node.encryption else {
        let why = format!(
            "{} has no keyring, and a key must not be sent unencrypted: start all nodes with gossip.keyring_file first (docs/operations/gossip-encryption.md)",
            node.facts.id
        );
        return Err(ApiError::conflict(why));
    };
    let key = change.about();
    let keyrings = api.keyrings.recent(keys::query_keyrings(&node)).await;
    if let Some(why) = keys::objection(&keyrings, operation, key) {
        return Err(ApiError::conflict(why));
    }
    let summary = format!("{} gossip key {key}", operation.as_str());
    log_request(&node, AdminCommand::ChangeKeys, &summary);
    let carried =
        admin::change_keys(node.clone(), encryption.clone(), keyrings.to_vec(), change).await;
    let nodes = carried.map_err(|e| ApiError::internal(format!("{e:#}")))?;
    Ok(Json(KeysChanged {
        current_node: node.facts.id.clone(),
        operation,
        fingerprint: key.to_string(),
        complete: nodes.iter().all(|n| n.outcome.is_success()),
        nodes,
    }))
}

fn parse(order: KeysOrder) -> ApiResult<KeyringChange> {
    let bad = |why: String| ApiError::bad_request(why);
    let text = order.key.map(Zeroizing::new);
    let key = text.map(|text| GossipKey::from_base64(&text));
    let key = key.transpose().map_err(|e| bad(format!("key: {e}")))?;
    let name = order.fingerprint.map(|text| text.parse::<Fingerprint>());
    let name = name
        .transpose()
        .map_err(|e| bad(format!("fingerprint: {e}")))?;
    if let (Some(key), Some(name)) = (&key, name)
        && key.fingerprint() != name
    {
        return Err(bad("key and fingerprint name different keys".into()));
    }
    let named = name.or(key.as_ref().map(GossipKey::fingerprint));
    match (order.operation, key, named) {
        (KeyOperation::Install, Some(key), _) => Ok(KeyringChange::Install(key)),
        (KeyOperation::Install, Option::None, _) => {
            Err(bad("key: it is needed to install a key".into()))
        }
        (KeyOperation::Use, _, Some(name)) => Ok(KeyringChange::Use(name)),
        (KeyOperation::Remove, _, Some(name)) => Ok(KeyringChange::Remove(name)),
        (_, _, Option::None) => Err(bad("fingerprint: it is needed to select a key".into())),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use ringd_base::identity::IdentityStore;
    use ringd_node::{
        Node,
        access::Access,
        config::{Config, layers::Layers},
        lifecycle::state::State,
    };
    use ringmaster_shared::api::keys::KeyringInfo;
    use test_base::ids::id;

    use super::*;
    use crate::api::{
        query::{NoParameters, Query},
        state::ApiState,
    };

    /// Otherwise each of many concurrent requests would query all members again.
    #[tokio::test]
    async fn a_request_during_a_survey_waits_for_it() {
        let dir = tempfile::tempdir().expect("temp dir");
        let data = dir.path().display().to_string();
        let settings = [("node_id", "a"), ("data_dir", data.as_str())];
        let settings = settings.map(|(key, text)| (key.to_owned(), vec![text.to_owned()]));
        let config = Config::resolve(&Layers::of_flags(settings.into())).expect("valid");
        let identity = IdentityStore::open(dir.path(), &id("a")).expect("opens");
        let process = crate::fixtures::node::process(&config);
        let node = Node::new(
            config,
            identity,
            Option::None,
            Access::default(),
            State::Running,
            &process,
        );
        let state = ApiState::new(
            node.expect("starts"),
            crate::exec::Program::of_this_process(),
        );
        let api = &state.shared;
        let ask = || {
            list(
                State(state.node.clone()),
                State(api.clone()),
                Query(NoParameters {}),
            )
        };
        let names = |answer: Json<KeysResponse>| answer.0.nodes.len();
        let mut asking = Box::pin(api.keyrings.recent(std::future::pending()));
        assert!((&mut asking).now_or_never().is_none());
        assert!(ask().now_or_never().is_none());
        drop(asking);
        assert_eq!(names(ask().await), 1);
    }

    #[test]
    fn keys_do_not_agree_while_a_member_is_down_or_does_not_encrypt() {
        let ring = |primary: &str, keys: &[&str]| {
            Some(KeyringInfo {
                primary: primary.into(),
                keys: keys.iter().map(|key| (*key).to_owned()).collect(),
                verify_incoming: true,
                verify_outgoing: true,
            })
        };
        let ours = || ring("aa", &["aa", "bb"]);
        let cases = [
            (vec![ours()], true),
            (vec![ours(), ours(), ours()], true),
            (vec![ours(), ring("bb", &["aa", "bb"])], false),
            (vec![ours(), ring("aa", &["aa"])], false),
            (vec![ours(), Option::None], false),
            (vec![Option::None, ours()], false),
            (vec![Option::None, Option::None], false),
            (vec![], false),
        ];
        for (rings, want) in cases {
            let nodes: Vec<NodeKeys> = rings
                .into_iter()
                .enumerate()
                .map(|(n, keyring)| NodeKeys {
                    node_id: id(&format!("n{n}")),
                    keyring,
                    message: Option::None,
                })
                .collect();
            assert_eq!(agreed(&nodes), want, "{nodes:?}");
        }
    }
}
