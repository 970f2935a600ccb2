//! A restart as lanes: a row for each node, and a column for each stage.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};
use ringmaster_ops::{
    format,
    operations::progress::{
        StepState,
        lanes::{Cell, Lane, Lanes, Stage},
    },
};

use super::{Page, text};
use crate::tui::{
    panel::Inside,
    theme::Tone,
    view::View,
    widget::{self, Rows, cells},
};

/// Rows of the panel beside the lanes: borders, phases and heads. With blank rows, and with only one.
const AIRY_ROWS: usize = 7;
const DENSE_ROWS: usize = 5;
/// Columns of a lane's sum.
const SUM_WIDTH: u16 = 7;
const FADE: f64 = 0.25;

/// The head of a column, and its short form.
fn head(stage: Stage) -> [&'static str; 2] {
    match stage {
        Stage::Check => ["safety check", "check"],
        Stage::Stop => ["stops", "stop"],
        Stage::Standby => ["stop all", "stop"],
        Stage::ClearGossip => ["clear gossip", "clear"],
        Stage::Start => ["starts", "start"],
        Stage::Seen => ["seen by all", "seen"],
        Stage::Hints => ["catch-up", "hints"],
        Stage::Verify => ["verify", "verify"],
        Stage::Canary => ["test write", "test"],
    }
}

/// The rows that the panel wants.
pub fn height(page: Page, lanes: &Lanes) -> u16 {
    let airy = cells(AIRY_ROWS + 2 * lanes.rows.len());
    if airy <= page.top_max() {
        airy
    } else {
        cells(DENSE_ROWS + lanes.rows.len())
    }
}

/// Whether some lanes do not fit.
pub fn scrolls(page: Page, lanes: &Lanes) -> bool {
    height(page, lanes) > page.top_max()
}

struct Columns {
    /// Of the names alone, and with their glyph and gap.
    name: usize,
    lead: u16,
    /// Of a stage with its gap.
    stage: u16,
    /// Without blank rows, every second lane is paler, so that lanes of one colour stay apart.
    is_dense: bool,
}

impl Columns {
    fn new(page: Page, lanes: &Lanes, width: u16, is_dense: bool) -> Self {
        let nodes = lanes.rows.iter().map(|lane| &lane.node);
        let name = page.view.name_width(nodes, usize::from(width) / 5);
        let lead = cells(name) + if page.is_compact() { 3 } else { 5 };
        let stages = cells(Stage::all(lanes.kind).len());
        let stage = width.saturating_sub(lead + SUM_WIDTH) / stages;
        Self {
            name,
            lead,
            stage,
            is_dense,
        }
    }

    fn places(&self, row: Rect) -> impl Iterator<Item = Rect> {
        let [_, mut rest] = widget::beside(row, self.lead);
        std::iter::repeat_with(move || {
            let [place, after] = widget::beside(rest, self.stage);
            rest = after;
            widget::beside(place, self.stage.saturating_sub(1))[0]
        })
    }
}

/// Fills a panel: `summary` at the two ends of its first row, then the lanes. `idle` stands behind a lane that has
/// not begun.
pub fn draw(
    page: Page,
    buf: &mut Buffer,
    inside: Inside,
    summary: [Line<'static>; 2],
    lanes: &Lanes,
    idle: &'static str,
) {
    let (view, area) = (page.view, page.padded(inside));
    let (total, height) = (lanes.rows.len(), usize::from(area.height) + 2);
    let is_airy = AIRY_ROWS + 2 * total <= height;
    let mut rows = Rows::new(area);
    rows.skip(is_airy.into());
    let [phases, times] = summary;
    widget::draw_ends(buf, rows.take(1), phases, &times);
    rows.skip((DENSE_ROWS + total.min(3) <= height).into());
    let columns = Columns::new(page, lanes, area.width, !is_airy);
    draw_heads(view, buf, rows.take(1), &columns, lanes);
    rows.skip(is_airy.into());
    let current = lanes.current().map_or(total, |(row, _)| row);
    let top = page.state.lanes.top(current, total, rows.left().into());
    let places = rows.rest().rows().step_by(1 + usize::from(is_airy));
    for (lane, row) in lanes.rows.iter().skip(top).zip(places) {
        draw_lane(view, buf, row, &columns, lane, idle);
    }
    inside.scroll_bar(view, buf, rows.rest(), top, total);
}

fn draw_heads(view: &View, buf: &mut Buffer, row: Rect, columns: &Columns, lanes: &Lanes) {
    let (theme, stages) = (&view.theme, Stage::all(lanes.kind));
    let fits = |stage: &Stage| head(*stage)[0].len() < usize::from(columns.stage);
    let form = usize::from(!stages.iter().all(fits));
    for ((column, stage), place) in stages.into_iter().enumerate().zip(columns.places(row)) {
        let is_active = lanes.rows.iter().any(|l| l.cells[column].is_active());
        let style = if is_active {
            theme.bold()
        } else {
            theme.quiet()
        };
        widget::draw_centered(buf, place, &Line::styled(head(stage)[form], style));
    }
}

fn state(lane: &Lane) -> StepState {
    let has = |is: fn(&Cell) -> bool| lane.cells.iter().any(is);
    if has(|cell| matches!(cell, Cell::Failed(_))) {
        StepState::Failed
    } else if has(|cell| matches!(cell, Cell::Running(_))) {
        StepState::Running
    } else if lane.is_done() {
        StepState::Done
    } else {
        StepState::Pending
    }
}

fn draw_lane(view: &View, buf: &mut Buffer, row: Rect, columns: &Columns, lane: &Lane, idle: &str) {
    let (theme, now, state) = (&view.theme, view.ctx.utc, state(lane));
    let (glyph, style) = text::mark(theme, state);
    let name = view.name_in(&lane.node, columns.name).content;
    let name = Span::styled(name, theme.node(view.color(&lane.node)).bold());
    let sum = match (lane.time(now), state) {
        (Some(time), _) => text::time(time),
        (None, StepState::Pending) => idle.to_owned(),
        (None, StepState::Done) => "done".to_owned(),
        (None, _) => String::new(),
    };
    widget::draw_ends(buf, row, glyph + name, &Line::styled(sum, style));
    let fade = if columns.is_dense && row.y % 2 == 1 {
        FADE
    } else {
        0.0
    };
    for (cell, place) in lane.cells.iter().zip(columns.places(row)) {
        draw_cell(view, buf, place, lane, *cell, fade);
    }
}

fn draw_cell(view: &View, buf: &mut Buffer, place: Rect, lane: &Lane, cell: Cell, fade: f64) {
    let (theme, width) = (&view.theme, usize::from(place.width));
    let color = view.color(&lane.node);
    let fill = |glyph: &str, style| Line::styled(glyph.repeat(width), style);
    let (done, plain) = (theme.glyphs.done, Style::new());
    let block = |tone| (theme.glyph(tone), fill(" ", theme.block(tone)), plain);
    let (glyph, behind, style) = match (cell, theme.faded(theme.node_muted(color), fade).fg) {
        (Cell::Pending, _) => return widget::draw_line(buf, place, &fill("─", theme.faint())),
        (Cell::Running(_), _) => block(Tone::Busy),
        (Cell::Failed(_), _) => block(Tone::Bad),
        (Cell::Done(_), Some(shade)) => (done, fill(" ", plain.bg(shade)), plain),
        (Cell::Done(_), None) => (done, fill("━", theme.node(color)), Style::reset()),
    };
    let timed = cell.time(view.ctx.utc).map(text::time).map(|time| {
        let tight = time.replace(' ', "");
        [
            format!(" {glyph} {time} "),
            format!("{glyph} {time}"),
            format!("{glyph}{tight}"),
        ]
    });
    let mut labels = timed.into_iter().flatten().chain([format!(" {glyph} ")]);
    let label = labels.find(|label| format::width(label) <= width);
    widget::draw_line(buf, place, &behind);
    widget::draw_centered(buf, place, &Line::styled(label.unwrap_or_default(), style));
}
