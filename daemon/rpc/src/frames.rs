//! Messages between nodes on the pipelined binary connections.
//!
//! A frame is length-delimited (u32, big endian) postcard. A request carries an ID, the sender's
//! epoch and its timeout. Responses repeat the ID and may arrive in any order.

mod batch;
#[cfg(test)]
mod encoding_tests;
mod fingerprint;
mod formation;
mod member;
mod register;
mod views;
mod watch;

use std::sync::Arc;

use ringd_base::identity::LogPosition;
use ringmaster_shared::{
    clock::Hlc,
    id::{ClusterId, Epoch, NodeId, PartitionId},
    key::Key,
    proposal::{Proposal, WriteBallot},
    topology::Topology,
    version::{ListedKey, Record, RecordVersion},
};
use serde::{Deserialize, Serialize};

pub use self::{
    batch::BatchAnswer,
    fingerprint::{FINGERPRINT_BYTES, Fingerprint},
    formation::{ADDRESSES_MAX, FormationRequest, FormationResponse, Signed, Standing},
    member::MemberState,
    register::{RegisterReply, RegisterRequest},
    views::{SeenMember, ViewDiff, ViewDigest},
    watch::KeyFilter,
};

/// Largest frame either side accepts, bytes. A record of several siblings of 1 MiB must fit.
pub const FRAME_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Name and version of this protocol in the HTTP upgrade.
pub const PROTOCOL: &str = "ringmaster-peer/1";

/// The sender borrows its request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RequestFrame<R = Request> {
    pub id: u64,
    /// 0 where the epoch does not matter.
    pub epoch: Epoch,
    /// The sender's timeout in milliseconds.
    pub deadline_ms: u32,
    pub request: R,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResponseFrame {
    pub id: u64,
    pub response: Response,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Request {
    /// Probe over TCP, for when UDP fails.
    Ping,
    /// Join request of a new or returning node. The proof shows that it holds a gossip key
    /// (`gossip/encryption/joining.rs`); empty without encryption.
    Join {
        member: MemberState,
        proof: Vec<u8>,
    },
    /// A push/pull request of gossip, in its own envelope, which may be encrypted
    /// (`gossip/wire.rs`).
    Gossip {
        message: Vec<u8>,
    },
    /// The receiver's member list.
    Members,
    FetchTopology,
    PushTopology {
        topology: Topology,
    },
    /// Asks whether the receiver has settled this epoch and bootstrapped the partitions it gains.
    TopologyProgress {
        epoch: Epoch,
    },
    Register(RegisterRequest),
    /// Epoch-checked. Reads the version of a key without its values.
    ReadVersion {
        key: Key,
    },
    /// Epoch-checked. Reads the whole record.
    ReadRecord {
        key: Key,
    },
    /// Epoch-checked. Merges this record and syncs it before answering. `issued` is the sender's
    /// clock when the operation began. A write issued before the partition's GC watermark is
    /// refused: the tombstone that covers it may be gone (`docs/design/tombstones.md`).
    Write {
        key: Key,
        record: Record,
        issued: Hlc,
    },
    /// Merges records and skips stale ones.
    ///
    /// - Hints have epoch 0 and `issued` 0: each record is judged by its oldest sibling.
    /// - Repair is epoch-checked, because a node that was down may hold records it is no longer a
    ///   replica of. `issued` is when the sender began to compare, as in `Write`.
    Merge {
        entries: Vec<(Key, Record)>,
        issued: Hlc,
    },
    /// Epoch-checked, sent to every member. For each tombstone (key and fingerprint of the whole
    /// record): what the receiver holds, and whether it has a pending hint for the key.
    TombstoneCheck {
        partition: PartitionId,
        keys: Vec<(Key, u64)>,
    },
    /// Epoch-checked. All replicas had confirmed these tombstones by `gc_watermark`, the new GC watermark.
    /// The receiver removes those that are unchanged, and refuses all writes issued up to the
    /// watermark.
    TombstoneDrop {
        partition: PartitionId,
        keys: Vec<(Key, u64)>,
        gc_watermark: Hlc,
    },
    /// Epoch-checked, and only once the epoch is settled. One page of a partition, to bootstrap a
    /// new replica.
    Scan {
        partition: PartitionId,
        after: Option<Key>,
        max_bytes: u32,
    },
    /// The root digests of these partitions.
    DigestRoots {
        partitions: Vec<PartitionId>,
    },
    /// The branch digests of one partition.
    DigestBranches {
        partition: PartitionId,
    },
    /// The leaf digests under these branches, branch by branch.
    DigestLeaves {
        partition: PartitionId,
        branches: Vec<u16>,
    },
    /// Keys and fingerprints of these leaves.
    LeavesVersions {
        partition: PartitionId,
        leaves: Vec<u16>,
    },
    FetchRecords {
        keys: Vec<Key>,
    },
    /// The receiver's gossip keys, by fingerprint.
    Keyring,
    /// An encrypted order to change the gossip keys, see `node/keys.rs`.
    ChangeKeys {
        encrypted: Vec<u8>,
    },
    ListKeys {
        partitions: Vec<PartitionId>,
        prefix: String,
        after: Option<String>,
        limit: u32,
    },
    /// The receiver's view of all members, for `/api/v1/observations`. `marks` describe the
    /// sender's view, so that only differences are returned.
    Observe {
        marks: ViewDigest,
    },
    /// Sent while clusters form or merge.
    Formation(FormationRequest),
    /// Epoch-checked. Promises to accept no proposal for the key with a lower ballot, and answers what is
    /// stored and proposed.
    Prepare {
        key: Key,
        ballot: WriteBallot,
        /// Always true: the answer has the values that are stored.
        whole: bool,
    },
    /// Epoch-checked, and only once the epoch is settled. One page of the open proposals of a partition,
    /// for a replica that copies it.
    Proposals {
        partition: PartitionId,
        after: Option<Key>,
    },
    /// Epoch-checked. Accepts this, and syncs it before answering. `issued` as in
    /// `Write`.
    Propose {
        key: Key,
        proposal: Proposal,
        issued: Hlc,
    },
    /// Probes a path with a large message in both directions.
    Echo {
        padding: String,
    },
    /// For `/api/v1/figures`.
    Figures,
    /// A `ReadVersion` of each key, or with `whole` a `ReadRecord`.
    ReadBatch {
        keys: Vec<Key>,
        whole: bool,
    },
    /// A `Write` of each entry, with one sync.
    WriteBatch {
        entries: Vec<(Key, Arc<Record>)>,
        issued: Hlc,
    },
    /// Epoch-checked when it is answered. The matching keys that changed after `cursor`. Without any, the receiver
    /// waits up to `hold_ms`, or until the next request of this `caller`.
    Changes {
        /// Random, for one process.
        caller: u64,
        cursor: Option<(u64, u64)>,
        filter: Arc<KeyFilter>,
        hold_ms: u32,
    },
    /// Epoch-checked. The first `limit` keys of a prefix with their fingerprints, tombstones included, partition by
    /// partition. `after` is a key of the first partition.
    ScanVersions {
        partitions: Vec<PartitionId>,
        prefix: String,
        after: Option<Key>,
        limit: u32,
    },
    /// The receiver's wall clock.
    Clock,
    /// Epoch-checked. Promises all rounds up to this one, for all keys. From a node that merges into this cluster.
    /// The node repeats it during its push, which postpones tombstone GC.
    PromiseAll {
        round: u64,
    },
    /// A `Prepare` of each entry, with whole records.
    PrepareGroup {
        entries: Vec<(Key, WriteBallot)>,
    },
    /// A `Propose` of each entry, with one sync.
    ProposeGroup {
        entries: Vec<(Key, WriteBallot, Arc<Record>)>,
        issued: Hlc,
    },
    /// As `WriteBatch`, for single requests or for a background job.
    WriteGroup {
        entries: Vec<(Key, Arc<Record>)>,
        issued: Hlc,
        is_background: bool,
    },
    /// What applications do on the receiver: a `Question` of `node/usage/members.rs`. In JSON, so that it may gain
    /// fields.
    Usage {
        json: String,
    },
    /// The source of a script that the receiver's Redis port has loaded.
    Script {
        digest: String,
    },
    /// The sender has the receiver's node ID, and has moved from its address to this one.
    Moved {
        address: String,
        epoch: Epoch,
        /// The last entry that the receiver's log had at the move. `None` if the sender cannot take its place.
        lsn: Option<u64>,
    },
    /// A `WriteGroup` of the receiver's open proposals with these ballots, which the sender has accepted too. Other keys
    /// are skipped.
    Commit {
        entries: Vec<(Key, WriteBallot)>,
        issued: Hlc,
    },
    /// Where the receiver's log ends.
    LogPosition,
    /// Epoch-checked, before a `TombstoneDrop`. The receiver saves at which positions the replicas had stored those
    /// tombstones.
    TombstonesStored {
        positions: Vec<(NodeId, LogPosition)>,
    },
    /// Epoch-checked. As `ListKeys`, with fingerprints, and with the records of the partitions in `whole`. It also ends
    /// before the stored records of its keys exceed `max_bytes`.
    ListRecords {
        partitions: Vec<PartitionId>,
        whole: Vec<PartitionId>,
        prefix: String,
        after: Option<String>,
        limit: u32,
        max_bytes: u32,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Pong,
    /// The joining node is admitted.
    Welcome {
        cluster_id: ClusterId,
        topology: Topology,
        members: Vec<MemberState>,
    },
    /// The join request cannot be decided yet; retry later.
    NotReady {
        reason: String,
    },
    Members {
        members: Vec<MemberState>,
    },
    Topology {
        topology: Option<Topology>,
    },
    Progress {
        settled_epoch: Epoch,
        filled: bool,
    },
    Register(RegisterReply),
    Version {
        version: Option<RecordVersion>,
    },
    Record {
        record: Option<Record>,
    },
    Done,
    Merged {
        changed: u32,
    },
    Page {
        entries: Vec<(Key, Record)>,
        next: Option<Key>,
        /// The sender's GC watermark of the partition; the new replica takes the highest.
        gc_watermark: Hlc,
    },
    /// In the order asked.
    Tombstones {
        states: Vec<TombstoneState>,
        /// The responder's clock: everything that it issued before is at or below this.
        clock: Hlc,
        /// The responder's tombstone grace period, ms; the longest of all members applies.
        grace_ms: u64,
    },
    Roots {
        roots: Vec<u64>,
    },
    Leaves {
        leaves: Vec<u64>,
    },
    Versions {
        versions: Vec<(Key, u64)>,
    },
    Records {
        entries: Vec<(Key, Record)>,
    },
    Keys {
        keys: Vec<Key>,
    },
    /// The sender's epoch is too old; it must adopt this topology and retry.
    EpochBehind {
        topology: Topology,
    },
    /// The receiver is at this earlier epoch; the sender must push its topology and retry.
    EpochAhead {
        epoch: Epoch,
    },
    /// A [`Response::Welcome`], encrypted and bound to the proof of the joining node.
    EncryptedWelcome {
        encrypted: Vec<u8>,
    },
    /// Answers [`Request::Gossip`], also in a gossip envelope.
    Gossip {
        message: Vec<u8>,
    },
    /// `None` without gossip encryption.
    Keyring {
        state: Option<KeyringState>,
    },
    /// `changed` is false when the keyring was already as ordered.
    KeysChanged {
        changed: bool,
    },
    /// Refused, nothing was done: the request was issued before this GC watermark and could
    /// resurrect deleted data. Retry with a later timestamp.
    Stale {
        gc_watermark: Hlc,
    },
    Observed {
        sighting: ViewDiff,
    },
    /// The receiver did not accept the request.
    Refused {
        code: RefusalCode,
        reason: String,
    },
    Formation(FormationResponse),
    /// Answers [`Request::Prepare`].
    Promised {
        held: Held,
        /// The write that this replica has accepted and that may not be decided.
        proposal: Option<Proposal>,
    },
    Proposals {
        found: Vec<(Key, Proposal)>,
        next: Option<Key>,
        /// The receiver has promised no later round for any key.
        promised: u64,
    },
    /// Refused: the receiver has promised a later ballot.
    Outbid {
        promised: WriteBallot,
    },
    /// The padding of [`Request::Echo`].
    Echo {
        padding: String,
    },
    Figures {
        /// `NodeFigures` of the REST API. In JSON, so that it may gain fields.
        json: String,
        /// The keys with a value in each partition.
        keys: Vec<u64>,
    },
    /// An answer about one key from a replica whose disk is nearly full. So a coordinator learns of that before it
    /// stores anything. Only for callers whose handshake accepts it.
    ReadOnly {
        takes_deletes: bool,
        answer: Box<KeyAnswer>,
    },
    /// One for each key of a batch or group, in their order.
    Batch {
        answers: Vec<BatchAnswer>,
    },
    Changes {
        cursor: (u64, u64),
        /// Keys and fingerprints. `None` is a gap: the receiver does not know all changes after the caller's cursor.
        changed: Option<Vec<(Key, u64)>>,
    },
    Clock {
        unix_ms: u64,
    },
    /// In place of [`Response::Keys`], if a value has a deadline.
    KeysWithDeadlines {
        keys: Vec<(Key, Option<u64>)>,
    },
    Usage {
        json: String,
    },
    /// In place of [`Response::Version`] or [`Response::Record`], if a write of the key needs a later timestamp than
    /// the stored one to stay ahead of this round.
    ReadWithRound {
        held: Held,
        promised: u64,
    },
    /// In place of [`Response::Done`]: the record is stored, but an election may have hidden it.
    Overtaken,
    Script {
        source: Option<Vec<u8>>,
    },
    LogPosition(LogPosition),
    Listed {
        keys: Vec<ListedKey>,
        /// Keys follow these.
        more: bool,
    },
}

/// The responses that [`Response::ReadOnly`] can carry. Not a [`Response`], whose depth would have no limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum KeyAnswer {
    Read(Held),
    Promised {
        held: Held,
        proposal: Option<Proposal>,
    },
    ReadWithRound {
        held: Held,
        promised: u64,
    },
}

impl From<KeyAnswer> for Response {
    fn from(answer: KeyAnswer) -> Self {
        match answer {
            KeyAnswer::Read(Held::Version(version)) => Self::Version { version },
            KeyAnswer::Read(Held::Record(record)) => Self::Record { record },
            KeyAnswer::Read(Held::Nothing { .. }) => Self::Record { record: None },
            KeyAnswer::Promised { held, proposal } => Self::Promised { held, proposal },
            KeyAnswer::ReadWithRound { held, promised } => Self::ReadWithRound { held, promised },
        }
    }
}

impl Response {
    /// The response without what only the coordinator of a new write needs to know: full disks and rounds.
    #[must_use]
    pub fn bare(self) -> Self {
        match self {
            Self::ReadOnly { answer, .. } => Self::from(*answer).bare(),
            Self::ReadWithRound { held, .. } => KeyAnswer::Read(held).into(),
            Self::Overtaken => Self::Done,
            other => other,
        }
    }
}

/// What a replica holds of a key, with or without values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Held {
    Version(Option<RecordVersion>),
    Record(Option<Record>),
    /// In place of no record, in a promise.
    Nothing {
        gc_watermark: Hlc,
    },
}

/// A keyring without its keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringState {
    /// The primary first.
    pub keys: Vec<Fingerprint>,
    pub verify_incoming: bool,
    pub verify_outgoing: bool,
    /// Identifies the process; a key change applies to one process only.
    pub session: [u8; 16],
}

/// A member's state of one tombstone that another member wants to remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TombstoneState {
    /// Holds exactly this record and has no pending hint for the key.
    Holds,
    /// Is not a replica and has no pending hint for the key.
    Gone,
    /// Holds a different record or none.
    Differs,
    /// Has a pending hint for the key, or is coordinating a write of it.
    Hinted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalCode {
    NotServing,
    Recovering,
    NotReplica,
    Storage,
    TooBusy,
    BadRequest,
    /// The caller or its topology does not belong to this cluster.
    WrongCluster,
    /// The disk is nearly full: client writes are refused.
    ReadOnly,
    /// Not encrypted, or not with a key of this node.
    Keys,
}
