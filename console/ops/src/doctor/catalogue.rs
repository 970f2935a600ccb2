//! What each finding means and what the operator should do: the source of `docs/reference/findings.md`.

use super::code::Code;

impl Code {
    /// The meaning of the finding and the action of the operator.
    /// Markdown; links are relative to `docs/reference/`.
    pub const fn explanation(self) -> (&'static str, &'static str) {
        match self {
            Self::AccessDiffers => (
                "The nodes have different tokens, trusted CAs or gossip keys.",
                "[Nodes differ](../operations/runbook.md#nodes-differ-in-tokens-or-settings).",
            ),
            Self::AccessNotEnforced => (
                "Some nodes have certificates, and still accept connections without TLS or a \
                 token.",
                "Finish the steps for [a running \
                 cluster](../operations/access.md#a-running-cluster).",
            ),
            Self::BacklogStalled => (
                "Hints or dirty partitions for a node that runs do not shrink, or tombstones pile \
                 up.",
                "[A backlog does not shrink](../operations/runbook.md#a-backlog-does-not-shrink).",
            ),
            Self::CandidateWaiting => (
                "A node with `--join=manual` waits to be added to the ring.",
                "[Add it](../operations/nodes.md#add-a-node), or [replace a dead \
                 node](../operations/nodes.md#replace-a-dead-machine) with it.",
            ),
            Self::CertificateExpires => (
                "The certificate of a node, or a CA above it, expires soon or has expired.",
                "[Replace it](../operations/access.md#replace-certificates-and-tokens).",
            ),
            Self::ClockSkew => (
                "The clock of a node differs from the other nodes' or from the console's.",
                "[Wrong clock](../operations/runbook.md#wrong-clock).",
            ),
            Self::ConsoleDisconnected => (
                "No endpoint answers the console.",
                "[The console is not \
                 connected](../operations/runbook.md#the-console-is-not-connected).",
            ),
            Self::ConsoleFallback => (
                "No endpoint accepts the WebSocket, so the console polls.",
                "Let the proxy forward WebSocket upgrades, or connect to a node directly.",
            ),
            Self::ConsoleSeesOne => (
                "The connected node is starting, stopping or in standby, and does not know the \
                 state of the others.",
                "Name the other nodes as endpoints.",
            ),
            Self::DiskNearlyFull => (
                "Less than 1 GB is free on the disk of a node.",
                "[Disk full](../operations/runbook.md#disk-full).",
            ),
            Self::DiskSlow => (
                "The syncs of a node take much longer than those of the others.",
                "[Slow disk](../operations/runbook.md#slow-disk).",
            ),
            Self::EpochsDiffer => (
                "Some nodes are not at the newest ring epoch.",
                "Wait some seconds. If it stays: [Network \
                 cut](../operations/runbook.md#network-cut).",
            ),
            Self::FewCopies => (
                "The ring has fewer members than the replication factor.",
                "[Add nodes](../operations/nodes.md#add-a-node).",
            ),
            Self::FileNotLoaded => (
                "A node cannot use a new certificate or tokens file, and keeps the old one.",
                "Correct the file; the finding names the error.",
            ),
            Self::HandshakeRefused => (
                "Two nodes run, but one refuses the certificate of the other.",
                "[Certificate refused](../operations/runbook.md#certificate-refused).",
            ),
            Self::HintsPending => (
                "Hints are pending for a node that runs.",
                "Wait; the finding names what delays them.",
            ),
            Self::HintsPilingUp => (
                "1000 hints or more are pending.",
                "[A node was away for hours](../operations/runbook.md#a-node-was-away-for-hours).",
            ),
            Self::InconsistentViews => (
                "The nodes have disagreed about the members for more than 30 seconds.",
                "[Nodes disagree about the \
                 members](../operations/runbook.md#nodes-disagree-about-the-members).",
            ),
            Self::LargeMessagesLost => (
                "Small messages pass between two nodes, and large ones do not.",
                "[Large messages lost](../operations/runbook.md#large-messages-lost).",
            ),
            Self::LocalHealth => (
                "A node reports that it answers probes late or loses packets.",
                "Check the CPU load and the dropped UDP packets of its machine.",
            ),
            Self::MemberDead => (
                "A member is marked dead. One that is not in the ring holds no data, and fails no check.",
                "[Node is down](../operations/runbook.md#node-is-down).",
            ),
            Self::MemberReturning => (
                "A member has just returned or joined, and catches up.",
                "Wait some seconds.",
            ),
            Self::MemberStopped => (
                "A member announced its shutdown, and has not returned.",
                "[Node is down](../operations/runbook.md#node-is-down).",
            ),
            Self::MemberSuspected => (
                "A member did not answer a probe.",
                "Wait some seconds, until it is considered alive or marked dead.",
            ),
            Self::NodeCrashes => (
                "The process of a node crashed three times within ten minutes.",
                "[Node is down](../operations/runbook.md#node-is-down).",
            ),
            Self::NodeDrained => (
                "A node is drained: it forwards the requests of its clients.",
                "[Resume it](../operations/restart.md#drain).",
            ),
            Self::NodeRecovering => (
                "A node re-replicates its data, or its clock is far off. It does not count for \
                 reads.",
                "Wait; the finding names what the node waits for.",
            ),
            Self::NodeSlow => (
                "A node answers much later than the others.",
                "Check its machine and `ringmaster top`; [drain \
                 it](../operations/restart.md#drain) while you do.",
            ),
            Self::NodeStandby => (
                "A node is in standby, and serves no requests.",
                "[Start it](../operations/restart.md#standby).",
            ),
            Self::NodeUnreachable => (
                "The members consider a node alive, but it does not answer the console.",
                "Follow the error: check the token, the certificate, or the network between the \
                 console and the node.",
            ),
            Self::NodeUnstable => (
                "A node is suspected again and again.",
                "Open its port for UDP and TCP, or check its machine for pauses.",
            ),
            Self::NodeWontJoin => (
                "A new node has not been admitted.",
                "[Node does not join](../operations/runbook.md#node-does-not-join).",
            ),
            Self::OtherCluster => (
                "A node gets messages from another cluster.",
                "Correct the seeds, or see [Split brain](../operations/runbook.md#split-brain).",
            ),
            Self::Overloaded => (
                "A node refused requests with 429 within the last five minutes.",
                "[Overloaded](../operations/runbook.md#overloaded-429).",
            ),
            Self::OwnUdpBlocked => (
                "No node answers this node over UDP.",
                "[UDP blocked](../operations/runbook.md#udp-blocked).",
            ),
            Self::PartitionsDirty => (
                "Hints were dropped, so anti-entropy has to compare these partitions.",
                "[A node was away for hours](../operations/runbook.md#a-node-was-away-for-hours).",
            ),
            Self::PathCut => (
                "Two nodes run, but one does not reach the other.",
                "[Network cut](../operations/runbook.md#network-cut).",
            ),
            Self::QuorumLost => (
                "Some partitions have too few replicas for reads and writes.",
                "[Quorum lost](../operations/runbook.md#quorum-lost-503).",
            ),
            Self::RefillBlocked => (
                "Replicas lost their data, and each waits for the other's.",
                "[Two replicas lost](../operations/runbook.md#two-replicas-lost).",
            ),
            Self::Reported => (
                "A node reports a problem for which the console has no rule.",
                "Look up its code in [`problems`](api.md#codes-in-problems).",
            ),
            Self::RequestsRefused => (
                "Requests fail at a node, and no other finding explains it.",
                "[Requests fail](../operations/runbook.md#requests-fail).",
            ),
            Self::RestartUnderWay => (
                "A rolling or clean restart is in progress.",
                "Wait, or [take it over](../operations/restart.md#an-interrupted-restart).",
            ),
            Self::RestartUnfinished => (
                "A rolling restart ended before it had restarted all nodes.",
                "[Continue it](../operations/restart.md#an-interrupted-restart).",
            ),
            Self::RingChange => ("A ring change is in progress.", "Wait."),
            Self::RingChangeStalled => (
                "A ring change waits for a node, or cannot begin.",
                "[Ring change stuck](../operations/runbook.md#ring-change-stuck).",
            ),
            Self::RingFork => (
                "Two different rings have the same epoch.",
                "[Two rings of one epoch](../operations/runbook.md#two-rings-of-one-epoch).",
            ),
            Self::SeedUnreachable => (
                "A seed that is not a member does not answer.",
                "Start a node at that address, or give the nodes other seeds.",
            ),
            Self::SettingsDiffer => (
                "A setting that must be equal on all nodes is not.",
                "[Nodes differ](../operations/runbook.md#nodes-differ-in-tokens-or-settings).",
            ),
            Self::SiblingsMany => (
                "A key has 25 siblings or more.",
                "[A key with too many \
                 siblings](../operations/runbook.md#a-key-with-too-many-siblings).",
            ),
            Self::SplitBrain => (
                "The nodes belong to several clusters, or each sees only itself.",
                "[Split brain](../operations/runbook.md#split-brain).",
            ),
            Self::StoragePoisoned => (
                "A write or a sync failed, and the node stopped serving.",
                "[The store stopped](../operations/runbook.md#the-store-stopped).",
            ),
            Self::StorageReadOnly => (
                "A node takes no writes, because its disk is nearly full.",
                "[Disk full](../operations/runbook.md#disk-full).",
            ),
            Self::TokenExpires => (
                "A token expires soon, or has expired and is still in use.",
                "[Replace or remove it](../operations/access.md#replace-certificates-and-tokens).",
            ),
            Self::TombstonesBlocked => (
                "Tombstone GC has waited a long time for a member.",
                "[A node was away for hours](../operations/runbook.md#a-node-was-away-for-hours).",
            ),
            Self::UdpBlocked => (
                "TCP passes between two nodes, but UDP does not.",
                "[UDP blocked](../operations/runbook.md#udp-blocked).",
            ),
            Self::UpgradeUnfinished => (
                "A new program is installed, and some nodes still run the old one.",
                "[Finish the upgrade](../operations/upgrade.md#upgrade-a-cluster).",
            ),
            Self::VersionsMixed => (
                "The nodes run different builds.",
                "[Upgrade](../operations/upgrade.md#upgrade-a-cluster) all of them to the same one.",
            ),
            Self::ViewsConverging => (
                "The membership views differ after a recent change.",
                "Wait, at most a minute.",
            ),
            Self::VotesForgotten => (
                "A voter lost its acceptor state with its data directory.",
                "[Too few voters for a ring \
                 change](../operations/runbook.md#too-few-voters-for-a-ring-change).",
            ),
            Self::WriteQuorumLost => (
                "Some partitions have too few replicas that take writes.",
                "[Disk full](../operations/runbook.md#disk-full).",
            ),
            Self::ZoneLossStops => (
                "Some partitions would lose their quorum with one zone.",
                "[Rebalance](../operations/nodes.md#rebalance-and-zones), or add nodes in \
                 more zones.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{env, fmt::Write, fs, path::Path};

    use strum::IntoEnumIterator;

    use super::*;

    const BEGIN: &str = "<!-- Generated from console/ops/src/doctor/catalogue.rs -->\n";
    const END: &str = "<!-- End of the generated part -->\n";

    #[test]
    fn findings_page() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        let path = docs.join("reference/findings.md");
        let page = fs::read_to_string(&path).expect("the page can be read");
        let (before, rest) = page.split_once(BEGIN).expect("a line that begins the part");
        let (_, after) = rest.split_once(END).expect("a line that ends the part");
        let expected = format!("{before}{BEGIN}\n{}\n{END}{after}", table());
        if env::var_os("UPDATE_DOCS").is_some() {
            fs::write(&path, expected).expect("the page can be written");
        } else {
            assert!(
                page == expected,
                "docs/reference/findings.md is out of date: run UPDATE_DOCS=1 cargo test -p {} \
                 findings_page",
                env!("CARGO_PKG_NAME")
            );
        }
    }

    fn table() -> String {
        let mut codes: Vec<Code> = Code::iter().collect();
        codes.sort_by_key(|code| <&str>::from(*code));
        let mut table = "| code | check | meaning | what to do |\n|---|---|---|---|\n".to_owned();
        for code in codes {
            let check = code.reminder().or(code.check());
            let check = check.map_or(String::new(), |c| format!("`{c}`"));
            let (meaning, action) = code.explanation();
            writeln!(table, "| `{code}` | {check} | {meaning} | {action} |").expect("a string");
        }
        table
    }
}
