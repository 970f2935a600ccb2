//! The whole of one finding, in a panel of its severity.

use ratatui::{buffer::Buffer, layout::Rect, text::Span};
use ringmaster_ops::{doctor::Finding, format};

use super::{DETAIL, Doctor};
use crate::tui::{
    action::Action,
    panel::{
        self, KeyHint, finding,
        finding::steps::{Step, Steps, mark},
        sheet::Sheet,
    },
    proposal::{Proposal, proposals},
    view::View,
    widget,
};

/// Lines of evidence; the others are counted.
const EVIDENCE_MAX: usize = 8;
/// Cells of a border that its title and its keys cannot use.
const BORDER: u16 = 6;

pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect, state: &Doctor, finding: &Finding) {
    let steps = Steps::of(finding);
    let selected = state.command_in(&steps);
    let sheet = sheet(view, area, finding, &steps);
    let labels: Vec<String> = match selected.and_then(|n| steps.commands().nth(n)) {
        Some(command) => command
            .operation
            .iter()
            .map(|op| Proposal::of(op).label)
            .collect(),
        None => proposals(finding).into_iter().map(|p| p.label).collect(),
    };
    let proposed = [Action::Enter, Action::Alternative].iter().zip(&labels);
    let mut keys: Vec<KeyHint> = proposed.map(|(action, label)| action.hint(label)).collect();
    let copy = selected.map(|_| Action::Yank.hint("copy this command"));
    keys.extend(copy.or_else(|| finding::copy_hint(finding)));
    if steps.commands().count() > finding.commands().len().min(1) {
        keys.push(Action::NextNode.hint("next command"));
    }
    if sheet.height() > usize::from(area.height.saturating_sub(2)) {
        keys.push(Action::Page(1).hint("more"));
    }
    // what the border cannot take goes into a row above it, so the first keys are read first
    let [border, _] = widget::beside(area, area.width.saturating_sub(BORDER));
    let fitting = panel::fitting(view, &keys, border).len();
    let (above, below) = keys.split_at(if fitting < keys.len() { fitting } else { 0 });
    let mut inside = finding::panel(view, finding, area)
        .keys(below)
        .note(finding.code.to_string())
        .scrolls(DETAIL)
        .draw(view, buf, area);
    if !above.is_empty() {
        let [text, row] = widget::above(inside.text, inside.text.height.saturating_sub(1));
        panel::draw_keys(view, buf, widget::beside(row, 1)[1], above);
        (inside.text, inside.full.height) = (text, text.height);
    }
    if state.seeks_command.take() {
        let line = selected.and_then(|number| sheet.line_of(number));
        let half = usize::from(inside.text.height / 2);
        state.details.borrow_mut().top = line.unwrap_or(0).saturating_sub(half);
    }
    sheet.draw(view, buf, inside, &state.details.borrow(), selected);
}

fn sheet(view: &View, area: Rect, finding: &Finding, steps: &Steps) -> Sheet {
    let theme = &view.theme;
    let mut sheet = Sheet::new(view, area);
    if format::width(&finding.title) + 2 > usize::from(area.width.saturating_sub(BORDER)) {
        sheet.text(&finding.title, theme.strong(mark(view, finding).1));
    }
    let commands = add_steps(view, &mut sheet, "Do", &steps.proposed, 0);
    if !finding.explanation.is_empty() {
        sheet.heading("What it means");
        sheet.text(&finding.explanation, theme.plain());
    }
    add_evidence(view, &mut sheet, &finding.evidence);
    if let Some((heading, steps)) = &steps.last_resort {
        add_steps(view, &mut sheet, heading, steps, commands);
    }
    sheet
}

fn add_evidence(view: &View, sheet: &mut Sheet, evidence: &[String]) {
    let theme = &view.theme;
    if !evidence.is_empty() {
        sheet.heading("Seen");
    }
    let bullet = || Span::styled(if theme.is_ascii() { "- " } else { "· " }, theme.quiet());
    for seen in evidence.iter().take(EVIDENCE_MAX) {
        sheet.hanging(bullet(), seen, theme.plain());
    }
    if let Some(more @ 1..) = evidence.len().checked_sub(EVIDENCE_MAX) {
        sheet.hanging(bullet(), &format!("and {more} more"), theme.quiet());
    }
}

/// Its commands count on from `number`. Returns the next number.
fn add_steps(
    view: &View,
    sheet: &mut Sheet,
    heading: &str,
    steps: &[Step],
    mut number: usize,
) -> usize {
    let theme = &view.theme;
    if !steps.is_empty() {
        sheet.heading(heading);
    }
    for step in steps {
        match step {
            Step::Advice(text) => sheet.text(text, theme.plain()),
            Step::Run(command) => {
                sheet.command(number, command.lines(theme, sheet.width() - 1, usize::MAX));
                number += 1;
            }
        }
    }
    number
}
