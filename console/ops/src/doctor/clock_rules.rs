//! Clocks that are wrong: those of nodes, or that of the console's machine.

use std::{collections::BTreeSet, time::Duration};

use ringmaster_shared::{event::EventCode, id::NodeId};

use super::{case::Case, code::Code, commands::SET_THE_CLOCK, finding::Finding};
use crate::{cluster::LinkState, format};

/// Largest difference between the clocks of the console and its node without a finding.
const SKEW_MAX_MS: i64 = 500;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let is_connected = case.link.state == LinkState::Connected;
    let mut found = Vec::from_iter(console_skew(case).filter(|_| is_connected));
    found.extend(timestamps_ahead(case));
    if found.is_empty() {
        found.extend(clocks(case));
    }
    found
}

fn console_skew(case: &Case) -> Option<Finding> {
    let skew = case.cluster.clock_skew_ms?;
    let at = case.link.endpoint.as_deref().unwrap_or("the node");
    let by = format::age(Duration::from_millis(skew.unsigned_abs()));
    let way = if skew > 0 { "ahead of" } else { "behind" };
    let title = format!("The clock of {at} is {by} {way} this machine's");
    (skew.abs() > SKEW_MAX_MS).then(|| {
        Finding::warning(Code::ClockSkew, title)
            .explain(
                "Ages are measured on this machine and stay correct; event times come from the \
                 nodes. Which of two concurrent writes wins depends on the nodes' clocks.",
            )
            .shell("timedatectl status")
            .shell("chronyc tracking")
            .advise(SET_THE_CLOCK)
    })
}

fn timestamps_ahead(case: &Case) -> Option<Finding> {
    let until = case.cluster.timestamps_ahead_until(case.now_ms)?;
    let title = format!("Timestamps are ahead of the clocks until {until:.0}");
    let finding = Finding::warning(Code::ClockSkew, title).explain(
        "A clock was ahead and has been set back, but timestamps never go back. Until that time, tombstones are not \
         collected, and a write that failed can still replace a later conditional write, lock or counter.",
    );
    let advice = "Check that the clocks are right. Then wait, or restore a backup into a new cluster. A restart does not help.";
    Some(finding.advise(advice))
}

/// Nodes whose clocks differ from those of the others, whichever this console is connected to.
fn clocks(case: &Case) -> Option<Finding> {
    let off = case.cluster.clocks_off(case.now_ms, case.utc);
    let events = case.recent_events(EventCode::ClockSkew);
    let wrong: Vec<&NodeId> = off.keys().collect();
    let title = match wrong[..] {
        [] if events.is_empty() => return None,
        [] => "The nodes' clocks differ".to_owned(),
        [one] => format!("The clock of {one} is wrong"),
        ref some => format!("The clocks of {} are wrong", format::names(some)),
    };
    let unexplained = events
        .iter()
        .filter(|e| e.subject.as_ref().is_none_or(|id| !off.contains_key(id)));
    let finding = Finding::warning(Code::ClockSkew, title)
        .explain(
            "Which of two concurrent writes wins depends on the clocks, so the later one may lose. \
             No write is dropped.",
        )
        .evidence(off.iter().map(|(id, seconds)| {
            let by = format::age(Duration::from_secs(seconds.unsigned_abs()));
            let way = if *seconds > 0 { "ahead of" } else { "behind" };
            format!("the clock of {id} is {by} {way} the others")
        }))
        .evidence(
            unexplained
                .map(|e| e.message.clone())
                .collect::<BTreeSet<_>>(),
        )
        .steps(wrong.first().map(|id| case.on_machine(id, ":")))
        .shell("timedatectl status")
        .shell("chronyc tracking")
        .advise(SET_THE_CLOCK);
    Some(finding.since(events.first().map(|e| e.time)))
}
