//! The panel of the value: it shows the selected key or subfolder, or edits the value.

use std::time::Duration;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;
use ringmaster_shared::json_text::JsonText;

use super::{answer, code, count_text, list, replicas, short, track, window};
use crate::tui::{
    action::Action,
    context::Prompt,
    message::{DataAnswer, DataOp, DataOutcome},
    panel::{KeyHint, Panel},
    screen::data::{Answered, Data, VALUE},
    theme::Tone,
    view::View,
    widget::{self, Rows, above, cells},
};

const EDIT: KeyHint = (Action::EditKey, "e", "edit");
const EDITOR: KeyHint = (Action::EditFile, "E", "editor");
const COPY: KeyHint = (Action::Yank, "y", "copy");
const READ: KeyHint = (Action::Enter, "Enter", "read again");
const SIBLING: KeyHint = (Action::NextSibling, "v", "next sibling");

/// A title that leaves room for the figure.
fn title(name: &str, figure: &Line, area: Rect) -> String {
    short(
        name,
        usize::from(area.width)
            .saturating_sub(figure.width() + 9)
            .max(12),
    )
}

pub fn draw(
    view: &View,
    data: &Data,
    shown: Option<&Answered>,
    buf: &mut Buffer,
    area: Rect,
    has_replicas: bool,
) {
    data.value_page.set(0);
    if let Some(folder) = &data.subfolder {
        return draw_folder(view, data, folder, buf, area);
    }
    if data.key.is_empty() {
        return draw_intro(view, data, buf, area);
    }
    let width = usize::from(area.width).saturating_sub(4);
    let body = shown.map(|shown| answer::body(view, data, shown, width));
    let figure = Line::raw(body.as_ref().map_or("", |body| body.kind.as_str()));
    let has_siblings = data.read().is_some_and(|read| read.siblings.is_some());
    let keys: &[KeyHint] = match (view.ctx.read_only, has_siblings) {
        (false, false) => &[EDIT, EDITOR, COPY, READ],
        (false, true) => &[SIBLING, EDIT, EDITOR, COPY],
        (true, false) => &[COPY, READ],
        (true, true) => &[SIBLING, COPY, READ],
    };
    let key = shown.map_or(data.key.as_str(), |shown| shown.answer.op.key());
    let panel = Panel::new(title(key, &figure, area)).figure(figure);
    let inside = panel.keys(keys).scrolls(VALUE).draw(view, buf, area);

    let mut facts = shown
        .map(|shown| facts(view, shown, width))
        .unwrap_or_default();
    if let Some(all) = shown
        .and_then(|s| s.answer.replicas.as_ref())
        .filter(|_| !has_replicas)
    {
        facts.extend(replicas::brief(view, all));
    }
    let awaited = data
        .in_flight
        .as_ref()
        .or(data.following.as_ref().filter(|_| shown.is_none()));
    if let Some(flight) = awaited {
        let op = &flight.request.op;
        let age = Duration::from_millis(view.ctx.now_ms.saturating_sub(flight.since_ms));
        let text = format!(
            "◐ {} {} … {}",
            op.verb(),
            short(op.key(), width / 2),
            format::age_short(age)
        );
        facts.insert(0, Line::styled(text, view.theme.style(Tone::Busy)));
    }
    let [text, below] = above(
        inside.text,
        inside.text.height.saturating_sub(cells(facts.len())),
    );
    Rows::new(below).lines(buf, facts.into_iter().map(|line| widget::fit(line, width)));

    let Some(body) = body else { return };
    // a blank row above the facts
    let [text, gap] = above(text, text.height.saturating_sub(1));
    let room = usize::from(text.height);
    let top = data.scroll.clamped(body.lines.len().saturating_sub(room));
    Rows::new(text).lines(buf, body.lines.iter().skip(top).take(room).cloned());
    if body.lines.len() > room {
        data.value_page.set(room.saturating_sub(1).max(1));
        let rows = Rect {
            height: text.height,
            ..inside.full
        };
        widget::scroll_bar(buf, track(rows), top, body.lines.len(), &view.theme);
        let more = match body.lines.len() - top - room {
            0 => "PgUp".to_owned(),
            hidden => format!("{}, PgDn", format::plural(hidden, "more line")),
        };
        widget::draw_right(buf, gap, &Line::styled(more, view.theme.quiet()), 0);
    }
}

/// When the value was written and read, or how a write ended.
fn facts(view: &View, shown: &Answered, width: usize) -> Vec<Line<'static>> {
    let (theme, answer) = (&view.theme, &shown.answer);
    let fact = |label: &str, time, rest: String| {
        Line::from(vec![
            Span::styled(format::left(label, 9), theme.quiet()),
            Span::raw(format::event_time(time, view.utc)),
            Span::styled(rest, theme.quiet()),
        ])
    };
    let sentence = |tone, text: String| {
        let lines = format::wrap(&text, width, 2, 3).into_iter();
        lines.map(move |line| Line::styled(line, theme.style(tone)))
    };
    let mut lines = Vec::new();
    match &answer.result {
        Ok(DataOutcome::Read(read)) => {
            let result = &read.read_result;
            if !result.quorum_achieved {
                lines.extend(sentence(Tone::Warn, "▲ no quorum: may be stale".to_owned()));
            }
            if !result.repaired.is_empty() {
                lines.extend(sentence(
                    Tone::Quiet,
                    format!("The read repaired {}.", format::names(&result.repaired)),
                ));
            }
            let replicas = answer.replicas.iter().flat_map(|all| &all.replicas);
            if let Some(written) = replicas.filter_map(|replica| replica.written_at).max() {
                lines.push(fact(
                    "Written",
                    written,
                    ago(format::between(written, view.utc)),
                ));
            }
            lines.push(fact(
                "Read",
                shown.at,
                format!(" from {}", format::names(&result.nodes_responded)),
            ));
        }
        Ok(DataOutcome::Written(written)) => {
            let result = &written.replication_result;
            let mut text = format!(
                "✓ {}, on disk at {}",
                done(answer),
                format::names(&result.successful_nodes)
            );
            if !result.failed_nodes.is_empty() {
                text = format!(
                    "{text}; hint stored for {}",
                    format::names(&result.failed_nodes)
                );
            }
            lines.extend(sentence(Tone::Good, text));
        }
        Err(_) => {}
    }
    lines
}

fn done(answer: &DataAnswer) -> &'static str {
    match answer.op {
        DataOp::Delete { .. } => "deleted",
        DataOp::Get { .. } | DataOp::Put { .. } => "written",
    }
}

/// Without seconds, so that an idle screen stands still.
fn ago(age: Duration) -> String {
    match age.as_secs() {
        ..60 => ", in the last minute".to_owned(),
        seconds @ ..3600 => format!(", {}m ago", seconds / 60),
        _ => format!(", {} ago", format::age(age)),
    }
}

/// The first rows of the subfolder under the cursor.
fn draw_folder(view: &View, data: &Data, folder: &str, buf: &mut Buffer, area: Rect) {
    let (theme, browser) = (&view.theme, &data.browser);
    let figure = Line::raw(match browser.total(folder) {
        Some((1, false)) => "folder · 1 key".to_owned(),
        Some(total) => format!("folder · {} keys", count_text(total)),
        None => "folder".to_owned(),
    });
    let panel = Panel::new(title(folder, &figure, area)).figure(figure);
    let inside = panel
        .keys(&[(Action::Enter, "Enter", "open")])
        .draw(view, buf, area);
    let [text, _] = widget::beside(inside.text, 52);
    let rows = browser.rows_of(folder);
    for (row, place) in (0..).map_while(|index| rows.get(index)).zip(text.rows()) {
        let amount = list::amount(row, browser.has_sizes());
        let room = usize::from(place.width).saturating_sub(amount.len() + 1);
        let name = list::name(view, row, folder, room, theme.plain());
        widget::draw_ends(buf, place, name, &Line::styled(amount, theme.quiet()));
    }
}

fn draw_intro(view: &View, data: &Data, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let inside = Panel::new("Value").draw(view, buf, area);
    if data.browser.is_loading() {
        return;
    }
    let mut rows = Rows::new(inside.text);
    for (command, what) in [
        (":get user:42", "any key"),
        (":put user:42 {\"n\": 1}", "JSON or text"),
        (":del user:42", "asks first"),
    ] {
        let command = Span::styled(format::left(command, 23), theme.key());
        rows.line(
            buf,
            &Line::from(vec![command, Span::styled(what, theme.quiet())]),
        );
    }
    if view.ctx.read_only {
        rows.skip(1);
        let text = if view.ctx.link.is_file {
            "this is a file: it has no keys"
        } else {
            "read-only: put and del are refused"
        };
        rows.line(buf, &Line::styled(text, theme.quiet()));
    }
}

pub fn draw_editor(view: &View, data: &Data, prompt: &Prompt, buf: &mut Buffer, area: Rect) {
    let (theme, text) = (&view.theme, prompt.input.value());
    let flaw = flaw(text);
    let figure = match flaw {
        None => Line::styled("✓ valid JSON", theme.style(Tone::Good)),
        Some(_) => Line::styled("▲ not valid JSON", theme.style(Tone::Warn)),
    };
    let key = data.edit.as_ref().map_or("", |edit| &edit.key);
    let keys = [
        ("Enter", " write  "),
        ("Ctrl-J", " new line  "),
        ("Esc", " cancel"),
    ];
    let keys = keys.map(|(key, what)| [Span::styled(key, theme.key()), Span::raw(what)]);
    let panel = Panel::new(title(&format!("Edit {key}"), &figure, area)).figure(figure);
    let inside = panel
        .note(keys.concat())
        .focused(true)
        .draw(view, buf, area);

    let [rows, below] = above(inside.text, inside.text.height.saturating_sub(1));
    let width = usize::from(rows.width);
    let expects = data.edit.as_ref().and_then(|edit| edit.expects.as_ref());
    let conflict = data.live.has_other_version(expects);
    let conflict = conflict.then(|| "the key has changed; Enter shows both values".to_owned());
    if let Some(why) = flaw.or_else(|| prompt.error.clone()).or(conflict) {
        let line = Line::styled(format::printable(&why), theme.style(Tone::Warn));
        widget::draw_line(buf, below, &widget::fit(line, width));
    }
    let code = code::numbered(text, Some(prompt.input.cursor()), width, theme);
    let ((line, column), total) = (code.caret, code.lines.len());
    let shown = window(&data.tops[2], line, total, rows.height);
    Rows::new(rows).lines(
        buf,
        code.lines.into_iter().skip(shown.start).take(shown.len()),
    );
    let caret = Rect::new(
        rows.x + cells(column),
        rows.y + cells(line - shown.start),
        1,
        1,
    );
    buf.set_style(caret.intersection(rows), theme.selected());
    let beside_rows = Rect {
        height: rows.height,
        ..inside.full
    };
    widget::scroll_bar(buf, track(beside_rows), shown.start, total, theme);
}

/// Why the text cannot be written.
fn flaw(text: &str) -> Option<String> {
    match JsonText::parse(text.trim()) {
        Ok(Some(_)) => None,
        Ok(None) if text.trim_start().starts_with(['{', '[', '"']) => {
            let error = serde_json::from_str::<serde::de::IgnoredAny>(text).err();
            Some(error.map_or_else(String::new, |error| error.to_string()))
        }
        Ok(None) => Some("a text needs quotes".to_owned()),
        Err(why) => Some(why.to_owned()),
    }
}
