//! Collects what [`preflight`] decides from: the files, the binary on disk and the other members.

use std::{
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    time::Duration,
};

use futures_util::future::{BoxFuture, join_all};
use ringd_base::{
    failure::Failure,
    identity::{IdentityStore, Recorded},
};
use ringd_gossip::encryption;
use ringmaster_shared::{api::health::ConfigFileStatus, id::NodeId, member::Lifecycle};
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

use crate::{
    Node,
    access::Access,
    config::{Config, ConfigFile, seeds},
    data_dir::{STORE_DIR, blocking, restore_identity_file, verdict_at},
    lifecycle::{
        judge::{Expected, Verdict},
        next_step::{Known, Step},
        preflight::{self, Changes, Check},
        start_report::{Start, data_directory_at, inode_at},
    },
    membership::duplicates,
};

/// For a connection to this node itself.
const CONNECT_TIME: Duration = Duration::from_secs(2);

/// The settings on which [`try_settings`] depends. It reads files, so a status runs it only while one of these is edited.
const TRIED_SETTINGS: [&str; 7] = [
    "bind",
    "tls_dir",
    "tokens_file",
    "enforce_access",
    "gossip.keyring_file",
    "gossip.verify_incoming",
    "gossip.verify_outgoing",
];

/// The binary that a restart would execute.
pub trait NextBinary: Sync {
    /// Runs its `--check`. Fails with the reason why it would end at once.
    fn check<'a>(&'a self, config: &'a Config) -> BoxFuture<'a, Result<Start, String>>;
}

/// What the data directory records, and how a start with these seeds would begin. Changes nothing.
pub fn first_step(
    config: &Config,
    seeds: Vec<String>,
    was_member: bool,
) -> Result<(Recorded, Step), Failure> {
    let recorded = IdentityStore::check(&config.data_dir, &config.node_id, config.copy.as_deref())?;
    let known = Known::new(config, recorded.clone(), seeds, was_member);
    let step = preflight::start(&known).map_err(|refusal| refusal.failure(config))?;
    Ok((recorded, step))
}

/// Tests the address, and reads the files that the settings name. `was_enforced`: access, in the last run.
pub fn try_settings(config: &Config, was_enforced: bool) -> Result<Access, Failure> {
    // any port shows whether this machine has the address
    TcpListener::bind((config.bind, 0)).map_err(|error| {
        Failure::Failed(format!(
            "--bind {}: cannot listen there: {error}",
            config.bind
        ))
    })?;
    let keyring = config.encryption.keyring_file.as_deref();
    let has_keys = encryption::check_files(keyring, &config.data_dir);
    let has_keys = has_keys.map_err(|e| Failure::Usage(e.to_string()))?;
    Access::open(config, has_keys, was_enforced)
}

/// [`Config::file_status`], with the error of [`try_settings`] for an edit that concerns it.
pub fn config_file(node: &Node) -> Option<ConfigFileStatus> {
    let mut status = node.config.file_status()?;
    let is_tried = |key: &String| TRIED_SETTINGS.contains(&key.as_str());
    if status.error.is_none() && status.changed.iter().any(is_tried) {
        let next = node.config.reloaded();
        let tried = next.and_then(|next| try_settings(&next, node.access.is_enforced()));
        status.error = tried.err().map(|failure| failure.to_string());
    }
    Some(status)
}

pub fn changes(node: &Node) -> Changes {
    let (config, stage) = (&node.config, node.stage());
    let store = stage.store();
    Changes {
        has_failed_restart: node.restarted.failure.is_some(),
        binary: node.program.is_replaced(),
        settings: config
            .file()
            .is_some_and(ConfigFile::has_changed_for_member),
        directory: inode_at(&config.data_dir) != node.start.directory,
        store: store.and_then(|store| store.needs_reopening(&config.data_dir.join(STORE_DIR))),
    }
}

/// For a node that runs, or is in standby.
pub async fn check(node: &Node, binary: &dyn NextBinary) -> Check {
    // the shutdown would do this too, so the check must not fail for it
    restore_identity_file(&node.identity, node.stage().store()).await;
    let next = binary.check(&node.config).await;
    let mut check = check_of_files(&node.start, &node.config, next, false);
    check.is_replicated = node.identity.recorded().is_replicated;
    check.untrusted = node.access.restart_would_cut_off();
    if let Ok(next) = &check.next
        && next.advertise != check.own.advertise
        && check.own.moves_to(next).is_none()
    {
        let probe = timeout(CONNECT_TIME, leads_to_node(node, next));
        check.is_misadvertised = probe.await != Ok(true);
    }
    if let Ok(next) = &check.next {
        let (dir, id, expected) = (
            PathBuf::from(&next.data_dir),
            node.facts.id.clone(),
            expected(node),
        );
        let judging = blocking("judging the store", move || {
            let identity = IdentityStore::check(&dir, &id, None).unwrap_or_default();
            verdict_at(&dir, &identity, &expected)
        });
        check.verdict = judging.await.unwrap_or_default();
        // it takes time, and does not matter otherwise
        if check.verdict != Verdict::Current || next.directory != check.own.directory {
            check.has_replicas = has_replicas(node).await;
        }
    }
    check
}

/// Whether the node could continue with the store at its path.
pub async fn has_current_store(node: &Node) -> bool {
    let (dir, identity, expected) = (
        node.config.data_dir.clone(),
        node.identity.recorded(),
        expected(node),
    );
    let judging = blocking("judging the store", move || {
        verdict_at(&dir, &identity, &expected)
    });
    judging.await.unwrap_or_default() == Verdict::Current
}

/// What the next store of this node should have.
pub fn expected(node: &Node) -> Expected {
    let cluster = node.identity.cluster_id();
    match node.stage().store() {
        Some(store) => Expected {
            cluster,
            store: node.identity.store_id(),
            lsn: store.last_lsn(),
            closed_table_bytes: None,
        },
        None => Expected {
            cluster,
            ..node.restarted.expected.clone()
        },
    }
}

/// Whether the members would reach this node at the new address of `next`, as far as this machine can tell.
async fn leads_to_node(node: &Node, next: &Start) -> bool {
    let resolve = async |address: &str| -> Vec<SocketAddr> {
        lookup_host(address).await.into_iter().flatten().collect()
    };
    let (old, new) = (
        resolve(&node.config.advertise).await,
        resolve(&next.advertise).await,
    );
    let is_loopback = |all: &[SocketAddr]| all.iter().all(|at| at.ip().is_loopback());
    let others = other_members(node);
    if others.contains(&next.advertise) {
        return false;
    }
    if !others.is_empty() && is_loopback(&new) && !is_loopback(&old) {
        // Debian resolves the machine's own name to 127.0.1.1, but other machines get its public address
        return is_machine_name(&next.advertise) && new.iter().any(|at| at.port() == next.port);
    }
    new.iter()
        .any(|at| seeds::leads_here(*at, next.bind, next.port))
        || TcpStream::connect(&new[..]).await.is_ok()
}

/// Whether the host of `HOST:PORT` is a name that other machines may resolve differently.
fn is_machine_name(address: &str) -> bool {
    let mut labels = address.split(['.', ':']);
    address.parse::<SocketAddr>().is_err()
        && !labels.any(|label| label.eq_ignore_ascii_case("localhost"))
}

/// See [`Check::has_replicas`]. The node asks again when it has stopped. So of several nodes that leave their directories
/// at once, at most one finds that the others serve.
pub async fn has_replicas(node: &Node) -> bool {
    if node.identity.cluster_id().is_none() && node.identity.adopting().is_none() {
        // it has no data to leave behind
        return true;
    }
    let is_replicated = node.identity.recorded().is_replicated;
    let others = other_members(node);
    let answers = join_all(others.iter().map(|at| duplicates::node_at(node, at))).await;
    // in standby, there is no gossip
    let members = node.running().map(|running| running.gossip.members());
    let serves = |id: &NodeId| {
        let mut states = members
            .iter()
            .flat_map(|all| all.iter())
            .map(|member| &member.state);
        !states.any(|state| state.id == *id && state.lifecycle != Lifecycle::Serving)
    };
    is_replicated && answers.iter().all(|id| id.as_ref().is_some_and(serves))
}

/// For a node that has stopped. It keeps the verdict from before.
pub fn check_of_files(
    own: &Start,
    config: &Config,
    next: Result<Start, String>,
    has_replicas: bool,
) -> Check {
    Check {
        own: own.clone(),
        at_own_path: data_directory_at(&config.data_dir),
        next,
        verdict: Verdict::Current,
        is_replicated: has_replicas,
        is_misadvertised: false,
        has_replicas,
        untrusted: None,
    }
}

/// The addresses of the other members of the ring.
pub fn other_members(node: &Node) -> Vec<String> {
    let ring = node.topology.current();
    let members = ring.iter().flat_map(|ring| &ring.members);
    let others = members.filter(|member| member.id != node.facts.id);
    others.map(|member| member.address.clone()).collect()
}
