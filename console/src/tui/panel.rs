//! The box around each part of a screen, and the panels that several screens share.
//!
//! They read the view, and no state of a screen.

pub mod events;
pub mod finding;
pub mod graphs;
pub mod keys;
pub mod may_fail;
pub mod member_table;
pub mod node_grid;
pub mod ring;
pub mod sheet;

use ratatui::{
    buffer::Buffer,
    layout::{Margin, Rect},
    style::Style,
    symbols::border,
    text::{Line, Span},
    widgets::{Block, Widget},
};

pub use crate::tui::keymap::KeyHint;
use crate::tui::{
    target::Target,
    theme::Tone,
    view::View,
    widget::{self, cells},
};

/// Cells between two keys.
const KEY_GAP: usize = 2;
/// Cells of a border before its text, and after it.
const CORNER: u16 = 2;

/// Top border: the title left, the main figure right. Bottom border: its keys left, a note right.
///
/// What does not fit is left out whole: the figure, the note, then the last keys.
#[derive(Default)]
#[must_use]
pub struct Panel<'a> {
    title: Line<'a>,
    figure: Line<'a>,
    keys: Vec<KeyHint<'a>>,
    note: Line<'a>,
    is_focused: bool,
    tone: Option<Tone>,
    name: Option<&'static str>,
}

/// The room in a panel.
#[derive(Debug, Clone, Copy)]
pub struct Inside {
    /// From border to border, for tables and selected rows.
    pub full: Rect,
    /// With a blank column on each side.
    pub text: Rect,
}

impl Inside {
    /// Draws a scroll bar on the border beside `rows`, which show `total` rows from `top`.
    pub fn scroll_bar(self, view: &View, buf: &mut Buffer, rows: Rect, top: usize, total: usize) {
        let track = Rect::new(self.full.right(), rows.y, 1, rows.height);
        widget::scroll_bar(buf, track, top, total, &view.theme);
    }

    /// Fills `rows` with the lines from `top`, and draws their scroll bar.
    pub fn scrolled(self, view: &View, buf: &mut Buffer, rows: Rect, lines: &[Line], top: usize) {
        for (line, row) in lines.iter().skip(top).zip(rows.rows()) {
            widget::draw_line(buf, row, line);
        }
        self.scroll_bar(view, buf, rows, top, lines.len());
    }
}

impl<'a> Panel<'a> {
    /// Spans without a style get that of a title.
    pub fn new(title: impl Into<Line<'a>>) -> Self {
        Self {
            title: title.into(),
            ..Self::default()
        }
    }

    /// Spans without a style are quiet.
    pub fn figure(mut self, figure: impl Into<Line<'a>>) -> Self {
        self.figure = figure.into();
        self
    }

    /// Adds keys, the most useful first. A click on one presses it.
    pub fn keys(mut self, keys: &[KeyHint<'a>]) -> Self {
        self.keys.extend(keys);
        self
    }

    pub fn key_if(mut self, applies: bool, key: KeyHint<'a>) -> Self {
        self.keys.extend(applies.then_some(key));
        self
    }

    pub fn note(mut self, note: impl Into<Line<'a>>) -> Self {
        self.note = note.into();
        self
    }

    pub fn focused(mut self, is_focused: bool) -> Self {
        self.is_focused = is_focused;
        self
    }

    /// The colour of a finding, or of work under way.
    pub fn tone(mut self, tone: Tone) -> Self {
        self.tone = Some(tone);
        self
    }

    /// The wheel over it reaches the screen with this name.
    pub fn scrolls(mut self, name: &'static str) -> Self {
        self.name = Some(name);
        self
    }

    pub fn draw(mut self, view: &View, buf: &mut Buffer, area: Rect) -> Inside {
        self.keys.retain(|key| view.ctx.permits(key.action.needs()));
        let (theme, area) = (&view.theme, area.intersection(buf.area));
        if area.height < 2 || area.width < 4 * CORNER {
            let none = Rect::new(area.x, area.y, 0, 0);
            return Inside {
                full: none,
                text: none,
            };
        }
        let (border, title) = match self.tone {
            Some(tone) => (theme.ink(tone), theme.strong(tone)),
            None if self.is_focused => (theme.focus(), theme.key()),
            None => (theme.faint(), theme.bold()),
        };
        Block::bordered()
            .border_set(border::ROUNDED)
            .border_style(border)
            .render(area, buf);
        if let Some(name) = self.name {
            view.target(area, Target::Panel(name));
        }
        let top = Rect::new(area.x + CORNER, area.y, area.width - 2 * CORNER, 1);
        let bottom = Rect::new(top.x, area.bottom() - 1, top.width, 1);
        let title = padded(widget::fit(self.title, usize::from(top.width) - 2), title);
        widget::label(buf, top, &title);
        label_right(buf, top, &padded(self.figure, theme.quiet()), title.width());

        let for_keys = bottom.inner(Margin::new(1, 0));
        let mut taken = keys_width(view, fitting(view, &self.keys, for_keys));
        if taken > 0 {
            taken += 2;
            widget::clear(buf, widget::beside(bottom, cells(taken))[0]);
            draw_keys(view, buf, for_keys, &self.keys);
        }
        label_right(buf, bottom, &padded(self.note, theme.quiet()), taken);
        Inside {
            full: area.inner(Margin::new(1, 1)),
            text: area.inner(Margin::new(2, 1)),
        }
    }
}

fn padded(line: Line<'_>, default: Style) -> Line<'_> {
    if line.width() == 0 {
        return line;
    }
    let styled = line
        .spans
        .into_iter()
        .map(|span| match line.style.patch(span.style) {
            style if style == Style::new() => span.style(default),
            style => span.style(style),
        });
    let blank = || [Span::raw(" ")];
    blank().into_iter().chain(styled).chain(blank()).collect()
}

fn label_right(buf: &mut Buffer, row: Rect, line: &Line<'_>, taken: usize) {
    if taken + line.width() <= usize::from(row.width) {
        let [_, place] = widget::beside(row, row.width - cells(line.width()));
        widget::label(buf, place, line);
    }
}

fn key_line(view: &View, hint: &KeyHint) -> Line<'static> {
    let key = hint.key(view.ctx.keymap, view.ctx.screen);
    let what = Span::styled(format!(" {}", hint.what), view.theme.quiet());
    Line::from(vec![Span::styled(key, view.theme.key()), what])
}

fn keys_width(view: &View, keys: &[KeyHint]) -> usize {
    let each = keys.iter().map(|key| key_line(view, key).width() + KEY_GAP);
    each.sum::<usize>().saturating_sub(KEY_GAP)
}

/// The first keys, as many as fit in the row.
pub fn fitting<'k, 'a>(view: &View, keys: &'k [KeyHint<'a>], row: Rect) -> &'k [KeyHint<'a>] {
    let fits = |count: &usize| keys_width(view, &keys[..*count]) <= usize::from(row.width);
    &keys[..(0..=keys.len()).rfind(fits).unwrap_or(0)]
}

/// Draws the keys that fit, each as a target for the mouse; returns their width.
pub fn draw_keys(view: &View, buf: &mut Buffer, row: Rect, keys: &[KeyHint]) -> usize {
    let (keys, mut rest) = (fitting(view, keys, row), row);
    for key in keys {
        let line = key_line(view, key);
        let [place, after] = widget::beside(rest, cells(line.width()));
        widget::draw_line(buf, place, &line);
        view.target(place, Target::Key(key.action));
        [_, rest] = widget::beside(after, cells(KEY_GAP));
    }
    keys_width(view, keys)
}
