//! The doctor's screen: the selected finding, and what its keys do.

use ringmaster_ops::doctor::{Finding, code::Code, diagnose};

use crate::tui::{
    command::Command,
    context::{Context, Tone},
    proposal::proposals,
    scroll::Scroll,
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Doctor {
    /// Code and title of the selected finding; `None`: the first one.
    selected: Option<(Code, String)>,
    /// Scroll position of its details.
    pub details: Scroll,
}

impl Doctor {
    /// The index of the selected finding. One whose title has changed is found by its code.
    pub fn position(&self, findings: &[Finding]) -> usize {
        let Some((code, title)) = &self.selected else {
            return 0;
        };
        let same = findings.iter();
        let same = same
            .clone()
            .position(|f| f.code == *code && f.title == *title);
        let alike = || findings.iter().position(|f| f.code == *code);
        same.or_else(alike).unwrap_or(0)
    }
}

fn findings(ctx: &Context) -> Vec<Finding> {
    diagnose(ctx.shown(), &ctx.link, ctx.now_ms, ctx.utc)
}

pub fn select(state: &mut Doctor, ctx: &Context, by: isize) {
    let findings = findings(ctx);
    let Some(last) = findings.len().checked_sub(1) else {
        return;
    };
    let here = state.position(&findings);
    let there = here.saturating_add_signed(by).min(last);
    if let Some(finding) = findings.get(there) {
        state.selected = Some((finding.code, finding.title.clone()));
    }
    if there != here {
        state.details = Scroll::default();
    }
}

/// The proposal with this index of the selected finding. Without one, it notifies the operator.
pub fn proposal(state: &Doctor, ctx: &mut Context, which: usize) -> Option<Command> {
    let findings = findings(ctx);
    let finding = findings.get(state.position(&findings))?;
    let proposal = proposals(finding).into_iter().nth(which);
    if proposal.is_none() {
        let text = if finding.commands().is_empty() {
            "nothing to do from here"
        } else {
            "this has to be run elsewhere; y copies the command"
        };
        ctx.notify(Tone::Info, text);
    }
    proposal.map(|proposal| proposal.command)
}

/// The commands of the selected finding, one a line.
pub fn commands(state: &Doctor, ctx: &Context) -> Option<String> {
    let findings = findings(ctx);
    let finding = findings.get(state.position(&findings))?;
    let commands = finding.commands();
    (!commands.is_empty()).then(|| commands.join("\n"))
}
