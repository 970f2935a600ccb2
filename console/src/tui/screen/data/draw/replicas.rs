//! The replicas of the selected key: whether they have the same record.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;
use ringmaster_shared::{
    api::data::{ReplicaView, ReplicasResponse},
    key::Key,
};

use crate::tui::{
    action::{Action, ScreenId},
    panel::Panel,
    screen::data::{Answered, Data},
    theme::Tone,
    view::View,
    widget::{self, Rows},
};

/// Digits of a fingerprint that are shown.
const PRINT: usize = 6;

pub fn draw(view: &View, data: &Data, shown: Option<&Answered>, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let answer = shown.map(|shown| &shown.answer);
    let replicas = answer.and_then(|answer| answer.replicas.as_ref());
    let placed = || Some(view.topology()?.partition_of(&Key::new(&data.key).ok()?));
    let partition = replicas.map(|all| all.partition).or_else(placed);
    let figure = partition.map(|partition| format!("partition {partition}"));
    let on_ring = Action::Open(ScreenId::Ring).hint("show on the ring");
    let inside = Panel::new("Replicas")
        .figure(figure.unwrap_or_default())
        .key_if(partition.is_some(), on_ring)
        .keys(&[Action::ToggleLog.hint("requests")])
        .draw(view, buf, area);

    let Some((answer, replicas)) = answer.zip(replicas) else {
        return;
    };
    let text = inside.text;
    let width = usize::from(text.width);
    let (tone, word) = verdict(view, replicas);
    let verb = if answer.op.is_write() {
        "took"
    } else {
        "read in"
    };
    let took = format!("  {verb} {} ms", answer.took_ms.max(1));
    let mut lines =
        vec![Span::styled(word, theme.strong(tone)) + Span::styled(took, theme.quiet())];
    for replica in &replicas.replicas {
        let name = view.name(&replica.node_id);
        let print = format::printable(replica.fingerprint.as_deref().unwrap_or("–"));
        let short = widget::name_end(&name.content, width.saturating_sub(PRINT + 1));
        let print = format!(" {}", format::truncate(&print, PRINT, ""));
        let mut line = name.content(short) + Span::styled(print, theme.quiet());
        let flaw = flaw(view, replicas, replica);
        line.extend(flaw.map(|(tone, what)| Span::styled(format!("  {what}"), theme.style(tone))));
        lines.push(widget::fit(line, width));
    }
    Rows::new(text).lines(buf, lines);
}

/// For the compact layout: one line if all is well, else one more for each replica that is not.
pub fn brief(view: &View, replicas: &ReplicasResponse) -> Vec<Line<'static>> {
    let (theme, (tone, word)) = (&view.theme, verdict(view, replicas));
    let mut first = Line::from(Span::styled(word, theme.strong(tone)));
    first.push_span(" ");
    let mut flaws = Vec::new();
    for replica in &replicas.replicas {
        let name = view.name(&replica.node_id);
        match flaw(view, replicas, replica) {
            None => first.extend([Span::raw(" "), name]),
            Some((tone, what)) => flaws.push(Line::from(vec![
                name,
                Span::styled(format!(" {what}"), theme.style(tone)),
            ])),
        }
    }
    flaws.insert(0, first);
    flaws
}

fn verdict(view: &View, all: &ReplicasResponse) -> (Tone, String) {
    let answered = all.replicas.iter().filter(|r| r.error.is_none()).count();
    let is_stored = all.replicas.iter().any(|r| r.fingerprint.is_some());
    let is_gone = |r: &ReplicaView| {
        let status = view.member(&r.node_id).and_then(|row| row.status);
        r.error.is_none() && status.is_some_and(|status| !status.is_reachable())
    };
    match all.replicas.len() {
        _ if all.replicas.iter().any(is_gone) => (Tone::Warn, "▲ as last read".to_owned()),
        _ if !all.agree() => (Tone::Warn, "▲ different".to_owned()),
        _ if answered == 0 => (Tone::Warn, "▲ no answer".to_owned()),
        count if answered < count && !is_stored => (Tone::Warn, format!("▲ {answered} answered")),
        2.. if answered == 1 => (Tone::Warn, "▲ only 1 copy".to_owned()),
        count if answered < count => (Tone::Warn, format!("▲ {answered} identical")),
        _ if !is_stored => (Tone::Quiet, "○ not stored".to_owned()),
        1 => (Tone::Good, "✓ stored".to_owned()),
        _ => (Tone::Good, "✓ identical".to_owned()),
    }
}

/// How a replica differs from the one with the newest record.
fn flaw(view: &View, all: &ReplicasResponse, replica: &ReplicaView) -> Option<(Tone, String)> {
    if let Some(error) = &replica.error {
        let mark = view.member(&replica.node_id).map(|row| view.mark(row));
        return Some(match mark {
            Some(mark) if mark.tone != Tone::Good => {
                (mark.tone, format!("{} {}", mark.glyph, mark.word))
            }
            _ => (Tone::Bad, format!("✖ {}", format::printable(error))),
        });
    }
    let newest = all.replicas.iter().max_by_key(|r| r.written_at)?;
    let what = match replica.written_at {
        _ if replica.fingerprint == newest.fingerprint => return None,
        None => "not stored".to_owned(),
        Some(time) if replica.present => {
            format!("differs, written {}", view.time(time))
        }
        Some(time) => format!("differs, deleted {}", view.time(time)),
    };
    Some((Tone::Warn, format!("▲ {what}")))
}
