//! The table that says which finding explains which. It is the only code in which findings depend on each other.
//!
//! The order of the rows does not matter: each is judged against what the rules have found.

use ringmaster_shared::{error::ErrorCode, id::NodeId};

#[allow(clippy::enum_glob_use, reason = "the table names most variants")]
use super::code::Code::{self, *};
use super::{case::Case, finding::Finding, quorum_rules, request_rules::failure_codes};

/// Whether these findings, of which there is at least one, explain that finding.
type Condition = fn(&Case, &[&Finding], &Finding) -> bool;

/// The codes of the findings that explain, the codes of those that they explain, and when they do.
type Row = (&'static [Code], &'static [Code], Condition);

/// In a row: every code.
const ANY: &[Code] = &[];
const MEMBER_DOWN: &[Code] = &[MemberDead, MemberStopped, MemberSuspected];

/// The explained finding would say the same in other words, or mislead. It is not reported.
#[rustfmt::skip]
const REPLACEMENTS: &[Row] = &[
    (&[RestartUnderWay], ANY, only_restarting_nodes_are_absent),
    (&[QuorumLost], MEMBER_DOWN, is_about_ring_members),
    (&[NodeStandby, RefillBlocked], &[QuorumLost], only_their_nodes_are_missing),
    // gossip lists a member in standby as stopped
    (&[NodeStandby, NodeUnstable], MEMBER_DOWN, is_about_their_nodes),
    (&[NodeUnstable], &[NodeUnreachable], is_about_their_nodes),
    (&[RefillBlocked], &[NodeRecovering, VotesForgotten], is_about_their_nodes),
    (&[ReleaseUnsupported], &[UpgradeUnfinished, VersionsMixed], always),
    (&[ReleaseUnsupported], &[PathCut, HandshakeRefused, LocalHealth], names_refused_nodes),
    (&[DiskSlow], &[NodeSlow], is_about_their_nodes),
    (&[DiskStuck], &[DiskSlow, NodeSlow], is_about_their_nodes),
    (&[ConnectionsFull], &[ConsoleFallback], always),
    (&[SplitBrain], &[InconsistentViews, ViewsConverging], always),
    // the nodes of the other cluster may be the missing ones, and new nodes could join the wrong one
    (&[OtherCluster, SplitBrain], &[FewCopies], always),
    (ANY, &[RequestsRefused], cause_all_failures),
    (ANY, &[Reported], report_the_same),
];

/// The explained finding ends with its causes, so it needs no steps. It is reported as their consequence.
#[rustfmt::skip]
const CONSEQUENCES: &[Row] = &[
    (
        &[
            MemberDead, MemberStopped, QuorumLost, NodeStandby, NodeUnstable, NodeRecovering,
            RefillBlocked, StoragePoisoned, StorageReadOnly, DiskStuck, HandshakeRefused, LargeMessagesLost, PathCut,
        ],
        &[
            BacklogStalled, HintsPending, HintsPilingUp, PartitionsDirty, TombstonesBlocked,
            NodeRecovering, VotesForgotten, WriteQuorumLost,
        ],
        waits_for_their_nodes,
    ),
    (&[PathCut], &[LocalHealth], is_about_their_nodes),
    (&[NodeRecovering, RefillBlocked], &[QuorumLost], is_about_their_nodes),
    (&[RestartUnderWay, MemberDead], &[QuorumLost], misses_only_nodes_of_the_restart),
    (&[NodeDrained, NodeStandby], &[RequestsRefused], fail_only_for_not_serving),
    (&[NodeStandby], &[SettingsNotApplied], waits_for_their_nodes),
    (&[SettingsNotApplied], &[SettingsDiffer], waits_for_their_nodes),
];

/// Leaves out the findings that others replace, and marks the consequences among the rest.
pub(super) fn explain(case: &Case, all: &[Finding]) -> Vec<Finding> {
    let is_reported = |finding: &&Finding| cause_of(case, finding, all, REPLACEMENTS).is_none();
    let reported: Vec<Finding> = all.iter().filter(is_reported).cloned().collect();
    let marked = reported.iter().map(|finding| Finding {
        consequence_of: cause_of(case, finding, &reported, CONSEQUENCES),
        ..finding.clone()
    });
    marked.collect()
}

/// The code of a finding among `all` that explains `effect` by one of these rows.
fn cause_of(case: &Case, effect: &Finding, all: &[Finding], rows: &[Row]) -> Option<Code> {
    let has = |codes: &[Code], finding: &Finding| codes == ANY || codes.contains(&finding.code);
    let mut rows = rows.iter().filter(|(_, effects, _)| has(effects, effect));
    rows.find_map(|(codes, _, explain)| {
        let others = all.iter().filter(|other| !std::ptr::eq(*other, effect));
        let causes: Vec<&Finding> = others.filter(|other| has(codes, other)).collect();
        let is_awaited =
            |cause: &&&Finding| cause.about.iter().any(|id| effect.waits_for.contains(id));
        let named = causes.iter().find(is_awaited).or(causes.first())?;
        explain(case, &causes, effect).then_some(named.code)
    })
}

fn always(_: &Case, _: &[&Finding], _: &Finding) -> bool {
    true
}

/// The paths to and from an older node fail only if upgraded members refuse it, and then the cause names it.
fn names_refused_nodes(_: &Case, causes: &[&Finding], _: &Finding) -> bool {
    causes.iter().any(|cause| !cause.about.is_empty())
}

/// Whether there are nodes, and all of them pass the test.
fn each(nodes: &[NodeId], test: impl Fn(&NodeId) -> bool) -> bool {
    !nodes.is_empty() && nodes.iter().all(test)
}

fn is_about_their_nodes(_: &Case, causes: &[&Finding], effect: &Finding) -> bool {
    each(&effect.about, |id| {
        causes.iter().any(|cause| cause.about.contains(id))
    })
}

fn waits_for_their_nodes(_: &Case, causes: &[&Finding], effect: &Finding) -> bool {
    each(&effect.waits_for, |id| {
        causes.iter().any(|cause| cause.about.contains(id))
    })
}

fn is_about_ring_members(case: &Case, _: &[&Finding], effect: &Finding) -> bool {
    each(&effect.about, |id| case.is_in_ring(id))
}

fn only_restarting_nodes_are_absent(case: &Case, _: &[&Finding], effect: &Finding) -> bool {
    each(&effect.absent, |id| case.restarting.contains(id))
}

/// Beside a lost quorum, a member is reported as dead only if it has failed during a clean restart.
fn misses_only_nodes_of_the_restart(case: &Case, causes: &[&Finding], effect: &Finding) -> bool {
    each(&effect.about, |id| {
        case.restarting.contains(id) || causes.iter().any(|cause| cause.absent.contains(id))
    })
}

/// The cause then reports the outage itself.
fn only_their_nodes_are_missing(case: &Case, causes: &[&Finding], _: &Finding) -> bool {
    causes
        .iter()
        .any(|cause| quorum_rules::is_lost_only_by(case, &cause.about))
}

fn report_the_same(_: &Case, causes: &[&Finding], effect: &Finding) -> bool {
    // a node reports a stuck disk with the code of a full one
    let reported = |cause: &Finding| match cause.code {
        Code::DiskStuck => Code::StorageReadOnly,
        code => code,
    };
    let mut codes = causes.iter().map(|cause| reported(cause));
    codes.any(|code| Some(code) == effect.stands_for)
}

fn fail_only_for_not_serving(case: &Case, causes: &[&Finding], effect: &Finding) -> bool {
    is_about_their_nodes(case, causes, effect)
        && each(&effect.about, |id| {
            failure_codes(case, id) == [Some(ErrorCode::NotServing)]
        })
}

fn cause_all_failures(case: &Case, causes: &[&Finding], effect: &Finding) -> bool {
    each(&effect.about, |id| {
        let is_explained = |code| causes.iter().any(|cause| makes_fail(case, cause, id, code));
        failure_codes(case, id).into_iter().all(is_explained)
    })
}

/// Whether `finding` makes requests fail with this code at the node `id`. An unknown code may be any.
fn makes_fail(case: &Case, finding: &Finding, id: &NodeId, code: Option<ErrorCode>) -> bool {
    let may_be = |other| code.is_none_or(|code| code == other);
    match finding.code {
        QuorumLost | WriteQuorumLost | RefillBlocked => true,
        HandshakeRefused | LargeMessagesLost | PathCut => {
            case.is_in_cut(id) || finding.absent.contains(id)
        }
        NodeWontJoin => finding.about.contains(id),
        ConnectionsFull | Overloaded => may_be(ErrorCode::TooBusy) && finding.about.contains(id),
        StorageReadOnly => may_be(ErrorCode::ReadOnly),
        DiskStuck => may_be(ErrorCode::DeadlineExceeded) && finding.about.contains(id),
        StoragePoisoned => may_be(ErrorCode::StorageUnavailable),
        _ => false,
    }
}
