//! A finding, and how a rule builds one. Its JSON is part of the released interface.

use jiff::Timestamp;
use ringmaster_shared::{event::Severity, id::NodeId};
use serde::Serialize;

use super::{
    code::Code,
    fix::{Fix, Operation},
};

/// A problem, or one that is about to occur.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub code: Code,
    pub severity: Severity,
    /// One line, without a full stop.
    pub title: String,
    /// Cause and consequences, in a few sentences.
    pub explanation: String,
    /// For a small panel, in place of the explanation and the advice before the first commands. One sentence a line.
    #[serde(skip)]
    pub brief: Vec<String>,
    /// Observations, one line each.
    pub evidence: Vec<String>,
    /// What to do, in order.
    pub fix: Vec<Fix>,
    pub since: Option<Timestamp>,
    /// The nodes whose absence or return is all that it reports. A restart of all of them explains it.
    #[serde(skip)]
    pub absent: Vec<NodeId>,
    /// The code of the finding that causes this one. The steps of that finding cure both.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consequence_of: Option<Code>,
    /// The nodes whose state it reports, where another finding may depend on that.
    #[serde(skip)]
    pub(super) about: Vec<NodeId>,
    /// It ends without a step of its own once these nodes are well.
    #[serde(skip)]
    pub(super) waits_for: Vec<NodeId>,
    /// For a problem that a node reports: the code under which a rule would report it.
    #[serde(skip)]
    pub(super) stands_for: Option<Code>,
}

impl Finding {
    /// The first group of suggested commands; the later ones are alternatives.
    pub fn commands(&self) -> Vec<String> {
        let steps = self.proposed().map(Fix::command);
        let first = steps.skip_while(Option::is_none);
        first.map_while(|command| command).collect()
    }

    /// With the steps on the machine of `id` before those on other machines.
    #[must_use]
    pub fn with_machine_first(mut self, id: &NodeId) -> Self {
        let is_own = |step: &Fix| matches!(step, Fix::OnMachine(machine, _) if machine.node == *id);
        let first = self
            .fix
            .iter()
            .position(|s| matches!(s, Fix::OnMachine(..)));
        if let Some((first, own)) = first.zip(self.fix.iter().position(is_own)) {
            let after = self.fix[own + 1..].iter();
            let there = after.take_while(|s| matches!(s, Fix::Shell(_) | Fix::StillThere(_)));
            let last = own + there.count();
            self.fix[first..=last].rotate_left(own - first);
        }
        self
    }

    /// The severity of its mark on a screen. Too few copies and ineffective settings are marked as a risk, although
    /// they fail no check: they may be intended.
    pub fn marked_as(&self) -> Severity {
        match self.code {
            Code::FewCopies | Code::SettingIneffective => Severity::Warning,
            _ => self.severity,
        }
    }

    /// The suggested commands of the console itself, in order.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.proposed().filter_map(Fix::operation)
    }

    /// The steps before the [last resort](Fix::LastResort).
    pub fn proposed(&self) -> impl Iterator<Item = &Fix> {
        let steps = self.fix.iter();
        steps.take_while(|step| !matches!(step, Fix::LastResort(_)))
    }

    pub(super) fn new(severity: Severity, code: Code, title: impl Into<String>) -> Self {
        Self {
            code,
            severity,
            title: title.into(),
            explanation: String::new(),
            brief: Vec::new(),
            evidence: Vec::new(),
            fix: Vec::new(),
            since: None,
            absent: Vec::new(),
            consequence_of: None,
            about: Vec::new(),
            waits_for: Vec::new(),
            stands_for: None,
        }
    }

    pub(super) fn info(code: Code, title: impl Into<String>) -> Self {
        Self::new(Severity::Info, code, title)
    }

    pub(super) fn warning(code: Code, title: impl Into<String>) -> Self {
        Self::new(Severity::Warning, code, title)
    }

    pub(super) fn error(code: Code, title: impl Into<String>) -> Self {
        Self::new(Severity::Error, code, title)
    }

    pub(super) fn explain(mut self, explanation: impl Into<String>) -> Self {
        self.explanation = explanation.into();
        self
    }

    pub(super) fn brief(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.brief.extend(lines);
        self
    }

    pub(super) fn evidence(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.evidence.extend(lines);
        self
    }

    /// The first `most` lines, and a count of the rest.
    pub(super) fn evidence_up_to(self, most: usize, lines: Vec<String>) -> Self {
        let more = lines.len().saturating_sub(most);
        self.evidence(lines.into_iter().take(most))
            .evidence((more > 0).then(|| format!("and {more} more")))
    }

    pub(super) fn steps(mut self, steps: impl IntoIterator<Item = Fix>) -> Self {
        self.fix.extend(steps);
        self
    }

    pub(super) fn step(self, step: Fix) -> Self {
        self.steps([step])
    }

    pub(super) fn advise(self, text: impl Into<String>) -> Self {
        self.step(Fix::advice(text))
    }

    pub(super) fn shell(self, command: impl Into<String>) -> Self {
        self.step(Fix::shell(command))
    }

    pub(super) fn caused_by<'a>(mut self, absent: impl IntoIterator<Item = &'a NodeId>) -> Self {
        self.absent.extend(absent.into_iter().cloned());
        self
    }

    pub(super) fn about<'a>(mut self, nodes: impl IntoIterator<Item = &'a NodeId>) -> Self {
        self.about.extend(nodes.into_iter().cloned());
        self
    }

    pub(super) fn waiting_for<'a>(mut self, nodes: impl IntoIterator<Item = &'a NodeId>) -> Self {
        self.waits_for.extend(nodes.into_iter().cloned());
        self
    }

    pub(super) fn since(mut self, since: impl Into<Option<Timestamp>>) -> Self {
        self.since = since.into();
        self
    }
}

pub(super) fn has_code(found: &[Finding], code: Code) -> bool {
    found.iter().any(|finding| finding.code == code)
}
