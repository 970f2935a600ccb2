//! The first row: the cluster's name, the tabs and the clock.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::{
    action::{Action, ScreenId},
    target::Target,
    view::{Size, View},
    widget::{self, cells},
};

/// Cells for the count of the doctor's tab, so that it moves nothing when it appears.
const COUNT_WIDTH: usize = 3;

/// The name from the config file, or else the start of the cluster's ID.
pub(super) fn cluster_name(view: &View) -> Option<Span<'static>> {
    if let Some((name, color)) = &view.ctx.name {
        return Some(Span::styled(name.clone(), view.theme.name_style(*color)));
    }
    let id = view
        .cluster
        .status
        .as_ref()?
        .value
        .cluster
        .cluster_id
        .as_str();
    let name = if id.is_empty() {
        "not joined"
    } else {
        id.get(..8).unwrap_or(id)
    };
    Some(Span::styled(name.to_owned(), view.theme.bold()))
}

pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect, size: Size) {
    let theme = &view.theme;
    let has_tab = |id: &ScreenId| id.key().is_ascii_digit();
    let all = |names: bool, padded: bool| -> Vec<(ScreenId, Line)> {
        ScreenId::ALL
            .into_iter()
            .filter(has_tab)
            .map(|id| (id, tab(view, id, names, padded)))
            .collect()
    };
    let width_of = |tabs: &[(ScreenId, Line)]| {
        tabs.iter().map(|(_, line)| line.width()).sum::<usize>() + COUNT_WIDTH
    };
    let width = usize::from(area.width);
    let fits = |padded| width_of(&all(true, padded)) <= width;
    let (has_names, is_padded) = (fits(false), fits(true) || !fits(false));
    let tabs = all(has_names, is_padded);
    let right = match size {
        _ if !has_tab(&view.ctx.screen) => tab(view, view.ctx.screen, true, true),
        Size::Compact => Line::default(),
        Size::Normal => Line::styled(format!("{}Z ", format::clock(view.ctx.utc)), theme.quiet()),
        Size::Large => Line::styled(
            format!("{} UTC ", format::clock(view.ctx.utc)),
            theme.quiet(),
        ),
    };
    let mut x = area.x;
    if size > Size::Compact {
        let clock_width = "00:00:00Z ".len();
        let brand = brand(view, width.saturating_sub(width_of(&tabs) + clock_width));
        widget::draw_line(buf, area, &brand);
        x += cells(brand.width());
    }
    for (id, mut line) in tabs {
        if id == ScreenId::Doctor {
            line.spans.extend(count(view));
        }
        let place = Rect {
            x,
            width: cells(line.width()),
            ..area
        }
        .intersection(area);
        widget::draw_line(buf, place, &line);
        view.ctx.targets.add(place, Target::Key(Action::Open(id)));
        // without padding, a blank follows the open tab
        let is_crowded = id == view.ctx.screen && id != ScreenId::Doctor && !is_padded;
        x = place.right() + u16::from(is_crowded);
    }
    widget::draw_right(buf, area, &right, usize::from(x - area.x));
}

/// ` ringmaster · prod  `; the name alone if both do not fit.
fn brand(view: &View, room: usize) -> Line<'static> {
    let theme = &view.theme;
    let mut line = Line::from(Span::styled(" ringmaster", theme.bold()));
    if let Some(name) = cluster_name(view) {
        line.push_span(Span::styled(" · ", theme.quiet()));
        if line.width() + name.width() + 2 > room {
            line = Line::from(" ");
        }
        line.push_span(name);
    }
    let mut line = widget::fit(line, room.saturating_sub(2));
    line.push_span("  ");
    line
}

/// Without `padded`, a tab has no blank before it, unless it is open.
fn tab(view: &View, id: ScreenId, has_name: bool, padded: bool) -> Line<'static> {
    let (theme, key, title) = (&view.theme, id.key(), id.title());
    if id == view.ctx.screen {
        return Span::styled(format!(" {key} {title} "), theme.selected()).into();
    }
    let before = if padded { " " } else { "" };
    let name = if has_name {
        format!(" {title} ")
    } else {
        " ".to_owned()
    };
    Line::from(vec![
        Span::styled(format!("{before}{key}"), theme.key()),
        Span::styled(name, theme.quiet()),
    ])
}

/// The number of problems, with the glyph of the worst.
fn count(view: &View) -> Option<Span<'static>> {
    let mark = view
        .theme
        .severity(view.problems().map(|f| f.severity).max()?);
    let text = format!("{}{}", mark.glyph, view.problems().count());
    Some(Span::styled(text, view.theme.strong(mark.tone)))
}
