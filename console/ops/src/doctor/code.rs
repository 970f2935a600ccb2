//! The stable codes of findings, and the checks that they fail. `docs/reference/findings.md` explains each code.

use serde::Serialize;
use strum::{Display, EnumIter, EnumString, IntoStaticStr};

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Display, EnumIter, EnumString, IntoStaticStr,
)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum Code {
    AccessDiffers,
    AccessNotEnforced,
    BacklogStalled,
    CandidateWaiting,
    CertificateExpires,
    ChangeSetStalled,
    ClockSkew,
    ConnectionsFull,
    ConsoleDisconnected,
    ConsoleFallback,
    ConsoleSeesOne,
    ConsoleTunnelled,
    DataIncomplete,
    DataSetAside,
    DiskFilling,
    DiskNearlyFull,
    DiskSlow,
    EpochsDiffer,
    FewCopies,
    FileNotLoaded,
    HandshakeRefused,
    HintsPending,
    HintsPilingUp,
    HistoryShortened,
    InconsistentViews,
    LargeMessagesLost,
    LimitActive,
    LocalHealth,
    LockHeldLong,
    MemberDead,
    MemberReturning,
    MemberStopped,
    MemberSuspected,
    NextStartFails,
    NoRoomToRemove,
    NodeCrashes,
    NodeDrained,
    NodeRecovering,
    NodeSlow,
    NodeStandby,
    NodeUnreachable,
    NodeUnstable,
    NodeWontJoin,
    OtherCluster,
    Overloaded,
    OwnUdpBlocked,
    PartitionsDirty,
    PathCut,
    QuorumLost,
    RedisCommandsQueue,
    RedisDatabasesShared,
    RedisUnsupported,
    RefillBlocked,
    /// A node reports a problem that no rule knows.
    ReleaseUnsupported,
    Reported,
    RequestsRefused,
    RestartUnderWay,
    RestartUnfinished,
    RingChange,
    RingChangeStalled,
    RingFork,
    SeedUnreachable,
    SettingIneffective,
    SettingsDiffer,
    SettingsNotApplied,
    SiblingsMany,
    SplitBrain,
    StoragePoisoned,
    StorageReadOnly,
    DiskStuck,
    TokenExpires,
    TombstonesBlocked,
    UdpBlocked,
    UpgradeUnfinished,
    VersionsMixed,
    ViewsConverging,
    VotesForgotten,
    WriteQuorumLost,
    ZoneLossStops,
}

/// The checks of `ringmaster check`, in the order of its output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Display, EnumIter)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Check {
    MembersAnswer,
    MembersServe,
    OneCluster,
    ViewsAgree,
    EpochsAgree,
    NoRingChange,
    Quorum,
    AllReplicas,
    NoHintsOwed,
    DisksWritable,
    PathsOpen,
    NodesKeepUp,
    NoRestart,
    AccessEnforced,
    SettingsAgree,
    /// Also fails for warnings without a check of their own.
    NoOtherProblem,
}

impl Code {
    /// The check that every finding with this code fails. Without a warning the cluster is then settling, so the
    /// rule must bound the finding in time, or require progress.
    pub(super) fn check(self) -> Option<Check> {
        Some(match self {
            Self::MemberDead
            | Self::MemberStopped
            | Self::MemberSuspected
            | Self::NodeUnreachable => Check::MembersAnswer,
            Self::NodeDrained | Self::NodeRecovering | Self::NodeStandby | Self::RefillBlocked => {
                Check::MembersServe
            }
            Self::OtherCluster | Self::SplitBrain => Check::OneCluster,
            Self::InconsistentViews | Self::ViewsConverging => Check::ViewsAgree,
            Self::EpochsDiffer | Self::RingFork => Check::EpochsAgree,
            Self::RingChange | Self::RingChangeStalled | Self::VotesForgotten => {
                Check::NoRingChange
            }
            Self::QuorumLost | Self::WriteQuorumLost => Check::Quorum,
            Self::MemberReturning => Check::AllReplicas,
            Self::BacklogStalled
            | Self::HintsPending
            | Self::HintsPilingUp
            | Self::PartitionsDirty
            | Self::TombstonesBlocked => Check::NoHintsOwed,
            Self::StoragePoisoned | Self::StorageReadOnly | Self::DiskStuck => Check::DisksWritable,
            Self::HandshakeRefused
            | Self::LargeMessagesLost
            | Self::OwnUdpBlocked
            | Self::PathCut
            | Self::UdpBlocked => Check::PathsOpen,
            Self::ConnectionsFull
            | Self::DiskSlow
            | Self::LocalHealth
            | Self::NodeCrashes
            | Self::NodeSlow
            | Self::NodeUnstable
            | Self::Overloaded
            | Self::RequestsRefused => Check::NodesKeepUp,
            Self::RestartUnderWay | Self::RestartUnfinished => Check::NoRestart,
            Self::CertificateExpires | Self::FileNotLoaded | Self::TokenExpires => {
                Check::AccessEnforced
            }
            Self::AccessDiffers | Self::SettingsDiffer => Check::SettingsAgree,
            Self::ChangeSetStalled
            | Self::ClockSkew
            | Self::DataIncomplete
            | Self::DataSetAside
            | Self::DiskNearlyFull
            | Self::NextStartFails
            | Self::ReleaseUnsupported
            | Self::SiblingsMany => Check::NoOtherProblem,
            Self::AccessNotEnforced
            | Self::CandidateWaiting
            | Self::ConsoleDisconnected
            | Self::ConsoleFallback
            | Self::ConsoleSeesOne
            | Self::ConsoleTunnelled
            | Self::DiskFilling
            | Self::FewCopies
            | Self::HistoryShortened
            | Self::LimitActive
            | Self::LockHeldLong
            | Self::NoRoomToRemove
            | Self::NodeWontJoin
            | Self::RedisCommandsQueue
            | Self::RedisDatabasesShared
            | Self::RedisUnsupported
            | Self::Reported
            | Self::SeedUnreachable
            | Self::SettingIneffective
            | Self::SettingsNotApplied
            | Self::UpgradeUnfinished
            | Self::VersionsMixed
            | Self::ZoneLossStops => return None,
        })
    }

    /// The check that fails until the operator takes a step that is not urgent. Such a finding does not end by
    /// itself, so the cluster is not settling.
    pub(crate) fn reminder(self) -> Option<Check> {
        match self {
            Self::AccessNotEnforced => Some(Check::AccessEnforced),
            Self::UpgradeUnfinished => Some(Check::NoRestart),
            _ => None,
        }
    }

    /// About the connection of this console, which says nothing about the cluster.
    pub fn is_about_this_console(self) -> bool {
        matches!(
            self,
            Self::ConsoleDisconnected
                | Self::ConsoleFallback
                | Self::ConsoleSeesOne
                | Self::ConsoleTunnelled
        )
    }
}

#[cfg(test)]
mod tests {
    use strum::IntoEnumIterator;

    use super::*;

    #[test]
    fn the_findings_page_explains_each_code_and_names_its_check() {
        let page = std::fs::read_to_string(test_base::pages::path("reference/findings.md"));
        let page = page.expect("the page can be read");
        let row = |line: &str| {
            let cells: Vec<&str> = line.split('|').map(str::trim).collect();
            assert!(!cells[3].is_empty() && !cells[4].is_empty(), "{line}");
            [cells[1].to_owned(), cells[2].to_owned()]
        };
        let rows = page.lines().filter(|line| line.starts_with("| `"));
        let expected = |code: Code| {
            let check = code.reminder().or(code.check());
            [
                format!("`{code}`"),
                check.map_or(String::new(), |c| format!("`{c}`")),
            ]
        };
        let mut codes: Vec<Code> = Code::iter().collect();
        codes.sort_by_key(|code| <&str>::from(*code));
        let expected: Vec<_> = codes.into_iter().map(expected).collect();
        assert_eq!(rows.map(row).collect::<Vec<_>>(), expected);
    }
}
