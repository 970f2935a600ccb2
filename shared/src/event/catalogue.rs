//! What each event means and what the operator should do: the source of
//! `docs/reference/events.md`.

use super::EventCode;

/// Nothing to do.
const NOTHING: &str = "";

impl EventCode {
    /// The meaning of the event and the action of the operator, which is empty if there is none.
    /// Markdown; links are relative to `docs/reference/`.
    pub const fn explanation(self) -> (&'static str, &'static str) {
        match self {
            Self::NodeStarted => (
                "This node has started and takes part in the cluster.",
                NOTHING,
            ),
            Self::NodeStopping => (
                "This node is stopping or restarting; the message gives the reason.",
                NOTHING,
            ),
            Self::ClusterFounded => (
                "This node founded a new cluster.",
                "If it should have joined an existing one: [Split \
                 brain](../operations/runbook.md#split-brain).",
            ),
            Self::WaitingForSeed => (
                "This node cannot join yet; the message gives the reason for each seed.",
                "If it lasts: [Node does not join](../operations/runbook.md#node-does-not-join).",
            ),
            Self::SeedRefused => (
                "This node cannot join through its seeds, usually because they belong to another \
                 cluster. Or a requested merge into another cluster was cancelled.",
                "Correct the seeds, or merge the clusters: [Split \
                 brain](../operations/runbook.md#split-brain).",
            ),
            Self::ClusterJoined => ("The members of a cluster admitted this node.", NOTHING),
            Self::MemberJoined => (
                "First contact with a member since this process started. The member need not be \
                 new.",
                NOTHING,
            ),
            Self::MemberSuspected => (
                "A member did not answer direct or indirect probes. It will be marked dead unless \
                 it responds.",
                NOTHING,
            ),
            Self::MemberDead => (
                "A member is marked dead: it did not respond in time, or its process ended.",
                "[Node is down](../operations/runbook.md#node-is-down).",
            ),
            Self::MemberReturned => (
                "A member that was suspected, dead or stopped answers again.",
                NOTHING,
            ),
            Self::MemberRestarted => ("A new process of a member answers.", NOTHING),
            Self::MemberStopped => ("A member was stopped on purpose.", NOTHING),
            Self::MemberLeft => (
                "A member is out of the cluster for good: it left, was removed or replaced, or was \
                 down for an hour before it was admitted.",
                "To add it again, do what its log says.",
            ),
            Self::MemberAddressChanged => ("A member has a new address.", NOTHING),
            Self::SelfRefuted => (
                "Another node suspected this node or marked it dead, and this node refuted that.",
                "If it repeats, look for CPU load, pauses and lost packets on this node.",
            ),
            Self::UdpBlocked => (
                "A member answers this node over TCP but not over UDP, or no member answers it \
                 over UDP.",
                "[UDP blocked](../operations/runbook.md#udp-blocked).",
            ),
            Self::UdpOpen => (
                "UDP works again, to a member or for this node as a whole.",
                NOTHING,
            ),
            Self::LocalHealth => (
                "This node answers late or loses packets (warning), or is healthy again (info).",
                "After a warning, look for CPU load, pauses and lost packets on this node.",
            ),
            Self::SeedUnreachable => (
                "A configured seed has not answered for a minute. The node keeps trying.",
                "Start that node, or configure other seeds.",
            ),
            Self::SeedAnswers => ("An unreachable seed answers again.", NOTHING),
            Self::ForeignMessages => (
                "A node of another cluster sends messages to this one, or answered at an address \
                 that this one tried. Its messages are refused.",
                "Correct the seeds or addresses, or merge the clusters: [Split \
                 brain](../operations/runbook.md#split-brain).",
            ),
            Self::DuplicateNodeId => (
                "Another process uses the ID of this node. The one at the address that the cluster knows goes on, the other one stops.",
                "[Two processes with one node \
                 ID](../operations/runbook.md#two-processes-with-one-node-id).",
            ),
            Self::RingChangeStarted => (
                "A ring change began, or began again because a member lost its data.",
                NOTHING,
            ),
            Self::RingChanged => (
                "A ring change is complete, or a member has a new address or zone.",
                NOTHING,
            ),
            Self::RingChangeStalled => (
                "A ring change waits for the named nodes, cannot get a majority of voters, or is \
                 about to be aborted.",
                "[Ring change stuck](../operations/runbook.md#ring-change-stuck).",
            ),
            Self::RingChangeAborted => (
                "A ring change was aborted, by an operator or because a node that gains partitions \
                 was down too long or lost its data. The ring is as before.",
                "Start the node, then request the change again.",
            ),
            Self::PartitionsFilled => (
                "This node has bootstrapped the partitions that it gained, or recovered its lost \
                 data.",
                NOTHING,
            ),
            Self::QuorumLost => (
                "Some partitions have no quorum, as seen by this node. Their keys cannot be read \
                 or written.",
                "[Quorum lost](../operations/runbook.md#quorum-lost-503).",
            ),
            Self::QuorumRegained => ("All partitions have a quorum again.", NOTHING),
            Self::HintsStored => (
                "A replica misses writes; this node stores hints for it.",
                NOTHING,
            ),
            Self::HintsReplayed => ("Pending hints were delivered to a replica.", NOTHING),
            Self::HintsDropped => (
                "This node cannot store more hints for a replica: the limit is reached, memory is \
                 short, or the node is read-only. Anti-entropy repairs the replica when it \
                 responds.",
                "Start the named node.",
            ),
            Self::RepairFinished => ("Anti-entropy with a replica exchanged records.", NOTHING),
            Self::StorageRecovered => (
                "What this node found when it opened its store: replayed log entries (info), data \
                 that is set aside or re-replicated (warning), or writes that are lost (error).",
                "After a warning, check the disk: [Data directory \
                 lost](../operations/runbook.md#data-directory-lost).",
            ),
            Self::StoragePoisoned => (
                "A write or sync of the store failed, so the node exits with 1. Acknowledged \
                 writes are safe in the log.",
                "[The store stopped](../operations/runbook.md#the-store-stopped).",
            ),
            Self::SiblingsMany => (
                "A key has 25 or more siblings. At 100, writes that would add one are refused.",
                "[A key with too many \
                 siblings](../operations/runbook.md#a-key-with-too-many-siblings).",
            ),
            Self::LifecycleChanged => (
                "The lifecycle of this node changed, for example to `serving`.",
                NOTHING,
            ),
            Self::OrderReceived => ("An operator requested an action on this node.", NOTHING),
            Self::ClockSkew => (
                "The clock of a node is or was off: by more than a second where values expire, otherwise usually by more than a day.",
                "[Wrong clock](../operations/runbook.md#wrong-clock).",
            ),
            Self::Overloaded => (
                "This node refused requests with 429. Reported at most once a minute, with the \
                 count.",
                "[Overloaded](../operations/runbook.md#overloaded-429).",
            ),
            Self::RecordTooLarge => (
                "The siblings of one key are too large for a message between nodes. It cannot be \
                 read or replicated.",
                "[A key with too many \
                 siblings](../operations/runbook.md#a-key-with-too-many-siblings).",
            ),
            Self::TableDamaged => (
                "Part of the store could not be read. The node repairs it from the other replicas.",
                "[Damaged records](../operations/runbook.md#damaged-records).",
            ),
            Self::DiskNearlyFull => (
                "The disk is nearly full, so this node accepts no writes.",
                "[Disk full](../operations/runbook.md#disk-full).",
            ),
            Self::DiskWritable => (
                "The disk has space again, and this node accepts writes.",
                NOTHING,
            ),
            Self::PartitionsDirty => (
                "Hints for a replica were dropped. Their partitions are compared with it when it \
                 responds.",
                "Start the named node.",
            ),
            Self::TombstonesBlocked => (
                "Tombstones cannot be dropped until the named members confirm them. They use disk \
                 space until then.",
                "Start the named nodes, or remove them from the ring.",
            ),
            Self::RefillBlocked => (
                "Replicas that lost their data wait for each other.",
                "[Two replicas lost](../operations/runbook.md#two-replicas-lost).",
            ),
            Self::SettingsDiffer => (
                "A member has another `storage.tombstone_grace`. The longest value applies.",
                "Set the same value on all nodes.",
            ),
            Self::RingFork => (
                "Two different rings have the same epoch: a data directory was copied or restored, \
                 or a bug.",
                "[Two rings of one epoch](../operations/runbook.md#two-rings-of-one-epoch).",
            ),
            Self::KeyMismatch => (
                "Gossip or a join request was refused because it is not encrypted with a shared \
                 key.",
                "[`KEY_MISMATCH`](../operations/gossip-encryption.md#key_mismatch).",
            ),
            Self::KeyringChanged => (
                "A gossip key was installed, made primary or removed on this node. The message has \
                 its fingerprint.",
                NOTHING,
            ),
            Self::ProtocolMismatch => (
                "A node has no version of the gossip protocol in common with this one.",
                "Upgrade the older of the two.",
            ),
            Self::ClusterAdopted => (
                "This node merges into another cluster: it leaves its own, has copied its data, or \
                 has joined.",
                NOTHING,
            ),
            Self::CertificateLoaded => (
                "This node uses new certificates; the message says until when.",
                NOTHING,
            ),
            Self::RestartAbandoned => (
                "The console that ran a restart has been gone for some seconds. This node serves by itself; the \
                 message says how far the restart was.",
                "`ringmaster restart --rolling --outdated` continues an upgrade.",
            ),
            Self::Other => (
                "Shown by a program that is older than the node and does not know the code.",
                "Upgrade that program.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use utoipa::PartialSchema;

    use super::*;

    const BEGIN: &str = "<!-- Generated from shared/src/event/catalogue.rs -->\n";
    const END: &str = "<!-- End of the generated part -->\n";

    #[test]
    fn events_page() {
        let text = format!("\n{}", table());
        test_base::pages::check_generated("reference/events.md", BEGIN, END, &text);
    }

    /// The schema lists all codes, so a new one cannot be missed.
    fn table() -> String {
        let schema = serde_json::to_value(EventCode::schema()).expect("a schema is JSON");
        let names = schema["enum"].as_array().expect("an enum");
        let mut table = "| code | meaning | what to do |\n|---|---|---|\n".to_owned();
        for name in names {
            let code: EventCode = serde_json::from_value(name.clone()).expect("a code");
            let (meaning, action) = code.explanation();
            let name = name.as_str().expect("a string");
            writeln!(table, "| `{name}` | {meaning} | {action} |")
                .expect("a String takes everything");
        }
        table
    }
}
