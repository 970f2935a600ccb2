//! The doctor's screen: the selected finding, and what its keys do.

use ringmaster_ops::doctor::{Finding, code::Code, diagnose};

use super::{App, Tone, act, scroll::Scroll};
use crate::tui::message::Effect;
use crate::tui::remedy::Remedies;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DoctorState {
    /// Code and title of the selected finding; `None`: the first one.
    selected: Option<(Code, String)>,
    /// Scroll position of its details.
    pub details: Scroll,
}

impl DoctorState {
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

fn findings(app: &App) -> Vec<Finding> {
    diagnose(app.shown(), &app.link, app.now_ms, app.utc)
}

pub(super) fn select(app: &mut App, by: isize) {
    let findings = findings(app);
    let Some(last) = findings.len().checked_sub(1) else {
        return;
    };
    let here = app.doctor.position(&findings);
    let there = here.saturating_add_signed(by).min(last);
    if let Some(finding) = findings.get(there) {
        app.doctor.selected = Some((finding.code, finding.title.clone()));
    }
    if there != here {
        app.doctor.details = Scroll::default();
    }
}

/// Carries out the proposal with this index of the selected finding, as if it was typed.
pub(super) fn carry_out(app: &mut App, which: usize) -> Vec<Effect> {
    let findings = findings(app);
    let Some(finding) = findings.get(app.doctor.position(&findings)) else {
        return Vec::new();
    };
    let Some(proposal) = finding.proposals().into_iter().nth(which) else {
        let text = if finding.commands().is_empty() {
            "nothing to do from here"
        } else {
            "this has to be run elsewhere; y copies the command"
        };
        app.notify(Tone::Info, text);
        return Vec::new();
    };
    act::run(app, proposal).unwrap_or_else(|why| {
        app.notify(Tone::Warning, why);
        Vec::new()
    })
}

/// The commands of the selected finding, one a line.
pub(super) fn commands(app: &App) -> Option<String> {
    let findings = findings(app);
    let finding = findings.get(app.doctor.position(&findings))?;
    let commands = finding.commands();
    (!commands.is_empty()).then(|| commands.join("\n"))
}
