//! The format of `identity.json`, and its atomic replacement.
//!
//! An envelope of format and checksum around a human-readable body. A crash leaves the old file or
//! the new one.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use ringmaster_shared::{
    api::health::ProcessInfo,
    id::{ClusterId, DirectoryId, Epoch, Generation, NodeId},
    topology::{ChangeKind, Topology, Transition},
};
use serde::{Deserialize, Serialize, Serializer, ser};
use serde_json::value::{RawValue, Value, to_raw_value};

use super::{
    AcceptorState, ClusterMerge, Departure, FoundingClaim, IdentityError, LogPosition, Move,
    Opening, REMEMBERED_MAX, RememberedMember, Successor, spare,
};
use crate::failpoints::broken;
use crate::permissions;

pub(super) const FILE_NAME: &str = "identity.json";
/// The [`spare`]. Every release tolerates and overwrites a file of this name.
pub(super) const TEMP_NAME: &str = "identity.json.tmp";
/// The data format. See `migration` for the older ones.
const FORMAT: u32 = 6;
/// Larger files are refused; two topologies of 32768 partitions stay below.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Everything that outlives the process.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Persisted {
    pub node_id: NodeId,
    /// The version that opened this directory last. Older ones drop the field.
    #[serde(default)]
    pub opened_by: String,
    /// The last epoch that was stored in an older data format, until the node is at a later one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migrated_epoch: Option<Epoch>,
    /// Data formats 1 and 2 have none.
    #[serde(default = "random_directory")]
    pub directory: DirectoryId,
    /// Another directory has taken the place of this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Successor>,
    /// The oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Move>,
    /// Where a later copy of this directory was found running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<String>,
    /// See `rpc/src/lineage.rs`.
    #[serde(
        default,
        skip_serializing_if = "Value::is_null",
        serialize_with = "one_line"
    )]
    pub lineage: Value,
    /// See `log_positions`.
    #[serde(default, serialize_with = "one_line")]
    pub openings: Vec<Opening>,
    /// Where each replica's log ended when it had stored the tombstones that this node has dropped.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stored_tombstones: BTreeMap<NodeId, LogPosition>,
    /// The address of a member of another cluster whose ring lists this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_by: Option<String>,
    /// No process of this node has used a higher generation.
    #[serde(rename = "generation")]
    pub leased_generation: Generation,
    pub cluster_id: Option<ClusterId>,
    pub actor_epoch: u64,
    /// No dot of this actor has a higher counter.
    pub dots_leased_to: u64,
    /// Each dot of this actor is on a write quorum, or on no replica.
    #[serde(default)]
    pub writes_resolved: bool,
    /// Upper bound of the timestamps that ran ahead of the wall clock, Unix ms.
    #[serde(default)]
    pub clock_bound: u64,
    /// No promise of a ballot has a later round.
    #[serde(default)]
    pub ballot_bound: u64,
    pub needs_refill: bool,
    /// Writes that this node acknowledged up to this epoch may be lost.
    #[serde(default)]
    pub lost_through: Epoch,
    /// A store was opened in this data directory before.
    #[serde(default)]
    pub had_store: bool,
    /// Which store; those of data formats 1 and 2 have no ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<DirectoryId>,
    /// The stores that it had before in this cluster, the oldest first. One returns if its volume is mounted again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_stores: Vec<DirectoryId>,
    /// Without it, the store's file `last-entry` may be stale: an older release has used the store since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_last_entry: bool,
    /// What the store lacks although the node serves it, until the operator accepts that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<String>,
    /// When the node last began to serve without acknowledged writes, Unix ms. It stays after the operator has accepted that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_at: Option<u64>,
    pub filled_epoch: Epoch,
    /// The lost acceptor state may include votes on top of epochs up to this one; `Epoch::MAX`
    /// while no limit is known.
    #[serde(default)]
    pub abstain_through: Epoch,
    /// This node was a full member of this cluster (not only joining).
    #[serde(default)]
    pub was_member: bool,
    /// In the last topology that contained this node, it was leaving as requested.
    #[serde(default)]
    pub was_leaving: bool,
    pub remembered: Vec<RememberedMember>,
    /// How the other members were started, for when they are down.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub processes: BTreeMap<NodeId, ProcessInfo>,
    /// This node has refused connections without TLS, so it must not start without being told.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub access_enforced: bool,
    /// The progress of a merge into another cluster.
    #[serde(default)]
    pub adopting: Option<ClusterMerge>,
    /// The cluster that this node left for the current one.
    #[serde(default, rename = "given_up")]
    pub previous_cluster: Option<ClusterId>,
    /// Set once this directory was turned into one of a copied cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<String>,
    /// The founding claim that this node supports while it belongs to no cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<FoundingClaim>,
    // `deserialize_with` makes a missing field an error
    #[serde(serialize_with = "one_line", deserialize_with = "Option::deserialize")]
    pub topology: Option<Topology>,
    #[serde(serialize_with = "one_line", deserialize_with = "Option::deserialize")]
    pub acceptor: Option<AcceptorState>,
}

impl Persisted {
    pub(super) fn first(node_id: NodeId, now_ms: u64) -> Self {
        Self {
            node_id,
            opened_by: String::new(),
            migrated_epoch: None,
            directory: random_directory(),
            successor: None,
            moves: Vec::new(),
            moved_to: None,
            lineage: Value::Null,
            openings: Vec::new(),
            stored_tombstones: BTreeMap::new(),
            missed_by: None,
            leased_generation: 0,
            cluster_id: None,
            actor_epoch: if broken("reuse-actor") { 1 } else { now_ms },
            dots_leased_to: 0,
            writes_resolved: true,
            clock_bound: 0,
            ballot_bound: 0,
            needs_refill: false,
            lost_through: 0,
            had_store: false,
            store: None,
            earlier_stores: Vec::new(),
            keeps_last_entry: false,
            loss: None,
            lost_at: None,
            filled_epoch: 0,
            abstain_through: 0,
            was_member: false,
            was_leaving: false,
            remembered: Vec::new(),
            processes: BTreeMap::new(),
            access_enforced: false,
            adopting: None,
            previous_cluster: None,
            copy: None,
            founding: None,
            topology: None,
            acceptor: None,
        }
    }

    /// Moves to a committed topology and records this node's membership in it. Drops acceptor state
    /// for earlier epochs, which cannot decide anything.
    pub(super) fn go_by(&mut self, ring: &Topology) {
        // the previous one too: the oldest files do not record the membership
        if let Some(before) = self.topology.replace(ring.clone()) {
            self.note_membership(&before);
            // partitions that were bootstrapped stay so while the change goes on
            if ring.continues_change_of(&before)
                && Some(self.filled_epoch) == before.filling_epoch()
            {
                self.filled_epoch = ring.filling_epoch().unwrap_or_default();
            }
        }
        self.note_membership(ring);
        self.migrated_epoch.take_if(|epoch| *epoch < ring.epoch);
        let outdated = |a: &AcceptorState| a.base_epoch < ring.epoch;
        if self.acceptor.as_ref().is_some_and(outdated) {
            self.acceptor = None;
        }
    }

    /// Switching clusters also drops the topology and acceptor state of the old one.
    pub(super) fn move_to(&mut self, id: ClusterId) {
        if self.cluster_id.as_ref() != Some(&id) {
            self.topology = None;
            self.acceptor = None;
            self.migrated_epoch = None;
            self.filled_epoch = 0;
            self.was_member = false;
            self.was_leaving = false;
            self.founding = None;
            self.missed_by = None;
            self.earlier_stores.clear();
            (self.moves, self.moved_to) = (Vec::new(), None);
            self.cluster_id = Some(id);
        }
    }

    pub(super) fn note_membership(&mut self, ring: &Topology) {
        let id = &self.node_id;
        if ring.contains(id) && !ring.is_joining(id) {
            let leaves = |t: &Transition| t.kind == ChangeKind::Leave;
            self.was_leaving = ring.is_leaving(id) && ring.transition.iter().any(leaves);
            self.was_member = true;
        }
    }

    pub(super) fn departure(&self) -> Option<Departure> {
        let ring = self.topology.as_ref()?;
        let gone = self.was_member && !ring.contains(&self.node_id);
        gone.then(|| Departure {
            cluster_id: ring.cluster_id.clone(),
            epoch: ring.epoch,
            as_asked: self.was_leaving,
        })
    }

    /// The committed one, and the accepted one.
    fn topologies(&self) -> impl Iterator<Item = &Topology> {
        let accepted = self.acceptor.as_ref().and_then(|a| a.accepted.as_ref());
        self.topology.iter().chain(accepted.map(|(_, t)| t))
    }

    pub(super) fn topologies_mut(&mut self) -> impl Iterator<Item = &mut Topology> {
        let accepted = self.acceptor.iter_mut().flat_map(|a| &mut a.accepted);
        self.topology.iter_mut().chain(accepted.map(|(_, t)| t))
    }

    /// Why the fields are inconsistent, if they are.
    fn contradiction(&self) -> Option<String> {
        for t in self.topologies() {
            if !t.is_well_formed() {
                return Some(format!("its topology of epoch {} is malformed", t.epoch));
            }
            if self.cluster_id.as_ref() != Some(&t.cluster_id) {
                return Some(format!(
                    "its topology belongs to another cluster, {}",
                    t.cluster_id
                ));
            }
        }
        let pushing = matches!(self.adopting, Some(ClusterMerge::Pushing(_)));
        if pushing && self.cluster_id.is_some() {
            return Some("it has a cluster ID, but the node has left its cluster".into());
        }
        if self.remembered.len() > REMEMBERED_MAX {
            return Some("it lists too many remembered members".into());
        }
        None
    }
}

pub(super) fn random_directory() -> DirectoryId {
    DirectoryId::new(rand::random())
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    format: u32,
    /// CRC-32 of the text of `identity`, hex.
    #[serde(default)]
    checksum: String,
    identity: Box<RawValue>,
}

/// The part that all formats share.
#[derive(Deserialize)]
struct FormatOnly {
    format: u32,
}

/// The format of the identity in a data directory, if there is one.
pub fn format_of(data_dir: &Path) -> Option<u32> {
    let text = fs::read(data_dir.join(FILE_NAME)).ok()?;
    let envelope: FormatOnly = serde_json::from_slice(&text).ok()?;
    Some(envelope.format)
}

pub(super) struct IdentityFile {
    dir: PathBuf,
    path: PathBuf,
}

impl IdentityFile {
    pub(super) fn in_dir(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            path: dir.join(FILE_NAME),
        }
    }

    /// `None` when there is no file yet.
    pub(super) fn read(&self) -> Result<Option<Persisted>, IdentityError> {
        let bytes = match fs::metadata(&self.path) {
            Ok(meta) if meta.len() > FILE_BYTES_MAX => {
                return Err(self.damaged(format!("it is {} bytes long", meta.len())));
            }
            Ok(_) => fs::read(&self.path),
            Err(why) => Err(why),
        };
        match bytes {
            Ok(bytes) => self.decode(&bytes).map(Some),
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(why) => Err(IdentityError::Read {
                file: self.path.clone(),
                why: permissions::explained(&self.path, why),
            }),
        }
    }

    /// Whether the spare shows that this directory has leased later dots than `current` knows of. So `current` is from
    /// an older copy of the file, or a crash has interrupted its replacement.
    pub(super) fn is_behind_spare(&self, current: &Persisted) -> bool {
        let spare = Self {
            dir: self.dir.clone(),
            path: self.dir.join(TEMP_NAME),
        };
        let lease = |state: &Persisted| (state.actor_epoch, state.dots_leased_to);
        matches!(spare.read(), Ok(Some(spare)) if lease(&spare) > lease(current))
    }

    fn decode(&self, bytes: &[u8]) -> Result<Persisted, IdentityError> {
        let not_json = |why: serde_json::Error| self.damaged(why.to_string());
        let FormatOnly { format } = serde_json::from_slice(bytes).map_err(not_json)?;
        if format > FORMAT {
            return Err(IdentityError::NewerFormat {
                file: self.path.clone(),
                found: format,
                known: FORMAT,
            });
        }
        let envelope: Envelope = serde_json::from_slice(bytes).map_err(not_json)?;
        let body = envelope.identity.get();
        if checksum(body) != envelope.checksum {
            return Err(self.damaged("its checksum does not match (damaged or edited)"));
        }
        let mut persisted: Persisted = serde_json::from_str(body).map_err(not_json)?;
        persisted.migrate();
        match persisted.contradiction() {
            Some(why) => Err(self.damaged(why)),
            None => Ok(persisted),
        }
    }

    fn damaged(&self, why: impl Into<String>) -> IdentityError {
        IdentityError::Damaged {
            file: self.path.clone(),
            why: why.into(),
        }
    }

    /// Returns once the new file is durable.
    pub(super) fn write(&self, persisted: &Persisted) -> Result<(), IdentityError> {
        let text = encode(persisted).map_err(|why| self.not_written(why.into()))?;
        spare::replace(&self.dir, FILE_NAME, TEMP_NAME, &text).map_err(|why| self.not_written(why))
    }

    pub(super) fn not_written(&self, why: io::Error) -> IdentityError {
        IdentityError::Write {
            file: self.path.clone(),
            why: permissions::explained(&self.dir, why),
        }
    }
}

fn encode(persisted: &Persisted) -> Result<String, serde_json::Error> {
    let body = serde_json::to_string_pretty(persisted)?;
    let envelope = Envelope {
        format: FORMAT,
        checksum: checksum(&body),
        identity: RawValue::from_string(body)?,
    };
    let mut text = serde_json::to_string_pretty(&envelope)?;
    text.push('\n');
    Ok(text)
}

fn checksum(body: &str) -> String {
    format!("{:08x}", crc32fast::hash(body.as_bytes()))
}

/// Tables on one line: thousands of lines of one number each would make the file unreadable.
fn one_line<S: Serializer>(value: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    let raw = to_raw_value(value).map_err(ser::Error::custom)?;
    raw.serialize(serializer)
}
