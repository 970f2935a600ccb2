//! The replicas of a key or partition, and whether they are enough.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;
use ringmaster_shared::{
    id::PartitionId,
    key::{Key, first_hash_of},
};

use crate::tui::{
    panel::Panel,
    target::Target,
    view::{View, ring_view::Copies},
    widget::{self, Rows, cells},
};

/// From this width of the text, a replica has its number.
const WIDE: u16 = 30;

pub fn height(view: &View, partition: PartitionId) -> u16 {
    let part = view.ring.parts.get(usize::from(partition));
    part.map_or(0, |part| {
        cells(part.replicas.len() + part.incoming.len()) + 5
    })
}

pub fn draw(
    view: &View,
    buf: &mut Buffer,
    area: Rect,
    partition: PartitionId,
    located: Option<&Key>,
) {
    let (theme, ring) = (&view.theme, &view.ring);
    let Some(part) = ring.parts.get(usize::from(partition)) else {
        return;
    };
    let number = format!("partition {partition}");
    let (title, figure, hash) = if let Some(key) = located {
        let hash = format!("hash {:016x}", key.hash());
        (format::printable(key.as_str()), number, hash)
    } else {
        let first = first_hash_of(partition, cells(ring.parts.len()));
        (number, String::new(), format!("from hash {first:016x}"))
    };
    let title = vec![
        Span::styled(" ◆ ", theme.bold().reversed()),
        Span::raw(format!(" {title}")),
    ];
    let inside = Panel::new(title)
        .figure(figure)
        .note(hash)
        .draw(view, buf, area);
    let (width, is_wide) = (usize::from(inside.text.width), inside.text.width >= WIDE);
    let mut rows = Rows::new(inside.text);
    let members = || {
        part.replicas
            .iter()
            .chain(&part.incoming)
            .map(|index| &ring.members[*index].id)
    };
    let name_width = view.short_name_width(members()).min(width * 2 / 5);
    for (rank, id) in members().enumerate() {
        let label = if rank < part.replicas.len() {
            format!("copy {}  ", rank + 1)
        } else {
            "new     ".to_owned()
        };
        let mut line = Line::default();
        line.extend(is_wide.then(|| Span::styled(label, theme.quiet())));
        line.push_span(view.name_column(id, name_width, 2));
        let room = width.saturating_sub(line.width());
        if let Some(row) = view.member(id) {
            line.extend(view.state(row, room));
        }
        let place = rows.take(1);
        widget::draw_line(buf, place, &widget::fit(line, width));
        view.target(place, Target::Node(id.clone()));
    }
    if !view.standing.level.is_known() {
        return;
    }
    rows.skip(1);
    let (copies, needed) = (part.copies(), ring.quorum());
    let count = if is_wide {
        let live = format::plural_of(part.live, "copy answers", "copies answer");
        format!("{live}, {} needed", format::plural_of(needed, "is", "are"))
    } else {
        format!("{} live, {needed} needed", part.live)
    };
    let count = format!("{} {count}", theme.glyph(copies.tone()));
    rows.text(buf, &count, theme.strong(copies.tone()));
    let subject = if located.is_some() {
        "This key"
    } else {
        "Its keys"
    };
    let effect = match copies {
        Copies::NoQuorum if is_wide => format!("{subject} cannot be read or written."),
        Copies::NoQuorum => "It has no quorum.".to_owned(),
        Copies::Short | Copies::All => "It has a quorum.".to_owned(),
    };
    rows.fitted(buf, Line::styled(effect, theme.quiet()));
}
