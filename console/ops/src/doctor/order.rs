//! Orders the steps of all findings, each step once. The text of `doctor` and the dashboard's screen show this order.
//!
//! The `fix` of a single finding is complete, so several findings may have the same step.

use ringmaster_shared::{event::Severity, id::NodeId};

use super::{
    finding::Finding,
    fix::{Fix, Machine},
};

/// The findings in the order in which to work on them, each with only the steps that no other has given.
///
/// Problems come before notes, and consequences last. A finding whose command has to wait follows the others, whose
/// steps it may need. A command that is a last resort for one finding is no ordinary step of another.
pub fn in_order(findings: &[Finding]) -> Vec<Finding> {
    let mut ordered = findings.to_vec();
    ordered.sort_by_key(|f| {
        let is_note = f.severity == Severity::Info;
        (f.consequence_of.is_some(), is_note, has_to_wait(&f.fix))
    });
    let mut given = Given::default();
    let last_resorts: Vec<Vec<Fix>> = ordered
        .iter()
        .map(|finding| {
            let last = &finding.fix[finding.proposed().count()..];
            let each = last.chunk_by(|_, next| !matches!(next, Fix::LastResort(_)));
            each.filter(|resort| given.add(resort))
                .flatten()
                .cloned()
                .collect()
        })
        .collect();
    for (finding, last_resort) in ordered.iter_mut().zip(last_resorts) {
        let proposed: Vec<Fix> = finding.proposed().cloned().collect();
        finding.fix = match finding.consequence_of {
            Some(cause) => vec![Fix::Advice(format!(
                "This follows from {cause}, and ends with it."
            ))],
            None => new_steps(&proposed, &mut given),
        };
        if finding.fix != proposed {
            finding.brief.clear();
        }
        finding.fix.extend(last_resort);
    }
    ordered
}

fn has_to_wait(fix: &[Fix]) -> bool {
    fix.iter().any(|fix| matches!(fix, Fix::Afterwards(..)))
}

fn new_steps(proposed: &[Fix], given: &mut Given) -> Vec<Fix> {
    let new = steps(proposed).filter(|step| given.add(step));
    let mut new: Vec<Fix> = new.flatten().cloned().collect();
    if new.is_empty() {
        new.push(Fix::advice("The other steps cover this."));
    } else if has_to_wait(&new) && new.first() != proposed.first() {
        new.insert(0, Fix::advice("Finish the steps above first."));
    }
    new
}

/// Splits a fix into steps. A step is a piece of advice with the commands that follow it on one machine.
pub(super) fn steps(fix: &[Fix]) -> impl Iterator<Item = &[Fix]> {
    fix.chunk_by(|before, next| match next {
        Fix::Advice(_) | Fix::LastResort(_) => false,
        Fix::OnMachine(..) => matches!(before, Fix::Advice(_) | Fix::LastResort(_)),
        Fix::Shell(_) | Fix::StillThere(_) => true,
        Fix::Run(..) | Fix::Afterwards(..) | Fix::NotYet(..) => {
            before.mentioned_command().is_none()
        }
    })
}

/// The machine on which the step runs, if it names one.
pub(super) fn machine_of(step: &[Fix]) -> Option<&Machine> {
    step.iter().find_map(|fix| match fix {
        Fix::OnMachine(machine, _) => Some(machine),
        _ => None,
    })
}

/// The commands of the steps so far with their machines, and the texts of the steps without a command.
#[derive(Default)]
struct Given(Vec<(Option<NodeId>, String)>);

impl Given {
    /// Returns whether the step has anything new.
    fn add(&mut self, step: &[Fix]) -> bool {
        let mut items: Vec<String> = step.iter().filter_map(Fix::mentioned_command).collect();
        if items.is_empty() {
            items.extend(step.iter().map(Fix::to_string));
        }
        let node = machine_of(step).map(|machine| &machine.node);
        items.retain(|item| {
            !self.0.iter().any(|(at, known)| {
                known == item && at.as_ref().zip(node).is_none_or(|(at, here)| at == here)
            })
        });
        let is_new = !items.is_empty();
        self.0
            .extend(items.into_iter().map(|item| (node.cloned(), item)));
        is_new
    }
}
