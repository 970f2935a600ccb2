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

fn label(check: Check) -> &'static str {
    match check {
        Check::MembersAnswer => "Members answer",
        Check::MembersServe => "Members serve",
        Check::OneCluster => "Nodes are one cluster",
        Check::ViewsAgree => "Membership views agree",
        Check::EpochsAgree => "Ring epochs agree",
        Check::NoRingChange => "The ring is settled",
        Check::Quorum => "Keys have a quorum",
        Check::AllReplicas => "Keys have all copies",
        Check::NoHintsOwed => "Hints are delivered",
        Check::DisksWritable => "Disks take writes",
        Check::PathsOpen => "Nodes reach each other",
        Check::NodesKeepUp => "Nodes keep up",
        Check::NoRestart => "Restarts are complete",
        Check::AccessEnforced => "Access control",
        Check::SettingsAgree => "Settings agree",
        Check::NoOtherProblem => "No other problems",
    }
}

fn draw_check(view: &View, buf: &mut Buffer, row: Rect, (check, is_ok): (Check, bool)) {
    let theme = &view.theme;
    let (tone, answer) = match check {
        _ if is_ok => (Tone::Good, ""),
        _ if view.problems().next().is_none() => (Tone::Busy, "not yet"),
        Check::Quorum => (Tone::Bad, "no"),
        _ => (Tone::Warn, "no"),
    };
    let (glyph, style) = if is_ok {
        (theme.glyphs.done, theme.quiet())
    } else {
        (theme.glyph(tone), theme.plain())
    };
    let line = Line::from(vec![
        theme.bullet(glyph, tone),
        Span::styled(label(check), style),
    ]);
    widget::draw_ends(buf, row, line, &Line::styled(answer, theme.strong(tone)));
}

fn figure(checks: &[(Check, bool)]) -> String {
    let passed = checks.iter().filter(|(_, is_ok)| *is_ok).count();
    format!("{passed} of {} checks pass", checks.len())
}

/// Rows of the panel: one for each failed check, and its border.
pub(super) fn height(view: &View) -> u16 {
    let checks = check::outcomes(view.cluster, &view.findings);
    cells(checks.iter().filter(|(_, is_ok)| !is_ok).count() + 2)
}

pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let checks = check::outcomes(view.cluster, &view.findings);
    let inside = Panel::new("Checks")
        .figure(figure(&checks))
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
        .figure(figure(&checks))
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
