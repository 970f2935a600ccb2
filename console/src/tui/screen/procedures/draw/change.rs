//! A ring change while it runs, and its result.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{cluster::change, format, operations::progress::StepState};
use ringmaster_shared::{api::ring::Change, id::NodeId};

use super::{
    CANCEL, CLOSE, Page, restart, step,
    text::{self, Lines},
};
use crate::tui::{
    panel::Panel,
    screen::{procedures::ring_change::Run, ring::nodes},
    theme::Tone,
    view::{View, work},
    widget::{self, Rows, bar, cells},
};

pub fn draw(page: Page, buf: &mut Buffer, run: &Run) {
    let (view, theme) = (page.view, &page.view.theme);
    let lower = draw_steps(page, buf, run);
    let (area, panel, lines);
    if let Some(outcome) = &run.outcome {
        let (Ok(words) | Err(words)) = outcome;
        area = page.menu(buf, lower);
        panel = text::result_panel(theme, outcome);
        lines = text::wrapped(words, text::width_in(area), theme.plain());
    } else {
        area = lower;
        panel = Panel::new(format!("{} Waiting", theme.glyphs.warn)).tone(Tone::Warn);
        lines = obstacle(view, run.change(), text::width_in(area));
    }
    let below = if lines.is_empty() {
        area
    } else {
        text::draw_above(view, buf, area, panel, lines)
    };
    nodes::draw(view, buf, below, Panel::new("Nodes"));
}

/// Returns the area below the panel.
fn draw_steps(page: Page, buf: &mut Buffer, run: &Run) -> Rect {
    let (view, gap) = (page.view, u16::from(!page.is_compact()));
    let [top, lower] = page.split(cells(run.steps.len()) + 5 + 3 * gap);
    let by = if run.ours {
        "in this console"
    } else {
        "elsewhere"
    };
    let begun = format!("begun {} {by}", view.time(run.started));
    let keys = [if run.is_running() { CANCEL } else { CLOSE }];
    let panel = Panel::new(format!("Ring change: {}", change::words(run.change())));
    let panel = panel.figure(text::asked_or(page, &begun)).keys(&keys);
    let inside = panel.focused(run.is_running()).draw(view, buf, top);
    let mut rows = Rows::new(page.padded(inside));
    let copying = work::of_ring_change(view).filter(|_| run.is_running());
    let current = run.steps.iter().find(|s| s.state != StepState::Done);
    let work = current.map_or("Copy".to_owned(), |step| format::capitalised(&step.title));
    let phases = text::phases_of(page, &work, run.outcome.as_ref());
    let left = copying.and_then(|c| c.left);
    let times = restart::times(page, run.started, run.ended_utc, left);
    rows.skip(gap);
    widget::draw_ends(buf, rows.take(1), phases, &times);
    rows.skip((usize::from(rows.left()) > run.steps.len()).into());
    let wide = step::title_width(&run.steps);
    for step in &run.steps {
        step::draw(&view.theme, buf, rows.take(1), step, wide);
    }
    rows.skip(gap);
    if let Some(copying) = copying {
        draw_copied(view, buf, rows.take(1), copying.copied, copying.partitions);
    } else if run.is_running() {
        let about = Line::styled(work::DURING_RING_CHANGE, view.theme.quiet());
        rows.line(buf, &widget::fit(about, page.text_width().into()));
    }
    lower
}

fn draw_copied(view: &View, buf: &mut Buffer, row: Rect, copied: usize, of: usize) {
    let theme = &view.theme;
    let digits = of.to_string().len();
    let count = Line::from(vec![
        Span::styled(format!(" {copied:>digits$}"), theme.bold()),
        Span::styled(format!(" of {of} copied"), theme.quiet()),
    ]);
    let width = usize::from(row.width).saturating_sub(count.width() + 1);
    let share = copied as f64 / of.max(1) as f64;
    let bar = bar::progress(share, width, theme);
    widget::draw_ends(buf, row, bar.into_iter().collect(), &count);
}

/// Why the change does not advance, or may have advanced unseen.
fn obstacle(view: &View, running: &Change, width: u16) -> Lines {
    // no change waits for the dead node that it takes out
    let dead = match running {
        Change::Remove { node: dead } | Change::Replace { dead, .. } => Some(dead),
        _ => None,
    };
    let members = view.ring.members.iter();
    let absent = members.filter(|member| !member.is_up && Some(&member.id) != dead);
    let absent: Vec<NodeId> = absent.map(|member| member.id.clone()).collect();
    let why = if view.standing.level.is_outdated() {
        "No fresh data: this is the last known state.".to_owned()
    } else if absent.is_empty() {
        return Vec::new();
    } else {
        let verb = if absent.len() == 1 { "is" } else { "are" };
        format!(
            "{} {verb} unreachable. The change waits and resumes automatically; press c to cancel it.",
            change::list(&absent)
        )
    };
    text::wrapped(&why, width, view.theme.plain())
}
