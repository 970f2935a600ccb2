//! The tree of folders, with the number of keys and the size of each.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;
use ringmaster_shared::api::contents::Size;

use super::{count_text, distinct, size_text};
use crate::tui::{
    action::Action,
    panel::Panel,
    screen::data::{Data, TREE},
    target::Target,
    view::View,
    widget,
};

/// A narrower tree has short figures beside its names.
const WIDE: u16 = 32;
/// A name keeps so many cells; the size gives way.
const NAME_MIN: usize = 6;

/// `~38M` and `145B` where there is no room for `~38 MB` and `145 B`.
fn size_column(size: Size, is_narrow: bool) -> String {
    let text = size_text(size);
    match text.split_once(' ') {
        Some((number, unit)) if is_narrow => format!("{number}{}", &unit[..1]),
        _ => text,
    }
}

pub fn draw(view: &View, data: &Data, buf: &mut Buffer, area: Rect, is_focused: bool) {
    let theme = &view.theme;
    let keys = [
        Action::Sideways(1).hint("open").labelled("→"),
        Action::OpenHistory.hint("history"),
        Action::DeleteKey.hint("delete"),
    ];
    let keys = &keys[..keys.len() - usize::from(view.ctx.read_only)];
    let (tree, is_narrow) = (data.browser.tree(), area.width < WIDE);
    let size_of = |prefix| Some(size_column(data.browser.sizes.of(prefix)?, is_narrow));
    let widths = tree.iter().filter_map(|branch| size_of(branch.prefix));
    let size_width = widths.map(|size| size.len().max("size".len()) + 1).max();
    let heading = size_width.map(|width| format::right("size", width));
    let to_tree = [Action::NextPanel.hint("folders")];
    let panel = Panel::new("Folders")
        .figure(format!("keys{}", heading.unwrap_or_default()))
        .focused(is_focused)
        .scrolls(TREE);
    let inside = panel
        .keys(if is_focused { keys } else { &to_tree })
        .draw(view, buf, area);
    let cursor = tree
        .iter()
        .position(|branch| branch.prefix == data.browser.folder);
    let shown = data.windows[0].around(cursor.unwrap_or(0), tree.len(), inside.full.height);
    let width = usize::from(inside.text.width);
    let places = inside.full.rows().zip(inside.text.rows());
    for (index, (row, text)) in shown.clone().zip(places) {
        let branch = tree[index];
        let is_listed = cursor == Some(index);
        let [name_style, count_style] = match (is_listed, &data.browser.search) {
            (true, None) => [theme.key(); 2],
            _ => [theme.plain(), theme.quiet()],
        };
        let (mark, name) = match branch.prefix {
            "" => (" ", "top level"),
            prefix if data.is_unfolded(prefix) => ("▾", branch.name),
            _ => ("▸", branch.name),
        };
        let mut count = branch.count.map(count_text).unwrap_or_default();
        let lead = format!("{}{mark} ", " ".repeat((2 * branch.depth).min(width / 3)));
        if let Some(size_width) = size_width {
            let short = if is_narrow {
                count.replace(",000+", "k+")
            } else {
                count.clone()
            };
            let both =
                short + &format::right(&size_of(branch.prefix).unwrap_or_default(), size_width);
            if lead.chars().count() + format::width(name).min(NAME_MIN) + both.len() < width {
                count = both;
            }
        }
        let room = width.saturating_sub(lead.chars().count() + count.len() + 1);
        let both = index.checked_sub(1).into_iter().chain([index + 1]);
        let neighbours: Vec<&str> = both.filter_map(|at| Some(tree.get(at)?.name)).collect();
        let name = Span::styled(distinct(name, &neighbours, room), name_style);
        let left = Line::from(vec![Span::styled(lead, theme.quiet()), name]);
        widget::draw_ends(buf, text, left, &Line::styled(count, count_style));
        if is_listed && is_focused {
            widget::select(buf, row, theme);
        }
        view.target(row, Target::Item(TREE, index));
    }
    inside.scroll_bar(view, buf, inside.full, shown.start, tree.len());
}
