//! The layout: six panels, or on a small terminal the prefixes and one other.

mod clients;
mod figures;
mod keys;
mod list;
mod locks;
mod prefixes;
mod requests;
mod section;
mod work;

use ratatui::{buffer::Buffer, layout::Rect};

use super::{Details, Top, cursor::Pane};
use crate::tui::{
    panel::{KeyHint, Panel, sheet::Sheet},
    screen::interface::{Action, BACK, Size, Target, View},
    widget::{self, above, beside, cells},
};
pub use prefixes::order_of;

const DETAILS_WIDTH: u16 = 76;
const COPY_ID: KeyHint = Action::Yank.hint("copy the request ID");
const LIMIT: KeyHint = Action::Limit.hint("limit");
const OPEN_IN_DATA: KeyHint = Action::OpenInData.hint("open in Data");

pub fn draw(view: &View, top: &Top, buf: &mut Buffer, area: Rect) {
    let is_compact = Size::of(area) == Size::Compact;
    for (pane, place) in layout(top.cursor.pane, area) {
        match pane {
            Pane::Prefixes => prefixes::draw(view, top, buf, place, is_compact),
            Pane::Keys if top.shows_largest => keys::draw_largest(view, top, buf, place),
            Pane::Keys => keys::draw_hot(view, top, buf, place),
            Pane::Clients => clients::draw(view, top, buf, place),
            Pane::Locks => locks::draw(view, top, buf, place),
            Pane::Requests => requests::draw(view, top, buf, place),
            Pane::Work => work::draw(view, top, buf, place),
        }
    }
    if let Some(details) = &top.details {
        draw_details(view, top, details, buf, area);
    }
}

fn layout(focus: Pane, area: Rect) -> Vec<(Pane, Rect)> {
    if Size::of(area) == Size::Compact {
        let [upper, lower] = above(area, area.height / 2);
        let other = if focus == Pane::Prefixes {
            Pane::Keys
        } else {
            focus
        };
        return vec![(Pane::Prefixes, upper), (other, lower)];
    }
    let elevenths = |count| cells(usize::from(area.height) * count / 11);
    let [upper, rest] = above(area, elevenths(4));
    let [middle, lower] = above(rest, elevenths(3));
    let places = [upper, middle, lower].map(|row| beside(row, area.width / 5 * 3));
    Pane::ALL
        .into_iter()
        .zip(places.into_iter().flatten())
        .collect()
}

fn draw_details(view: &View, top: &Top, details: &Details, buf: &mut Buffer, area: Rect) {
    let widest = widget::centered(area, DETAILS_WIDTH, area.height);
    let mut sheet = Sheet::new(view, widest);
    let (title, keys): (_, &[KeyHint]) = match details {
        Details::Request(request) => {
            requests::describe(view, request, &mut sheet);
            ("Request", &[BACK, COPY_ID, OPEN_IN_DATA])
        }
        Details::Work => {
            work::describe(view, &mut sheet);
            ("Background work", &[BACK])
        }
    };
    let place = widget::centered(area, widest.width, cells(sheet.height() + 2));
    widget::grey(buf, area, &view.theme);
    widget::clear(buf, widget::centered(area, place.width + 2, place.height));
    // a click must not reach the rows behind it
    view.target(area, Target::Focus("details"));
    let panel = Panel::new(title).focused(true).keys(keys);
    let inside = panel.scrolls("details").draw(view, buf, place);
    sheet.draw(view, buf, inside, &top.scroll, None);
}
