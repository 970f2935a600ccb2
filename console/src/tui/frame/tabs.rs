//! The first row: the cluster's name, the tabs and the clock.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_shared::event::Severity;

use crate::tui::{
    action::{Action, ScreenId},
    target::Target,
    theme::Tone,
    view::{Size, View},
    widget::{self, cells},
};

/// Cells for the count of the doctor's tab, so that the form of the tabs stays when it appears.
const COUNT_WIDTH: usize = 2;

/// The name from the config file, or else the start of the cluster's ID.
pub(super) fn cluster_name(view: &View) -> Option<Span<'static>> {
    if let Some((name, color)) = &view.ctx.name {
        return Some(Span::styled(name.clone(), view.theme.name_style(*color)));
    }
    let id = view.status()?.cluster.cluster_id.as_str();
    let name = if id.is_empty() {
        "not joined"
    } else {
        ringmaster_ops::format::cluster_id(id)
    };
    Some(Span::styled(name.to_owned(), view.theme.bold()))
}

/// How the tabs are written.
#[derive(Clone, Copy)]
struct Form {
    /// The name of a tab that is not open.
    name: Option<fn(ScreenId) -> &'static str>,
    /// Otherwise only the open tab has a blank before it.
    is_padded: bool,
}

/// From the widest to the narrowest.
#[rustfmt::skip]
const FORMS: [Form; 4] = [
    Form { name: Some(ScreenId::title), is_padded: true },
    Form { name: Some(ScreenId::title), is_padded: false },
    Form { name: Some(ScreenId::short_title), is_padded: false },
    Form { name: None, is_padded: true },
];

impl Form {
    fn tabs(self, view: &View) -> impl Iterator<Item = (ScreenId, Line<'static>)> {
        let all = ScreenId::ALL.into_iter().filter(|id| has_tab(*id));
        all.map(move |id| (id, tab(view, id, self)))
    }

    fn width(self, view: &View) -> usize {
        let tabs: usize = self.tabs(view).map(|(_, line)| line.width()).sum();
        tabs + COUNT_WIDTH + usize::from(!self.is_padded)
    }
}

fn has_tab(id: ScreenId) -> bool {
    id.key().is_ascii_digit()
}

pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect, size: Size) {
    let (open, width) = (view.ctx.screen, usize::from(area.width));
    let fitting = FORMS.into_iter().find(|form| form.width(view) <= width);
    let form = fitting.unwrap_or(FORMS[FORMS.len() - 1]);
    let mut room = width.saturating_sub(form.width(view));
    let mut x = area.x;
    if size > Size::Compact {
        let brand = brand(view, room.saturating_sub(clock(view, size, 0).len()));
        widget::draw_line(buf, area, &brand);
        x += cells(brand.width());
        room = room.saturating_sub(brand.width());
    }
    for (id, mut line) in form.tabs(view) {
        let count = count(view).filter(|_| id == ScreenId::Doctor);
        let is_crowded = !form.is_padded && (id == open || count.is_some());
        line.extend(count);
        let place = Rect::new(x, area.y, cells(line.width()), 1).intersection(area);
        widget::draw_line(buf, place, &line);
        view.target(place, Target::Key(Action::Open(id)));
        x = place.right() + u16::from(is_crowded);
    }
    let right = if has_tab(open) {
        Line::styled(clock(view, size, room), view.theme.quiet())
    } else {
        tab(view, open, FORMS[0])
    };
    widget::draw_right(buf, area, &right, usize::from(x - area.x));
}

/// Without seconds if they would take more than `room` cells.
fn clock(view: &View, size: Size, room: usize) -> String {
    let (times, now) = (&view.ctx.times, view.ctx.utc);
    match times.clock(now) + " " {
        _ if size == Size::Compact => String::new(),
        time if time.len() > room => times.minute(now) + " ",
        time => time,
    }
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

fn tab(view: &View, id: ScreenId, form: Form) -> Line<'static> {
    let (theme, key) = (&view.theme, id.key());
    let title = form.name.map_or(id.title(), |name| name(id));
    if id == view.ctx.screen {
        return Span::styled(format!(" {key} {title} "), theme.selected()).into();
    }
    let before = if form.is_padded { " " } else { "" };
    let name = if form.name.is_some() {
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
    let tone = match view.problems().map(|f| f.severity).max()? {
        Severity::Error => Tone::Bad,
        _ => Tone::Warn,
    };
    let text = format!("{}{}", view.theme.glyph(tone), view.problems().count());
    Some(Span::styled(text, view.theme.strong(tone)))
}
