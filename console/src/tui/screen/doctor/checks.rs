//! The checks of `ringmaster check`, so that the operator also sees what is well.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::doctor::{check, code::Check};

use crate::tui::{
    panel::Panel,
    theme::Tone,
    view::View,
    widget::{self, Rows, cells, digits},
};

/// Columns of one list of checks.
const WIDTH: u16 = 32;
/// From this height on, the large figure doubles.
const TALL: u16 = 24;

/// Without a current view of all members, a check passes only because nothing is known.
pub(super) fn are_known(view: &View) -> bool {
    !view.is_empty() && !view.standing.level.is_outdated() && !view.sees_only_itself()
}

/// If it passes, and if it fails.
fn labels(check: Check) -> [&'static str; 2] {
    match check {
        Check::MembersAnswer => ["Members answer", "A member does not respond"],
        Check::MembersServe => ["Members serve", "A member does not serve"],
        Check::OneCluster => ["Nodes are one cluster", "Several clusters answer"],
        Check::ViewsAgree => ["Membership views agree", "Membership views differ"],
        Check::EpochsAgree => ["Ring epochs agree", "Ring epochs differ"],
        Check::NoRingChange => ["The ring is settled", "The ring is not settled"],
        Check::Quorum => ["Keys have a quorum", "Keys lack a quorum"],
        Check::AllReplicas => ["Keys have all copies", "Keys lack a copy"],
        Check::NoHintsOwed => ["Hints are delivered", "Hints are pending"],
        Check::DisksWritable => ["Disks take writes", "A disk takes no writes"],
        Check::PathsOpen => ["Nodes reach each other", "A network path fails"],
        Check::NodesKeepUp => ["Nodes keep up", "A node does not keep up"],
        Check::NoRestart => ["Restarts are complete", "A restart is unfinished"],
        Check::AccessEnforced => ["Access control", "Access control needs work"],
        Check::SettingsAgree => ["Settings agree", "Settings differ"],
        Check::NoOtherProblem => ["No other problems", "A problem needs attention"],
    }
}

fn draw_check(view: &View, buf: &mut Buffer, row: Rect, (check, is_ok): (Check, bool)) {
    let theme = &view.theme;
    let [passes, fails] = labels(check);
    let failed = |tone| (theme.glyph(tone), tone, fails);
    let (glyph, tone, text) = match check {
        Check::AccessEnforced if is_ok && !check::has_access_control(view.cluster) => {
            (theme.glyphs.pending, Tone::Quiet, "Access control is off")
        }
        _ if is_ok => (theme.glyphs.done, Tone::Good, passes),
        _ if view.problems().next().is_none() => failed(Tone::Busy),
        Check::Quorum => failed(Tone::Bad),
        _ => failed(Tone::Warn),
    };
    let line = vec![
        theme.bullet(glyph, tone),
        Span::styled(text, theme.quiet_if(is_ok)),
    ];
    widget::draw_line(buf, row, &line.into());
}

/// Access control that is off neither passes nor fails.
fn figure(view: &View, checks: &[(Check, bool)]) -> String {
    let is_off =
        checks.contains(&(Check::AccessEnforced, true)) && !check::has_access_control(view.cluster);
    let passed = checks.iter().filter(|(_, is_ok)| *is_ok).count();
    let [passed, all] = [passed, checks.len()].map(|count| count - usize::from(is_off));
    format!("{passed} of {all} checks pass")
}

/// Rows of the panel: one for each failed check, and its border.
pub(super) fn height(view: &View) -> u16 {
    let checks = check::outcomes(view.cluster, &view.findings);
    cells(checks.iter().filter(|(_, is_ok)| !is_ok).count() + 2)
}

pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let checks = check::outcomes(view.cluster, &view.findings);
    let inside = Panel::new("Checks")
        .figure(figure(view, &checks))
        .draw(view, buf, area);
    let failed = checks.into_iter().filter(|(_, is_ok)| !is_ok);
    for (check, row) in failed.zip(inside.text.rows()) {
        draw_check(view, buf, widget::beside(row, 1)[1], check);
    }
}

/// The whole screen while there is no finding.
pub(super) fn draw_all_well(view: &View, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    if view.is_empty() {
        let inside = Panel::new("Findings").draw(view, buf, area);
        let waits = Line::styled("Waiting for the first answer of a node.", theme.quiet());
        return widget::draw_in_middle(buf, inside.text, &waits);
    }
    let checks = check::outcomes(view.cluster, &view.findings);
    let inside = Panel::new("Findings")
        .figure(figure(view, &checks))
        .draw(view, buf, area);
    let large = digits::large("OK", area.height >= TALL);
    let (upper, lower) = (cells(large.len() + 2), cells(checks.len().div_ceil(2)));
    let has_checks = upper + 1 + lower <= inside.text.height && 2 * WIDTH <= inside.text.width;
    let gap = if area.height >= TALL { 2 } else { 1 };
    let height = if has_checks {
        upper + gap + lower
    } else {
        upper
    };
    let mut rows = Rows::new(widget::centered(inside.text, 2 * WIDTH, height));
    for row in large {
        widget::draw_centered(buf, rows.take(1), &Line::styled(row, theme.ink(Tone::Good)));
    }
    rows.skip(1);
    widget::draw_centered(
        buf,
        rows.take(1),
        &Line::styled("No problems found", theme.bold()),
    );
    rows.skip(gap);
    // the labels are shorter than a column, so the first is indented to centre them
    let [left, right] = widget::beside(rows.rest(), WIDTH + 2);
    let columns = [widget::beside(left, 5)[1], right];
    let places = columns.into_iter().flat_map(Rect::rows);
    for (check, row) in checks.into_iter().zip(places) {
        draw_check(view, buf, widget::beside(row, row.width - 1)[0], check);
    }
}
