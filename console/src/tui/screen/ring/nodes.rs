//! The members beside the ring, with their partitions: as bars, or in trouble as a table of states.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{cluster::change::transition, format};

use crate::tui::{
    context::rows::MemberRow,
    panel::{Panel, member_table::serving, node_grid},
    target::Target,
    theme::Tone,
    view::{NAMED_NODES_MAX, View, ring_view::Member},
    widget::{
        self, bar, cells,
        table::{Cell, Column, INDENT, Table},
    },
};

/// The name of the panel, for the wheel.
pub const NAME: &str = "members";

const STATE_WIDTH: usize = 12;
const NAME_MAX: usize = 14;
const BAR_MIN: usize = 5;

fn is_grid(view: &View) -> bool {
    view.ring.members.len() > NAMED_NODES_MAX
}

/// The rows that a panel of this width needs at least to show all members.
pub fn height(view: &View, width: u16) -> u16 {
    if is_grid(view) {
        return node_grid::height(view, width, view.ctx.highlight());
    }
    cells(view.ring.members.len()) + 3
}

/// With a blank row between two bars.
pub fn airy_height(view: &View, width: u16) -> u16 {
    if is_grid(view) {
        height(view, width) + cells(view.ring.zones.len())
    } else if is_well(view) {
        cells(view.ring.members.len() * 2) + 3
    } else {
        height(view, width)
    }
}

fn is_well(view: &View) -> bool {
    view.ring_members()
        .all(|row| matches!(view.mark(row).tone, Tone::Good | Tone::Busy))
}

pub fn draw(view: &View, buf: &mut Buffer, area: Rect, panel: Panel) {
    let members = view
        .ring_members()
        .filter_map(|row| Some((row, &view.ring.members[view.ring.index_of(&row.id)?])));
    let mut members: Vec<(&MemberRow, &Member)> = members.collect();
    let is_changing = transition(view.cluster).is_some();
    let has_bars = is_well(view) && !is_grid(view) && height(view, area.width) <= area.height + 1;
    let figures = match (has_bars, is_changing) {
        (true, true) => [
            "partitions now → after".to_owned(),
            "now → after".to_owned(),
        ],
        (true, false) => ["keys · partitions".to_owned(), "partitions".to_owned()],
        (false, _) => [serving(view), serving(view).replace(" serve", "")],
    };
    let fits =
        |figure: &String| format::width(figure) + "Nodes".len() + 9 <= usize::from(area.width);
    let figure = figures.into_iter().find(fits).unwrap_or_default();
    let inside = panel.figure(figure).scrolls(NAME).draw(view, buf, area);
    if is_grid(view) {
        node_grid::draw(view, buf, inside.text, view.ctx.highlight());
    } else if has_bars {
        members.sort_by_key(|(row, _)| row.moves.is_none());
        draw_bars(view, buf, inside.full, &members, is_changing);
    } else {
        draw_table(view, buf, inside.full, &members);
    }
}

/// What a node keeps is solid, what it drops is hollow, and what it still has to copy is dotted.
fn draw_bars(
    view: &View,
    buf: &mut Buffer,
    area: Rect,
    members: &[(&MemberRow, &Member)],
    is_changing: bool,
) {
    let theme = &view.theme;
    let most = widget::widest(members, |(_, m)| m.partitions.max(m.after)).max(1);
    let digits = most.to_string().len();
    let name_width = view.short_name_width(members.iter().map(|(row, _)| &row.id));
    let name_width = name_width.min(usize::from(area.width) / 3 + 2);
    let is_airy = members.len() * 2 < usize::from(area.height);
    let rows = area
        .rows()
        .skip(is_airy.into())
        .step_by(1 + usize::from(is_airy));
    for ((row, member), place) in members.iter().zip(rows) {
        let copying = row.copying().filter(|_| is_changing);
        let now = member.partitions + copying.map_or(0, |progress| progress.copied);
        let right = Line::from(if is_changing {
            vec![
                Span::styled(format!("{now:>digits$} → "), theme.quiet()),
                Span::styled(format!("{:>digits$} ", member.after), theme.bold()),
            ]
        } else {
            vec![
                Span::styled(
                    format!("{} ", format::right(&view.ring.share(now), 4)),
                    theme.quiet(),
                ),
                Span::styled(format!(" {now:>digits$} "), theme.bold()),
            ]
        });
        let name = view.name_column(&row.id, name_width, 1);
        let [glyph, _] = view.state(row, 0);
        let mut left = Line::from(vec![Span::raw(" "), name, glyph]);
        let room = usize::from(place.width).saturating_sub(left.width() + right.width() + 1);
        if room >= BAR_MIN {
            let color = theme.node(view.color(&row.id));
            left.extend(bar::change([now, member.after, most], room, color, theme));
        }
        widget::draw_ends(buf, place, left, &right);
        if view.ctx.highlight() == Some(&row.id) {
            widget::select(buf, place, theme);
        }
        view.target(place, Target::Node(row.id.clone()));
    }
}

fn draw_table(view: &View, buf: &mut Buffer, area: Rect, members: &[(&MemberRow, &Member)]) {
    let has_zones = view.ring.zones.len() > 1;
    let columns = [
        Column::left("NODE", 6, 0),
        Column::left("STATE", 10, 0),
        Column::right("ZONE", 4, if has_zones { 2 } else { u8::MAX }).at_most(12),
        Column::right("PARTITIONS", 10, 1),
    ];
    let name_max = usize::from(area.width)
        .saturating_sub(STATE_WIDTH + 5)
        .min(NAME_MAX);
    let cells = |(row, member): &(&MemberRow, &Member)| {
        vec![
            view.name_in(&row.id, name_max).into(),
            view.state(row, STATE_WIDTH).into_iter().collect(),
            Cell::from(format::printable(&row.zone)),
            Cell::from(member.partitions.to_string()),
        ]
    };
    let table = Table {
        columns: &columns,
        rows: members.iter().map(cells).collect(),
        states: members.iter().map(|(row, _)| row.state_word()).collect(),
        selected: members
            .iter()
            .position(|(row, _)| view.ctx.highlight() == Some(&row.id)),
        sort: None,
    };
    for (index, place) in table.render(buf, area, INDENT, &view.theme).rows {
        view.target(place, Target::Node(members[index].0.id.clone()));
    }
}
