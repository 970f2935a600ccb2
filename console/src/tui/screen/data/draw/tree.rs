//! The tree of folders, with the number of keys in each.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};

use super::{count_text, distinct, track, window};
use crate::tui::{
    action::Action,
    panel::Panel,
    screen::data::{Data, TREE},
    target::Target,
    view::View,
    widget,
};

pub fn draw(view: &View, data: &Data, buf: &mut Buffer, area: Rect, is_focused: bool) {
    let theme = &view.theme;
    let keys = [(Action::Sideways(1), "←→", "close, open")];
    let to_tree = [(Action::NextPanel, "Tab", "folders")];
    let panel = Panel::new("Folders")
        .figure("keys")
        .focused(is_focused)
        .scrolls(TREE);
    let inside = panel
        .keys(if is_focused { &keys } else { &to_tree })
        .draw(view, buf, area);
    let tree = data.browser.tree();
    let cursor = tree
        .iter()
        .position(|branch| branch.prefix == data.browser.folder);
    let shown = window(
        &data.tops[0],
        cursor.unwrap_or(0),
        tree.len(),
        inside.full.height,
    );
    let width = usize::from(inside.text.width);
    for (index, row) in shown.clone().zip(inside.full.rows()) {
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
        let count = branch.count.map(count_text).unwrap_or_default();
        let lead = format!("{}{mark} ", " ".repeat((2 * branch.depth).min(width / 3)));
        let room = width.saturating_sub(lead.chars().count() + count.len() + 1);
        let both = index.checked_sub(1).into_iter().chain([index + 1]);
        let neighbours: Vec<&str> = both.filter_map(|at| Some(tree.get(at)?.name)).collect();
        let name = Span::styled(distinct(name, &neighbours, room), name_style);
        let left = Line::from(vec![Span::styled(lead, theme.quiet()), name]);
        let text = Rect {
            y: row.y,
            height: 1,
            ..inside.text
        };
        widget::draw_ends(buf, text, left, &Line::styled(count, count_style));
        if is_listed && is_focused {
            widget::select(buf, row, theme);
        }
        view.ctx.targets.add(row, Target::Item(TREE, index));
    }
    widget::scroll_bar(buf, track(inside.full), shown.start, tree.len(), theme);
}
