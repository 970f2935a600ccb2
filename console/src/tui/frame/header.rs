//! The two lines at the top: the connection, and the screen tabs.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Modifier,
    text::{Line, Span},
};
use ringmaster_shared::{api::health::ProblemCode, event::Severity};
use std::time::Duration;

use ringmaster_ops::{format, link::LinkState};

use crate::tui::{
    action::ScreenId,
    theme::Tone,
    view::View,
    widget::{draw_line, draw_right},
};

/// Name, connection, age; badges and the clock on the right.
pub fn render(view: &View, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let narrow = area.width < 100;
    let right = badges(view, narrow);
    let room = usize::from(area.width).saturating_sub(right.width() + 1);
    let mut line = Line::default();
    if narrow {
        line.push_span(Span::raw(" "));
    } else {
        let dot = format!(" {} ", theme.glyphs.dot);
        line.push_span(Span::styled(" ringmaster", theme.bold()));
        line.push_span(Span::styled(dot, theme.quiet()));
    }
    // on narrow terminals connection problems take the room of the cluster name
    if !narrow || view.ctx.link.state == LinkState::Connected {
        line.push_span(match &view.ctx.name {
            Some((name, color)) => Span::styled(format!(" {name} "), theme.name_style(*color)),
            None => Span::raw(cluster_name(view)),
        });
        line.push_span(Span::raw(if narrow { "  " } else { "   " }));
    }
    let (glyph, tone) = match view.ctx.link.state {
        LinkState::Connected => (theme.glyphs.good, Tone::Good),
        LinkState::Fallback => (theme.glyphs.warn, Tone::Warn),
        LinkState::Disconnected => (theme.glyphs.bad, Tone::Bad),
    };
    if view.ctx.link.is_file {
        let time = view.ctx.utc.strftime("%Y-%m-%d %H:%M:%S");
        let word = format!(" FILE of {time} UTC ");
        line.push_span(Span::styled(word, theme.selected()));
    } else {
        let word = format!("{glyph} {}", view.ctx.link.state.label());
        line.push_span(Span::styled(
            word,
            theme.style(tone).add_modifier(Modifier::BOLD),
        ));
    }
    line.push_span(Span::raw("  "));
    // details that do not fit are left out
    let separator = format!(" {} ", theme.glyphs.dot);
    for (i, detail) in details(view).into_iter().enumerate() {
        let piece = if i == 0 {
            detail
        } else {
            format!("{separator}{detail}")
        };
        if line.width() + format::width(&piece) > room {
            break;
        }
        line.push_span(Span::raw(piece));
    }
    draw_line(buf, area, &line);
    draw_right(buf, area, &right, line.width().min(room));
}

fn cluster_name(view: &View) -> String {
    let status = view.cluster.status.as_ref().map(|s| &s.value.cluster);
    match status.map(|c| c.cluster_id.as_str()) {
        None => "no cluster yet".to_owned(),
        Some("") => "not joined".to_owned(),
        Some(id) => id.get(..8).unwrap_or(id).to_owned(),
    }
}

/// Most important first.
fn details(view: &View) -> Vec<String> {
    let link = &view.ctx.link;
    let now = view.ctx.now_ms;
    let age = |ms: u64| format::age(Duration::from_millis(ms));
    let data_age = link.age_ms(now).map(age);
    let retry = match link.next_retry_ms {
        Some(at) => format!(
            "try {} in {}",
            link.attempt + 1,
            age(at.saturating_sub(now))
        ),
        None => format!("try {} now", link.attempt.max(1)),
    };
    let endpoint = link.endpoint.clone();
    let rtt = link.rtt_ms.map(|r| format!("{r} ms"));
    let mut out = Vec::new();
    if link.is_file {
        out.extend(endpoint.map(|e| format!("as {e} saw it")));
        return out;
    }
    match link.state {
        LinkState::Connected => {
            out.extend(endpoint);
            out.extend(rtt);
            out.extend(data_age.map(|a| format!("age {a}")));
        }
        LinkState::Fallback => {
            out.extend(endpoint);
            out.extend(data_age.map(|a| format!("age {a}")));
            out.push(format!("ws {retry}"));
            out.push(format!("poll every {}", age(link.poll_ms)));
            out.extend(rtt);
        }
        LinkState::Disconnected => {
            out.push(match data_age {
                Some(a) => format!("data {a} old"),
                None => "no data yet".to_owned(),
            });
            out.push(retry);
            out.extend(endpoint.map(|e| format!("last {e}")));
        }
    }
    out
}

fn badges(view: &View, narrow: bool) -> Line<'static> {
    let theme = &view.theme;
    let mut line = Line::default();
    if let Some(frozen) = &view.ctx.frozen {
        let s = view.ctx.now_ms.saturating_sub(frozen.since_ms) / 1000;
        line.push_span(Span::styled(
            format!(" FROZEN {:02}:{:02} +{} ", s / 60, s % 60, frozen.held),
            theme.selected(),
        ));
        line.push_span(Span::raw("  "));
    }
    if is_open(view) {
        let style = theme.style(Tone::Warn).add_modifier(Modifier::BOLD);
        line.push_span(Span::styled("open", style));
        line.push_span(Span::raw("  "));
    }
    if view.ctx.read_only {
        line.push_span(Span::styled("RO", theme.bold()));
    } else {
        line.push_span(Span::styled(
            "RW",
            theme.style(Tone::Warn).add_modifier(Modifier::BOLD),
        ));
    }
    let time = format::clock(view.ctx.utc);
    line.push_span(Span::raw(if narrow {
        format!(" {time}Z ")
    } else {
        format!("  {time} UTC ")
    }));
    line
}

/// Whether other machines reach the connected node, and it does not enforce access.
fn is_open(view: &View) -> bool {
    let status = view.cluster.status.as_ref().map(|s| &s.value);
    status.is_some_and(|status| {
        let enforces = status.access.as_ref().is_some_and(|access| access.enforced);
        let mut problems = status.cluster.problems.iter();
        !enforces
            && problems.any(|problem| problem.known_code() == Some(ProblemCode::OpenToNetwork))
    })
}

/// The screen tabs. The doctor's tab shows the number of problems and the highest severity.
pub fn tabs(view: &View, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let severities = || {
        let findings = view.findings.iter().map(|f| f.severity);
        findings.filter(|severity| *severity > Severity::Info)
    };
    let (count, highest) = (severities().count(), severities().max());
    let width = usize::from(area.width);
    // all names with wide gaps, with narrow gaps, or only the name of the open screen
    let layouts = [(true, "  "), (true, " "), (false, " ")];
    for (names, gap) in layouts {
        let mut line = Line::from(" ");
        for id in ScreenId::ALL {
            let open = id == view.ctx.screen;
            if id == ScreenId::Help || id == ScreenId::Log && !open {
                continue;
            }
            let text = if names || open {
                format!("{} {}", id.key(), id.title())
            } else {
                id.key().to_string()
            };
            let style = if open {
                theme.selected()
            } else {
                theme.plain()
            };
            line.push_span(Span::styled(text, style));
            if id == ScreenId::Doctor && count > 0 {
                let (glyph, tone) = match highest {
                    Some(Severity::Error) => (theme.glyphs.bad, Tone::Bad),
                    _ => (theme.glyphs.warn, Tone::Warn),
                };
                line.push_span(Span::styled(
                    format!(" {glyph}{count}"),
                    theme.style(tone).add_modifier(Modifier::BOLD),
                ));
            }
            line.push_span(Span::raw(gap));
        }
        if line.width() <= width + gap.len() || !names {
            let taken = line.width();
            draw_line(buf, area, &line);
            let help = if view.ctx.screen == ScreenId::Help {
                theme.selected()
            } else {
                theme.quiet()
            };
            // the key alone where the word does not fit
            let fits = taken + "? help ".len() <= width;
            let text = if fits { "? help " } else { "?" };
            draw_right(buf, area, &Line::styled(text, help), taken);
            return;
        }
    }
}
