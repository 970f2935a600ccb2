//! The doctor's screen: the selected finding and command, and what their keys do.

use std::cell::{Cell, RefCell};

use ringmaster_ops::{
    cluster::{SIZES_INTERVAL_MS, TOP_INTERVAL_MS},
    doctor::{Finding, code::Code, culprits::Inquiry},
};

use crate::tui::{
    command::Command,
    context::{Context, Tone},
    message::Op,
    panel::finding::{self, steps::Steps},
    proposal::{Proposal, proposals},
    scroll::Scroll,
    view::View,
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Doctor {
    /// Code and title of the selected finding; `None`: the first one.
    selected: Option<(Code, String)>,
    /// The selected command, by its number and text: in a finding that has changed, a number is another command.
    pub(super) command: Option<(usize, String)>,
    /// Scroll position of its details.
    pub(super) details: RefCell<Scroll>,
    /// Set until a frame has scrolled to the selected command.
    pub(super) seeks_command: Cell<bool>,
    /// When the load, the sizes and the locks may be requested again, on the console's clock.
    due_ms: [u64; 3],
}

impl Doctor {
    /// Requests the reports that may explain the findings, if they are due.
    pub(super) fn inquire(&mut self, ctx: &mut Context) {
        let Some(endpoint) = ctx.link.endpoint.clone().filter(|_| !ctx.link.is_file) else {
            return;
        };
        let mut inquiry = Inquiry::of(&ctx.cluster, &View::live(ctx).findings);
        let [top_due, sizes_due, locks_due] = &mut self.due_ms;
        for (is_wanted, due_ms, interval_ms) in [
            (&mut inquiry.top, top_due, TOP_INTERVAL_MS),
            (&mut inquiry.sizes, sizes_due, SIZES_INTERVAL_MS),
            (&mut inquiry.locks, locks_due, SIZES_INTERVAL_MS),
        ] {
            *is_wanted &= ctx.now_ms >= *due_ms;
            if *is_wanted {
                *due_ms = ctx.now_ms + interval_ms;
            }
        }
        if inquiry != Inquiry::default() {
            ctx.request(endpoint, Op::Inquire(inquiry));
        }
    }

    /// The index of the selected finding. One whose title has changed is found by its code.
    pub(super) fn position(&self, findings: &[Finding]) -> usize {
        let Some((code, title)) = &self.selected else {
            return 0;
        };
        let same = findings
            .iter()
            .position(|f| f.code == *code && f.title == *title);
        let alike = || findings.iter().position(|f| f.code == *code);
        same.or_else(alike).unwrap_or(0)
    }

    pub(super) fn select(&mut self, findings: &[Finding], at: usize) {
        let at = at.min(findings.len().saturating_sub(1));
        if at != self.position(findings) {
            *self = Self {
                due_ms: self.due_ms,
                ..Self::default()
            };
        }
        self.selected = findings.get(at).map(|f| (f.code, f.title.clone()));
    }

    /// The number of the selected command, while the finding has it.
    pub(super) fn command_in(&self, steps: &Steps) -> Option<usize> {
        let (number, line) = self.command.as_ref()?;
        (steps.commands().nth(*number)?.line == *line).then_some(*number)
    }

    pub(super) fn select_command(&mut self, finding: &Finding, number: usize) {
        let steps = Steps::of(finding);
        self.command = steps
            .commands()
            .nth(number)
            .map(|c| (number, c.line.clone()));
    }

    /// After the last command none is selected.
    pub(super) fn next_command(&mut self, finding: &Finding) {
        let number = self.command_in(&Steps::of(finding));
        self.select_command(finding, number.map_or(0, |number| number + 1));
        self.seeks_command.set(true);
    }

    /// The selected command, or else the first proposal.
    pub(super) fn run_selected(&self, finding: &Finding, ctx: &mut Context) -> Option<Command> {
        let steps = Steps::of(finding);
        let Some(selected) = self
            .command_in(&steps)
            .and_then(|n| steps.commands().nth(n))
        else {
            return proposal(finding, ctx, 0);
        };
        if selected.operation.is_none() {
            ctx.notify(Tone::Quiet, "this is a command for a shell; y copies it");
        }
        Some(Proposal::of(selected.operation.as_ref()?).command)
    }

    /// The selected command, or else the first ones of the finding.
    pub(super) fn to_copy(&self, finding: &Finding) -> Option<String> {
        let is_selected = self.command_in(&Steps::of(finding)).is_some();
        let selected = self.command.clone().filter(|_| is_selected);
        selected
            .map(|(_, line)| line)
            .or_else(|| finding::command(finding))
    }
}

/// The proposal with this index. Without one, it notifies the operator.
pub(super) fn proposal(finding: &Finding, ctx: &mut Context, which: usize) -> Option<Command> {
    let proposal = proposals(finding).into_iter().nth(which);
    if proposal.is_none() {
        let text = if finding.commands().is_empty() {
            "nothing to do from here"
        } else {
            "y copies this command for a shell; Tab selects another, and Enter runs those of ringmaster"
        };
        ctx.notify(Tone::Quiet, text);
    }
    proposal.map(|proposal| proposal.command)
}
