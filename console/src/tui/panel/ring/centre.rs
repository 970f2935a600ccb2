//! The middle of the ring: the share of the keys in the worst class, and its caption.

use ratatui::{buffer::Buffer, layout::Rect, text::Line};

use crate::tui::{
    theme::Tone,
    view::{View, ring_view::Copies, standing::Level},
    widget::{
        self, digits,
        ring::{Circle, cell_of},
    },
};

/// The radii from which the figure has large digits, two lines of caption, and doubled digits.
const LARGE: f64 = 13.0;
const WORDY: f64 = 17.0;
const DOUBLED: f64 = 26.0;

struct Figure {
    text: String,
    tone: Tone,
    /// In two lines.
    caption: [String; 2],
    /// In one short line.
    brief: String,
}

fn figure(view: &View) -> Figure {
    let (ring, level) = (&view.ring, view.standing.level);
    let figure = |text: &str, tone, caption: [&str; 2], brief: &str| Figure {
        text: text.to_owned(),
        tone,
        caption: caption.map(str::to_owned),
        brief: brief.to_owned(),
    };
    let share = |count: usize, tone, what: &str, brief: &str| {
        figure(&ring.share(count), tone, ["of the keys", what], brief)
    };
    let is_all = |count: usize| count == ring.parts.len();
    let worst = ring.worst();
    let (count, copies) = (ring.count(worst), ring.label(worst));
    match (level, worst) {
        (Level::CleanRestart, _) => {
            figure("?", Tone::Busy, ["all nodes", "start again"], level.word())
        }
        _ if !level.is_known() => figure(
            "?",
            Tone::Quiet,
            ["the state of the", "keys is not known"],
            "unknown",
        ),
        (Level::Drained, _) => figure("0", Tone::Bad, ["nodes", "answer clients"], "keys work"),
        (Level::Unavailable, _) => figure("0", Tone::Bad, ["keys", "have a quorum"], "keys work"),
        (_, Copies::NoQuorum) => share(count, Tone::Bad, "have no quorum", "keys down"),
        (Level::NoWrites, _) if is_all(ring.read_only) => {
            figure("0", Tone::Bad, ["keys", "take writes"], "writable")
        }
        (Level::NoWrites, _) => share(ring.read_only, Tone::Bad, "take no writes", "no writes"),
        (_, Copies::Short) if is_all(count) => {
            let least = ring
                .parts
                .iter()
                .map(|part| part.least)
                .min()
                .unwrap_or_default();
            let text = format!("{least} of {}", ring.copies());
            figure(&text, Tone::Warn, ["copies", "of all keys"], "copies")
        }
        (_, Copies::Short) => share(count, Tone::Warn, &format!("have {copies}"), &copies),
        (_, Copies::All) => {
            let caption = ["all keys have", &copies.replacen(' ', " live ", 1)];
            match level {
                Level::Healthy | Level::Settling | Level::RollingRestart => {
                    figure("OK", Tone::Good, caption, &copies)
                }
                _ => figure("!", Tone::Warn, caption, &copies),
            }
        }
    }
}

pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect, circle: Circle) {
    let (theme, level, ring) = (&view.theme, view.standing.level, &view.ring);
    let Figure {
        text,
        tone,
        caption,
        brief,
    } = figure(view);
    let is_doubled = circle.radius >= DOUBLED;
    let rows = match text.strip_suffix('%') {
        // a large sign would touch the band
        Some(number) if circle.radius < WORDY => {
            let rows = digits::large(number, false)
                .into_iter()
                .zip(["  ", "  ", " %"]);
            rows.map(|(row, sign)| format!(" {row}{sign}")).collect()
        }
        _ => digits::large(&text.replace(" of ", "/"), is_doubled),
    };
    let digits = rows
        .into_iter()
        .map(|row| Line::styled(row, theme.ink(tone)));
    let words = theme.quiet_if(tone == Tone::Good);
    let brief = Line::styled(brief, theme.bold());
    let (above, lines): (u16, Vec<Line>) = if circle.radius >= WORDY {
        let mut lines: Vec<Line> = digits.collect();
        if is_doubled {
            lines.extend([Line::default(), Line::styled(caption.join(" "), words)]);
        } else {
            lines.extend(caption.map(|line| Line::styled(line, words)));
        }
        let short = ring.count(Copies::Short);
        if is_doubled && level == Level::PartlyDown && short > 0 {
            let (share, copies) = (ring.share(short), ring.label(Copies::Short));
            let text = format!("{} {share} have {copies}", theme.glyphs.warn);
            lines.push(Line::styled(text, theme.style(Tone::Warn)));
        }
        (if is_doubled { 3 } else { 2 }, lines)
    } else if circle.radius >= LARGE {
        (2, digits.chain([brief]).collect())
    } else {
        (1, vec![Line::styled(text, theme.strong(tone)), brief])
    };
    let centre = cell_of(circle.centre);
    for (y, line) in (centre.y.saturating_sub(above)..).zip(lines) {
        let width = widget::cells(line.width());
        let place = Rect::new(centre.x.saturating_sub(width / 2), y, width, 1).intersection(area);
        // the corners of a figure may lie in the cells of a band, which stay
        let mut text = Buffer::empty(place);
        widget::draw_line(&mut text, place, &line);
        for position in place.positions().filter(|at| text[*at].symbol() != " ") {
            buf[position] = text[position].clone();
        }
    }
}
