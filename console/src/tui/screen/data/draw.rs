//! From left to right: the tree of folders, the list, and the value above its replicas.
//!
//! The compact layout has only the list and the value.

mod answer;
mod change_sets;
mod changes;
mod code;
mod list;
mod replicas;
mod requests;
mod tree;
mod value;

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::format;
use ringmaster_shared::api::contents;

use super::{Answered, Data, browser::Count};
use crate::tui::{
    context::{Context, PromptKind},
    view::{FRAME_ROWS, Size, View},
    widget::{self, above, beside},
};
pub use answer::Lines;

/// The size of the panel of the replicas, with room for five.
const REPLICAS_WIDTH: u16 = 56;
const REPLICAS_HEIGHT: u16 = 8;
const REQUESTS_HEIGHT: u16 = 15;
/// With this much beside the replicas, the requests are always shown.
const REQUESTS_WIDTH: u16 = 52;
/// So long the last value stays while the next one is read. An empty panel between two values would flicker.
const LINGER_MS: u64 = 400;

pub fn has_tree(ctx: &Context) -> bool {
    let (width, height) = ctx.size;
    Size::of(Rect::new(0, 0, width, height.saturating_sub(FRAME_ROWS))) > Size::Compact
}

pub fn draw(view: &View, data: &Data, buf: &mut Buffer, area: Rect) {
    if let Some(list) = &data.history {
        return changes::draw(view, list, buf, area);
    }
    let prompt = view.ctx.prompt.as_ref();
    let editing = prompt.filter(|prompt| prompt.kind == PromptKind::Value);
    let size = Size::of(area);
    let (tree_width, list_width) = match size {
        Size::Compact if editing.is_some() => (0, 0),
        Size::Compact => (0, area.width * 2 / 5),
        Size::Normal => {
            let both = (area.width - REPLICAS_WIDTH).min(area.width * 8 / 15);
            (both * 13 / 32, both - both * 13 / 32)
        }
        Size::Large => (32, 48),
    };
    let [tree, rest] = beside(area, tree_width);
    let [list, right] = beside(rest, list_width);
    let has_tree = size > Size::Compact;
    let is_in_tree = has_tree && data.focus == super::Focus::Folders;
    let is_in_list = !is_in_tree && editing.is_none();
    if has_tree {
        tree::draw(view, data, buf, tree, is_in_tree && editing.is_none());
    }
    list::draw(view, data, buf, list, is_in_list, has_tree);

    let below = match (has_tree, data.shows_log) {
        (true, true) => REQUESTS_HEIGHT,
        (true, false) => REPLICAS_HEIGHT,
        (false, true) => right.height / 3,
        (false, false) => 0,
    };
    let [value, below] = above(right, right.height - below);
    let shown = shown(view, data);
    match editing {
        Some(prompt) => value::draw_editor(view, data, prompt, buf, value),
        None => value::draw(view, data, shown, buf, value, has_tree),
    }
    if below.width >= REPLICAS_WIDTH + 8 + REQUESTS_WIDTH && has_tree {
        let [replicas, requests] = beside(below, REPLICAS_WIDTH + 8);
        replicas::draw(view, data, shown, buf, replicas);
        requests::draw(view, data, buf, requests, false);
    } else if data.shows_log {
        requests::draw(view, data, buf, below, true);
    } else if has_tree {
        replicas::draw(view, data, shown, buf, below);
    }
}

fn shown<'a>(view: &View, data: &'a Data) -> Option<&'a Answered> {
    let following = data.following.as_ref();
    let lingers = following.is_some_and(|read| view.ctx.now_ms < read.since_ms + LINGER_MS);
    data.displayed()
        .or(data.answer.as_ref().filter(|_| lingers))
}

fn count_text((count, at_least): Count) -> String {
    format::count(count) + if at_least { "+" } else { "" }
}

/// `38 MB`, or `~38 MB` for an estimate.
fn size_text(size: contents::Size) -> String {
    let mark = if size.estimated { "~" } else { "" };
    format!("{mark}{}", format::bytes(size.bytes))
}

/// A name as `ringmaster list` prints it. If its cut would look like a neighbour's, it shows where they differ.
fn distinct(name: &str, neighbours: &[&str], width: usize) -> String {
    /// Characters before the first one that differs.
    const LEAD: usize = 4;
    let name = format::key_line(name);
    let cut = short(&name, width);
    let lines = neighbours.iter().map(|other| format::key_line(other));
    let shared = lines
        .filter(|other| *other != name && short(other, width) == cut)
        .map(|other| {
            let pairs = name.chars().zip(other.chars());
            pairs.take_while(|(a, b)| a == b).count()
        });
    let Some(shared) = shared.max() else {
        return cut;
    };
    let rest: String = name.chars().skip(shared.saturating_sub(LEAD)).collect();
    format::truncate(&format!("…{rest}"), width, "…")
}

/// Cuts a name in its middle, because keys differ at either end.
fn short(name: &str, width: usize) -> String {
    let name = format::printable(name);
    if format::width(&name) <= width {
        return name;
    }
    let start = format::truncate(&name, width / 2, "");
    let end = widget::name_end(&name, width - format::width(&start));
    start + &end
}
