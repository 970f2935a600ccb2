//! Gossip keys across the cluster: which member has which keys, and key changes on every member. The
//! commands travel over the connections between nodes, encrypted for one process of one node.
//!
//! Guarantees: a key becomes primary only when every member that is alive has reported that it has the
//! key, and is removed only when each has reported that it does not encrypt with it. A member that is
//! down keeps its keys, and can rejoin as long as the others still have one of them.

use std::{collections::BTreeSet, time::Duration};

use ringd_base::{events::Events, time::unix_ms};
use ringd_gossip::{
    claim,
    encryption::{Encryption, KeyringChange, KeyringChangeError, Purpose},
};
use ringd_rpc::{
    frames::{Fingerprint, KeyringState, RefusalCode, Request, Response},
    peers::Class,
};
use ringmaster_shared::{
    api::keys::{KeyOperation, KeyOutcome, KeyringInfo, NodeKeyOutcome, NodeKeys},
    event::{Details, Severity},
    id::NodeId,
    member::MemberStatus,
};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{membership::LocalMember, survey};

/// For one node to answer, which includes syncing its keyring to disk.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// No valid encrypted command is longer.
const COMMAND_BYTES_MAX: usize = 1024;

/// A key change for one node.
#[derive(Debug, Serialize, Deserialize)]
struct Command {
    /// Identifies the process that it is for.
    session: [u8; 16],
    change: KeyringChange,
}

/// A member and its keyring, as far as it is known.
#[derive(Debug, Clone)]
pub struct MemberKeyring {
    pub node: NodeId,
    pub state: Result<KeyringState, Missing>,
}

/// Why the keyring of a member is not known.
#[derive(Debug, Clone)]
pub enum Missing {
    /// It is down, or suspected and not answering.
    Down(String),
    /// It is considered alive and did not answer, so its keys are unknown.
    NoAnswer(String),
    /// It answers, but has no keyring.
    NoKeyring(String),
}

impl MemberKeyring {
    pub fn info(self) -> NodeKeys {
        let (keyring, message) = match self.state {
            Ok(state) => (Some(info(&state)), None),
            Err(Missing::Down(why) | Missing::NoAnswer(why) | Missing::NoKeyring(why)) => {
                (None, Some(why))
            }
        };
        NodeKeys {
            node_id: self.node,
            keyring,
            message,
        }
    }
}

fn info(state: &KeyringState) -> KeyringInfo {
    let mut keys: Vec<String> = state.keys.iter().map(ToString::to_string).collect();
    let primary = keys.first().cloned().unwrap_or_default();
    keys.sort_unstable();
    KeyringInfo {
        primary,
        keys,
        verify_incoming: state.verify_incoming,
        verify_outgoing: state.verify_outgoing,
    }
}

/// The keyring of this node.
pub fn state_of(encryption: &Encryption) -> KeyringState {
    let verify = encryption.verify();
    KeyringState {
        keys: encryption.fingerprints(),
        verify_incoming: verify.incoming,
        verify_outgoing: verify.outgoing,
        session: encryption.session(),
    }
}

/// The keyrings of all members by node id, without members that have left. A ring member that this
/// process has not heard of counts as down.
pub async fn query_keyrings(node: &LocalMember) -> Vec<MemberKeyring> {
    let own = MemberKeyring {
        node: node.facts.id.clone(),
        state: match &node.encryption {
            Some(encryption) => Ok(state_of(encryption)),
            None => Err(Missing::NoKeyring(NO_KEYRING.into())),
        },
    };
    let members = node
        .running()
        .map(|running| running.gossip.members())
        .unwrap_or_default();
    let others = members
        .iter()
        // the keys of a node that has left do not matter
        .filter(|m| m.state.id != node.facts.id && m.state.status != MemberStatus::Left)
        .map(|m| (m.state.id.clone(), m.state.status));
    let others: Vec<_> = others.collect();
    let ring = node.topology.current();
    let ring = ring.iter().flat_map(|ring| &ring.members);
    let unseen = unseen(
        ring.map(|m| &m.id),
        members.iter().map(|m| &m.state.id),
        &own.node,
    );
    let mut keyrings = survey::all(others, |(id, status)| ask(node, id, status)).await;
    keyrings.extend(unseen);
    keyrings.push(own);
    keyrings.sort_by(|a, b| a.node.cmp(&b.node));
    keyrings
}

/// Members of the ring that gossip does not know.
fn unseen<'a>(
    ring: impl Iterator<Item = &'a NodeId>,
    known: impl Iterator<Item = &'a NodeId>,
    own: &'a NodeId,
) -> Vec<MemberKeyring> {
    let known: BTreeSet<&NodeId> = known.chain([own]).collect();
    let missing = ring.filter(|id| !known.contains(id));
    let away = |id: &NodeId| MemberKeyring {
        node: id.clone(),
        state: Err(Missing::Down(
            "has not been heard of since this node started".into(),
        )),
    };
    missing.map(away).collect()
}

const NO_KEYRING: &str = "has no keyring: start it with gossip.keyring_file";

async fn ask(node: &LocalMember, id: NodeId, status: MemberStatus) -> MemberKeyring {
    let silent = |why: String| Err(unanswered(status, why));
    let state = match node.running() {
        Some(running) if status.is_reachable() => {
            let request = Request::Keyring;
            match running
                .peers
                .call(&id, Class::Control, 0, request, ANSWER_TIME)
                .await
            {
                Ok(Response::Keyring { state: Some(state) }) => Ok(state),
                Ok(Response::Keyring { state: None }) => Err(Missing::NoKeyring(NO_KEYRING.into())),
                Ok(_) => silent("unexpected answer".into()),
                Err(error) => silent(error.to_string()),
            }
        }
        _ => Err(Missing::Down(format!("is {}", status.as_str()))),
    };
    MemberKeyring { node: id, state }
}

/// What a missing answer means for a member with this status.
fn unanswered(status: MemberStatus, why: String) -> Missing {
    if status == MemberStatus::Alive {
        Missing::NoAnswer(why)
    } else {
        Missing::Down(why)
    }
}

/// Why the operation would cut members off, if it would.
pub fn objection(
    keyrings: &[MemberKeyring],
    operation: KeyOperation,
    key: Fingerprint,
) -> Option<String> {
    let those = |fits: &dyn Fn(&KeyringState) -> bool| {
        let names = keyrings.iter().filter(|h| h.state.as_ref().is_ok_and(fits));
        let names: Vec<&str> = names.map(|h| h.node.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    let known = match operation {
        KeyOperation::Install => return None,
        KeyOperation::Use => those(&|s| !s.keys.contains(&key))
            .map(|nodes| format!("key {key} is not installed on {nodes}: install it first")),
        KeyOperation::Remove => those(&|s| s.keys.first() == Some(&key))
            .map(|nodes| format!("key {key} is the primary of {nodes}: use another one first")),
    };
    known.or_else(|| unresponsive_members(keyrings))
}

/// Members that are alive but did not report their keys.
fn unresponsive_members(keyrings: &[MemberKeyring]) -> Option<String> {
    let silent = keyrings.iter().filter_map(|h| match &h.state {
        Err(Missing::NoAnswer(why)) => Some(format!("{} ({why})", h.node)),
        _ => None,
    });
    let silent: Vec<String> = silent.collect();
    (!silent.is_empty()).then(|| {
        format!(
            "considered alive, but did not report its keys: {}. Try again when it answers or is marked dead",
            silent.join(", ")
        )
    })
}

pub(crate) async fn apply_everywhere(
    node: &LocalMember,
    encryption: &Encryption,
    keyrings: Vec<MemberKeyring>,
    change: &KeyringChange,
) -> Vec<NodeKeyOutcome> {
    let me = &node.facts.id;
    // read before the change: commands are encrypted with a key that the other node has
    let ours = encryption.fingerprints();
    let own = match apply(encryption, &node.events, me, change.clone()).await {
        Ok(changed) => outcome(me, Ok(changed)),
        Err(why) => return vec![outcome(me, Err((KeyOutcome::Refused, why)))],
    };
    let others = keyrings.into_iter().filter(|h| h.node != *me);
    let ours = &ours;
    let mut outcomes = survey::all(others.collect(), |member| async move {
        let result = match member.state {
            Err(Missing::Down(why) | Missing::NoAnswer(why)) => Err((KeyOutcome::Unreachable, why)),
            Err(Missing::NoKeyring(why)) => Err((KeyOutcome::Refused, why)),
            Ok(state) => send_change(node, encryption, &member.node, &state, ours, change).await,
        };
        outcome(&member.node, result)
    })
    .await;
    outcomes.push(own);
    outcomes.sort_by(|a, b| a.node_id.cmp(&b.node_id));
    outcomes
}

/// Whether a member's keyring has changed, or how and why the change failed.
type Applied = Result<bool, (KeyOutcome, String)>;

fn outcome(member: &NodeId, result: Applied) -> NodeKeyOutcome {
    let (outcome, message) = match result {
        Ok(true) => (KeyOutcome::Done, None),
        Ok(false) => (KeyOutcome::Already, None),
        Err((outcome, why)) => (outcome, Some(why)),
    };
    NodeKeyOutcome {
        node_id: member.clone(),
        outcome,
        message,
    }
}

async fn send_change(
    node: &LocalMember,
    encryption: &Encryption,
    id: &NodeId,
    theirs: &KeyringState,
    ours: &[Fingerprint],
    change: &KeyringChange,
) -> Applied {
    let (Some(running), Some(cluster)) = (node.running(), node.identity.cluster_id()) else {
        return Err((KeyOutcome::Unreachable, "this node is not running".into()));
    };
    let Some(common) = ours.iter().find(|key| theirs.keys.contains(key)) else {
        let why = "holds none of this node's keys: give it the right gossip.keyring_file";
        return Err((KeyOutcome::Refused, why.into()));
    };
    let command = Command {
        session: theirs.session,
        change: change.clone(),
    };
    let about = associated_data(cluster.as_str(), &node.facts.id, id);
    let Some(encrypted) = encrypt(encryption, &about, *common, &command) else {
        return Err((KeyOutcome::Refused, "cannot encode the command".into()));
    };
    let (peers, request) = (&running.peers, Request::ChangeKeys { encrypted });
    let call = peers.call(id, Class::Control, 0, request, ANSWER_TIME);
    match call.await {
        Ok(Response::KeysChanged { changed }) => Ok(changed),
        Ok(Response::Refused { reason, .. }) => Err((KeyOutcome::Refused, reason)),
        Ok(_) => Err((KeyOutcome::Refused, "unexpected answer".into())),
        Err(error) => Err((KeyOutcome::Unreachable, error.to_string())),
    }
}

/// Encrypts the command with that key. It may contain a key, so it is encoded into a fixed buffer that
/// is zeroed afterwards.
fn encrypt(
    encryption: &Encryption,
    about: &[&[u8]],
    with: Fingerprint,
    command: &Command,
) -> Option<Vec<u8>> {
    let mut buffer = Zeroizing::new([0; COMMAND_BYTES_MAX]);
    let plain = postcard::to_slice(command, buffer.as_mut_slice()).ok()?;
    Some(encryption.encrypt_with(Purpose::Order, about, Some(with), plain))
}

/// The associated data of a command. It includes the sender: replay counters are kept by sender, and
/// only the connection says which node that is, so a replay under another name would pass.
fn associated_data<'a>(cluster: &'a str, from: &'a NodeId, to: &'a NodeId) -> [&'a [u8]; 3] {
    [
        cluster.as_bytes(),
        from.as_str().as_bytes(),
        to.as_str().as_bytes(),
    ]
}

/// Carries out a key change that `from` sent to this node.
pub async fn apply_remote_change(
    encryption: Option<&Encryption>,
    events: &Events,
    (cluster, me): (&str, &NodeId),
    from: &NodeId,
    encrypted: &[u8],
) -> Response {
    let refused = |code, reason: String| Response::Refused { code, reason };
    let keys = |reason: String| refused(RefusalCode::Keys, reason);
    let Some(encryption) = encryption else {
        return keys(NO_KEYRING.into());
    };
    if encrypted.len() > COMMAND_BYTES_MAX {
        return keys("the command is too long".into());
    }
    let about = associated_data(cluster, from, me);
    let decrypted = match encryption.open(Purpose::Order, &about, encrypted) {
        Ok(decrypted) => decrypted,
        Err(error) => return keys(format!("the command is {error}")),
    };
    // before the replay counter takes it for the latest generation of the sender
    if claim::is_too_far_ahead(decrypted.generation(), unix_ms()) {
        let why = "the command comes from a generation too far in the future: correct the clock of its node";
        return keys(why.into());
    }
    let Ok(command) = postcard::from_bytes::<Command>(&decrypted.plain) else {
        return keys("the command cannot be decoded".into());
    };
    if command.session != encryption.session()
        || !encryption.admit(Purpose::Order, from, &decrypted)
    {
        return keys("the command is a replay, or was meant for another process".into());
    }
    match apply(encryption, events, from, command.change).await {
        Ok(changed) => Response::KeysChanged { changed },
        Err(why) => refused(RefusalCode::Storage, why),
    }
}

/// Applies the change on this node, on a blocking thread because it waits for the disk.
async fn apply(
    encryption: &Encryption,
    events: &Events,
    by: &NodeId,
    change: KeyringChange,
) -> Result<bool, String> {
    let key = change.about();
    let (operation, what) = match &change {
        KeyringChange::Install(_) => (KeyOperation::Install, "installed"),
        KeyringChange::Use(_) => (KeyOperation::Use, "made the primary"),
        KeyringChange::Remove(_) => (KeyOperation::Remove, "removed"),
    };
    let encryption = encryption.clone();
    let changing = tokio::task::spawn_blocking(move || encryption.change(change));
    let changed = changing.await.map_err(|error| error.to_string())?;
    let changed = changed.map_err(|error: KeyringChangeError| error.to_string())?;
    if changed {
        let message = format!("gossip key {key} was {what}, as requested through {by}");
        let key = key.to_string();
        let details = Details::KeyringChanged { operation, key };
        events.report(&details, Severity::Info, None, message);
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use ringd_gossip::encryption::{GossipKey, Verify};

    use super::*;

    const ON: Verify = Verify {
        incoming: true,
        outgoing: true,
    };

    fn id(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    fn member(name: &str, keys: &[u8]) -> MemberKeyring {
        let state = if keys.is_empty() {
            Err(Missing::Down("is dead".into()))
        } else {
            Ok(state_of(&Encryption::for_tests(keys, ON, 1)))
        };
        MemberKeyring {
            node: id(name),
            state,
        }
    }

    /// Otherwise a key that it needs could be removed while it is down, without a warning.
    #[test]
    fn a_ring_member_that_gossip_does_not_know_counts_as_down() {
        let ring = ["a", "b", "c"].map(id);
        let found = unseen(ring.iter(), [id("b"), id("x")].iter(), &id("a"));
        let names: Vec<&str> = found.iter().map(|member| member.node.as_str()).collect();
        assert_eq!(names, ["c"]);
        assert!(matches!(found[0].state, Err(Missing::Down(_))));
        assert!(unseen(ring.iter(), ring.iter(), &id("a")).is_empty());
    }

    #[test]
    fn key_changes_that_would_split_the_cluster_are_refused() {
        let key = |n| GossipKey::new([n; 32]).fingerprint();
        let nodes = [member("a", &[1, 2]), member("b", &[1]), member("c", &[])];
        let check = |operation, n| objection(&nodes, operation, key(n));
        assert_eq!(check(KeyOperation::Install, 9), None);
        let lacks = check(KeyOperation::Use, 2).expect("b lacks it");
        assert!(lacks.contains("not installed on b"), "{lacks}");
        assert_eq!(
            check(KeyOperation::Use, 1),
            None,
            "a member that is down does not matter"
        );
        let primary = check(KeyOperation::Remove, 1).expect("it is in use");
        assert!(primary.contains("primary of a, b"), "{primary}");
        assert_eq!(check(KeyOperation::Remove, 2), None);
    }

    /// It may have none of the keys that the others would encrypt with afterwards.
    #[test]
    fn an_alive_member_that_does_not_answer_blocks_the_change() {
        let key = |n| GossipKey::new([n; 32]).fingerprint();
        let asked = |status| {
            let state = Err(unanswered(status, "no answer within 3 s".into()));
            [
                member("a", &[2, 1]),
                MemberKeyring {
                    node: id("b"),
                    state,
                },
            ]
        };
        for (operation, n, blocks) in [
            (KeyOperation::Install, 3, false),
            (KeyOperation::Use, 2, true),
            (KeyOperation::Remove, 1, true),
        ] {
            let alive = objection(&asked(MemberStatus::Alive), operation, key(n));
            assert_eq!(alive.is_some(), blocks, "{operation:?}");
            assert!(alive.is_none_or(|why| why.contains("b (no answer within 3 s)")));
            // a suspected member counts as down
            let suspected = objection(&asked(MemberStatus::Suspected), operation, key(n));
            assert_eq!(suspected, None, "{operation:?}");
        }
    }

    #[tokio::test]
    async fn a_command_counts_once_for_its_process_and_needs_a_shared_key() {
        let (a, b) = (
            Encryption::for_tests(&[1], ON, 1),
            Encryption::for_tests(&[1], ON, 2),
        );
        let other = Encryption::for_tests(&[7], ON, 3);
        let events = Events::new(id("b"));
        let new = GossipKey::new([2; 32]);
        let encrypted = |by: &Encryption, session, to: &[u8]| {
            let command = Command {
                session,
                change: KeyringChange::Install(new.clone()),
            };
            encrypt(by, &[b"c", b"a", to], by.fingerprints()[0], &command).expect("encodes")
        };
        let give_as = async |from: &str, encrypted: Vec<u8>| match apply_remote_change(
            Some(&b),
            &events,
            ("c", &id("b")),
            &id(from),
            &encrypted,
        )
        .await
        {
            Response::KeysChanged { changed } => Ok(changed),
            Response::Refused { reason, .. } => Err(reason),
            other => panic!("{other:?}"),
        };
        let give = async |encrypted| give_as("a", encrypted).await;
        assert!(
            give(encrypted(&other, b.session(), b"b")).await.is_err(),
            "another key"
        );
        assert!(
            give(encrypted(&a, [0; 16], b"b")).await.is_err(),
            "another process"
        );
        assert!(
            give(encrypted(&a, b.session(), b"z")).await.is_err(),
            "another node"
        );
        let far = unix_ms() + 2 * 365 * 24 * 3600 * 1000;
        let ahead = Encryption::for_tests(&[1], ON, far);
        let why = give(encrypted(&ahead, b.session(), b"b")).await;
        assert!(why.is_err_and(|why| why.contains("future")));
        let good = encrypted(&a, b.session(), b"b");
        assert_eq!(
            give(good.clone()).await,
            Ok(true),
            "the refused generation is not remembered"
        );
        assert!(give(good.clone()).await.is_err(), "a replay");
        assert!(
            give_as("zz", good).await.is_err(),
            "a replay under another name"
        );
        assert_eq!(give(encrypted(&a, b.session(), b"b")).await, Ok(false));
        assert_eq!(b.fingerprints()[1], new.fingerprint());
        let reported = events.newest(10);
        assert_eq!(reported.len(), 1, "{reported:?}");
        assert!(!format!("{reported:?}").contains(&*new.to_base64()));
    }
}
