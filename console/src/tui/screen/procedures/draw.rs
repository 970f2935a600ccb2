//! The layout of all layers: the procedure on top; below it a text and a graph.

mod change;
mod clients;
mod lanes;
mod log;
mod menu;
mod now;
mod plan;
mod preview;
mod restart;
mod step;
mod text;

use ratatui::{
    buffer::Buffer,
    layout::{Margin, Rect},
};

use super::{Layer, Procedures};
use crate::tui::{
    action::Action,
    panel::{Inside, KeyHint},
    view::{Size, View},
    widget::{above, beside},
};

const ANSWERS: KeyHint = Action::ToggleLog.hint("answers of each node");
const CANCEL: KeyHint = Action::Cancel.hint("cancel");
const CLOSE: KeyHint = Action::Back.hint("close");

/// The least rows below the top panel, and on a small screen.
const LOWER_ROWS: u16 = 14;
const TEXT_ROWS: u16 = 7;
/// The least rows of the top panel, and of a graph's.
const TOP_MIN: u16 = 7;
const GRAPH_MIN: u16 = 5;
/// Columns of the menu beside a result on a small screen.
const MENU_NARROW: u16 = 30;
const MENU_WIDE: u16 = 48;

pub fn draw(view: &View, state: &Procedures, buf: &mut Buffer, area: Rect) {
    let page = Page { view, state, area };
    match state.layer(view.ctx) {
        Layer::Plan(planned) => plan::draw(page, buf, planned),
        Layer::Choosing(choosing) => menu::draw_choosing(page, buf, choosing),
        Layer::Preview(preview) => preview::draw(page, buf, preview),
        Layer::Log(progress) => log::draw(page, buf, progress),
        Layer::Remote(running) => restart::draw_remote(page, buf, &running),
        Layer::Own(progress) => restart::draw_own(page, buf, progress),
        Layer::Change(run) => change::draw(page, buf, run),
        Layer::Menu => menu::draw(page, buf),
    }
}

#[derive(Clone, Copy)]
struct Page<'a> {
    view: &'a View<'a>,
    state: &'a Procedures,
    area: Rect,
}

impl Page<'_> {
    fn is_compact(self) -> bool {
        Size::of(self.area) == Size::Compact
    }

    /// The most rows of the top panel.
    fn top_max(self) -> u16 {
        let lower = if self.is_compact() {
            TEXT_ROWS
        } else {
            LOWER_ROWS
        };
        self.area.height.saturating_sub(lower).max(TOP_MIN)
    }

    /// The top panel with the rows that it wants, and the area below it.
    fn split(self, wanted: u16) -> [Rect; 2] {
        above(self.area, wanted.min(self.top_max()))
    }

    /// The text area of the top panel, which has wider margins than the others.
    fn padded(self, inside: Inside) -> Rect {
        inside
            .text
            .inner(Margin::new((!self.is_compact()).into(), 0))
    }

    /// The width of [`Self::padded`].
    fn text_width(self) -> u16 {
        self.area
            .width
            .saturating_sub(if self.is_compact() { 4 } else { 6 })
    }

    fn left_width(self) -> u16 {
        MENU_WIDE.min(self.area.width / 20 * 9)
    }

    /// Draws the menu below a result; returns the area beside it.
    fn menu(self, buf: &mut Buffer, lower: Rect) -> Rect {
        let width = if self.is_compact() {
            MENU_NARROW
        } else {
            self.left_width()
        };
        let [left, right] = beside(lower, width);
        menu::draw_narrow(self, buf, left);
        right
    }
}
