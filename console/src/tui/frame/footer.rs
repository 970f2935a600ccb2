//! The last line: the keys of the open screen, and the most severe finding.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::{
    action::{Action, ScreenId},
    context::Context,
    keymap::Footer,
    screen::Screen,
    theme::Tone,
    view::View,
    widget::{draw_line, draw_right},
};

/// Minimum width for the long texts.
const WIDE: usize = 100;

pub const MOMENT: Footer = &[
    (Action::InTime(-1), ",", "earlier"),
    (Action::InTime(1), ".", "later"),
    (Action::InTime(-12), "<", "by a minute"),
    (Action::Back, "Esc", "now"),
];

/// The keys that work in the current state, most useful first. A prompt takes the place of the footer.
fn hints(ctx: &Context, screen: &dyn Screen) -> Footer {
    if ctx.confirm.is_some() {
        &[
            (Action::Enter, "Enter", "confirm"),
            (Action::Back, "Esc", "cancel"),
        ]
    } else if screen.shows_moment() && ctx.moment.is_some() {
        MOMENT
    } else {
        screen.hints(ctx)
    }
}

pub fn render(view: &View, screen: &dyn Screen, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let width = usize::from(area.width);
    // the doctor screen shows the finding already
    // what passes by itself does not take the place of the keys
    let mut lasting = view.findings.iter().filter(|f| !f.is_passing());
    let urgent = match view.ctx.screen {
        ScreenId::Doctor => None,
        _ => lasting.next(),
    };
    let urgent = urgent.map(|f| {
        let mark = theme.severity(f.marked_as());
        let room = (width / 2).max(30);
        let key = ScreenId::Doctor.key();
        let text = format::truncate(&f.title, room, theme.glyphs.ellipsis);
        let what = match lasting.count() {
            _ if width < WIDE => "why".to_owned(),
            0 => "why and what to do".to_owned(),
            more => format!("why, and {more} more"),
        };
        Line::from(vec![
            Span::styled(format!("{} ", mark.glyph), theme.style(mark.tone)),
            Span::styled(text, theme.bold()),
            Span::styled(format!("  {key} {what} "), theme.quiet()),
        ])
    });
    // while a dialog is open or a procedure runs, the keys have priority over the finding
    let reserved = match &urgent {
        Some(urgent) if view.ctx.confirm.is_none() && !screen.is_busy(view.ctx) => urgent.width(),
        _ => 0,
    };
    let mut line = Line::from(" ");
    for (_, keys, what) in hints(view.ctx, screen) {
        let piece = [
            Span::styled(*keys, theme.bold()),
            Span::styled(format!(" {what}   "), theme.quiet()),
        ];
        let wide: usize = piece.iter().map(Span::width).sum();
        if line.width() + wide > width.saturating_sub(reserved) {
            break;
        }
        line.spans.extend(piece);
    }
    let taken = line.width();
    draw_line(buf, area, &line);
    match urgent {
        Some(urgent) if reserved == 0 => draw_right(buf, area, &urgent, taken),
        Some(urgent) => draw_right(buf, area, &urgent, taken.min(width - reserved.min(width))),
        None if view.ctx.screen != ScreenId::Doctor => {
            let healthy = Line::styled(
                format!("{} no problems ", theme.glyphs.good),
                theme.style(Tone::Good),
            );
            draw_right(buf, area, &healthy, taken);
        }
        None => {}
    }
}
