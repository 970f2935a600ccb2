//! Widgets. They draw formatted text and know nothing about clusters.
//!
//! They accept any area, even an empty one, and never draw outside it.

pub mod circle;
pub mod confirm;
pub mod graph;
pub mod prompt;
pub mod spark;
pub mod strip;
pub mod table;
pub mod toast;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::{Modifier, Style},
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::theme::{Theme, Tone};

/// Allocates the rows of an area from top to bottom; rows past the end are not drawn.
pub struct Rows {
    area: Rect,
    next: u16,
}

impl Rows {
    pub fn new(area: Rect) -> Self {
        Self { area, next: 0 }
    }

    /// Rows that are left.
    pub fn left(&self) -> u16 {
        self.area.height.saturating_sub(self.next)
    }

    /// The area that is left.
    pub fn rest(&self) -> Rect {
        Rect {
            y: self.area.y.saturating_add(self.next),
            height: self.left(),
            ..self.area
        }
    }

    /// The next `height` rows, or as many as there are.
    pub fn take(&mut self, height: u16) -> Rect {
        let height = height.min(self.left());
        let area = Rect {
            height,
            ..self.rest()
        };
        self.next = self.next.saturating_add(height);
        area
    }

    pub fn skip(&mut self, height: u16) {
        self.take(height);
    }

    pub fn line(&mut self, buf: &mut Buffer, line: &Line<'_>) {
        let area = self.take(1);
        draw_line(buf, area, line);
    }

    /// Fills what is left from the bottom up; `entries` begin with the lowest one and stay whole.
    pub fn fill_upwards<'a>(
        &mut self,
        buf: &mut Buffer,
        entries: impl Iterator<Item = Vec<Line<'a>>>,
    ) {
        let room = usize::from(self.left());
        let mut page: Vec<Line> = Vec::new();
        for lines in entries {
            if page.len() + lines.len() > room {
                break;
            }
            page.extend(lines.into_iter().rev());
        }
        self.lines(buf, page.into_iter().rev());
    }

    pub fn lines<'a>(&mut self, buf: &mut Buffer, lines: impl IntoIterator<Item = Line<'a>>) {
        for line in lines {
            self.line(buf, &line);
        }
    }
}

/// One line at the top of `area`, cut at its width.
pub fn draw_line(buf: &mut Buffer, area: Rect, line: &Line<'_>) {
    let area = area.intersection(buf.area);
    if !area.is_empty() {
        buf.set_line(area.x, area.y, line, area.width);
    }
}

/// A line at the right edge; omitted if it would overlap the first `taken` cells.
pub fn draw_right(buf: &mut Buffer, area: Rect, line: &Line<'_>, taken: usize) {
    let width = line.width();
    let room = usize::from(area.width);
    if width + taken <= room {
        let x = area.x + (room - width) as u16;
        let area = Rect {
            x,
            width: width as u16,
            ..area
        };
        draw_line(buf, area, line);
    }
}

pub fn rule(buf: &mut Buffer, area: Rect, theme: &Theme) {
    let text = theme.glyphs.rule.repeat(usize::from(area.width));
    draw_line(buf, area, &Line::styled(text, theme.quiet()));
}

/// The age of a panel's data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Freshness {
    /// `None` if no data was received.
    pub age: Option<std::time::Duration>,
    pub stale: bool,
}

/// A panel's heading: its name on the left, its age (or `STALE 12s`) on the right.
pub fn heading(
    buf: &mut Buffer,
    area: Rect,
    name: impl Into<Line<'static>>,
    fresh: Freshness,
    theme: &Theme,
) {
    let mut name: Line = name.into();
    for span in &mut name.spans {
        if span.style == Style::default() {
            span.style = theme.bold();
        }
    }
    let mut left = Line::from(" ");
    left.spans.extend(name.spans);
    let age = match fresh.age {
        Some(age) if fresh.stale => Line::from(Span::styled(
            format!("{} STALE {} ", theme.glyphs.warn, format::age_short(age)),
            theme.style(Tone::Warn).add_modifier(Modifier::BOLD),
        )),
        Some(age) => Line::styled(format!("{} ", format::age(age)), theme.quiet()),
        None => Line::styled("no data yet ", theme.quiet()),
    };
    // a long name is cut to leave room for the age
    let wide = (age.width() as u16 + 1).min(area.width);
    let name = Rect {
        width: area.width - wide,
        ..area
    };
    draw_line(buf, name, &left);
    draw_right(buf, area, &age, 0);
}

/// Dims an area to mark stale data.
pub fn dim(buf: &mut Buffer, area: Rect) {
    let area = area.intersection(buf.area);
    buf.set_style(area, Style::new().add_modifier(Modifier::DIM));
}

/// Replaces all non-ASCII characters, also in text from daemons and in stored values.
pub fn to_ascii(buf: &mut Buffer, area: Rect) {
    let area = area.intersection(buf.area);
    for y in area.top()..area.bottom() {
        for x in area.left()..area.right() {
            let symbol = buf[(x, y)].symbol();
            if symbol.is_ascii() {
                continue;
            }
            let plain = match symbol {
                "↑" => "^",
                "↓" => "v",
                "←" => "<",
                "→" => ">",
                "·" => "|",
                "…" => "~",
                "–" | "—" => "-",
                "µ" => "u",
                "≠" => "!",
                _ => "?",
            };
            buf[(x, y)].set_symbol(plain);
        }
    }
}

/// Blanks an area for an overlay.
pub fn clear(buf: &mut Buffer, area: Rect) {
    let area = area.intersection(buf.area);
    for y in area.top()..area.bottom() {
        for x in area.left()..area.right() {
            buf[(x, y)].reset();
        }
    }
}

/// A box of `width` x `height` in the middle of `area`, cut to it.
pub fn centered(area: Rect, width: u16, height: u16) -> Rect {
    let (width, height) = (width.min(area.width), height.min(area.height));
    Rect {
        x: area.x + (area.width - width) / 2,
        y: area.y + (area.height - height) / 2,
        width,
        height,
    }
}

/// Draws an empty box with a title for an overlay; returns the area inside.
pub fn frame(buf: &mut Buffer, area: Rect, title: &str, style: Style, theme: &Theme) -> Rect {
    use ratatui::{
        symbols::border,
        widgets::{Block, Padding, Widget},
    };
    // a blank column on each side separates it from the text behind
    let around = Rect {
        x: area.x.saturating_sub(1),
        width: area.width.saturating_add(2),
        ..area
    };
    clear(buf, around);
    let set = if theme.is_ascii() {
        border::Set {
            top_left: "+",
            top_right: "+",
            bottom_left: "+",
            bottom_right: "+",
            vertical_left: "|",
            vertical_right: "|",
            horizontal_top: "-",
            horizontal_bottom: "-",
        }
    } else {
        border::PLAIN
    };
    let block = Block::bordered()
        .border_set(set)
        .border_style(style)
        .title(Span::styled(format!(" {title} "), theme.bold()))
        .padding(Padding::horizontal(1));
    let inner = block.inner(area);
    block.render(area.intersection(buf.area), buf);
    inner
}
