//! The panel of the value: it shows the selected key or subfolder, or edits the value.

use std::time::Duration;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_data::lifetime::Lifetime;
use ringmaster_ops::format;
use ringmaster_shared::json_text::JsonText;

use super::{answer, code, count_text, list, replicas, short, size_text};
use crate::tui::{
    action::Action,
    context::Prompt,
    message::DataOutcome,
    panel::{KeyHint, Panel},
    screen::data::{Answered, Data, VALUE, countdown, text::Form, ttl},
    theme::Tone,
    view::View,
    widget::{self, Rows, above, bar, beside, cells},
};

const EDIT: KeyHint = Action::EditKey.hint("edit");
const EDITOR: KeyHint = Action::EditFile.hint("editor");
const TTL: KeyHint = Action::EditTtl.hint("time to live");
const HISTORY: KeyHint = Action::OpenHistory.hint("history");
const COPY: KeyHint = Action::Yank.hint("copy");
const READ: KeyHint = Action::Enter.hint("read again");
const SIBLING: KeyHint = Action::NextSibling.hint("next sibling");
const KEEP: KeyHint = Action::KeepSibling.hint("keep it");
const NEXT_KEY: KeyHint = Action::NextKeyWithSiblings.hint("next key");

/// The bar of the time left: its greatest width, and the least at which it is drawn.
const BAR_MAX: usize = 40;
const BAR_MIN: usize = 5;
/// `in 21m 40s`. The bar keeps its width while this text shrinks.
const LEFT_WIDTH: usize = 10;

/// A title that leaves room for the figure.
fn title(name: &str, figure: &Line, area: Rect) -> String {
    let room = usize::from(area.width).saturating_sub(figure.width() + 9);
    short(name, room.max(12))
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
        (false, false) => &[EDIT, HISTORY, EDITOR, TTL, COPY, READ],
        (false, true) => &[SIBLING, KEEP, NEXT_KEY, EDIT, EDITOR, COPY],
        (true, false) => &[HISTORY, COPY, READ],
        (true, true) => &[SIBLING, COPY, READ],
    };
    let key = shown.map_or(data.key.as_str(), |shown| shown.answer.op.key());
    let panel = Panel::new(title(&format::key_line(key), &figure, area)).figure(figure);
    let inside = panel.keys(keys).scrolls(VALUE).draw(view, buf, area);

    let mut facts = shown
        .map(|shown| facts(view, shown, data.sibling, width))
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
        let (verb, key) = (flight.op.verb(), short(flight.op.key(), width / 2));
        let age = format::age_short(view.ctx.elapsed(flight.since_ms));
        let text = format!("◐ {verb} {key} … {age}");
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
    inside.scrolled(view, buf, text, &body.lines, top);
    if body.lines.len() > room {
        data.value_page.set(room.saturating_sub(1).max(1));
        let more = match body.lines.len() - top - room {
            0 => "K scrolls up".to_owned(),
            hidden => format!("{}, J scrolls", format::plural(hidden, "more line")),
        };
        widget::draw_right(buf, gap, &Line::styled(more, view.theme.quiet()), 0);
    }
}

/// When the value was written and read, or how a write ended; and when it expires.
fn facts(view: &View, shown: &Answered, sibling: usize, width: usize) -> Vec<Line<'static>> {
    let (theme, answer) = (&view.theme, &shown.answer);
    let fact = |label: &str, time: String, rest: String| {
        Line::from(vec![
            Span::styled(format::left(label, 9), theme.quiet()),
            Span::raw(time),
            Span::styled(rest, theme.quiet()),
        ])
    };
    let sentence = |tone, text: String| widget::wrap(&text, theme.style(tone), width, 2, 3);
    let replicas = answer.replicas.iter().flat_map(|all| &all.replicas);
    let written = replicas.filter_map(|replica| replica.written_at).max();
    let expires = shown.deadline(sibling).map(|(deadline, countdown)| {
        let time = countdown::deadline_text(deadline, view);
        let mut line = fact("Expires", time, "  ".to_owned());
        // both times are those of nodes
        let whole = written.map(|written| format::between(written, deadline));
        let room = width.saturating_sub(line.width());
        line.extend(time_left(view, countdown.left(view.ctx), whole, room));
        line
    });
    let mut lines = Vec::new();
    match &answer.result {
        Ok(DataOutcome::Read(read)) => {
            let result = &read.read_result;
            if !result.quorum_achieved {
                lines.extend(sentence(Tone::Warn, "▲ no quorum: may be stale".to_owned()));
            }
            if !result.repaired.is_empty() {
                let text = format!("The read repaired {}.", format::names(&result.repaired));
                lines.extend(sentence(Tone::Quiet, text));
            }
            if let Some(written) = written {
                let time = view.time(written);
                lines.push(fact("Written", time, ago(view.since(written))));
            }
            lines.extend(expires);
            let from = format!(" from {}", format::names(&result.nodes_responded));
            lines.push(fact("Read", view.time(shown.at), from));
        }
        Ok(DataOutcome::Written(written)) => {
            let result = &written.replication_result;
            let synced = format::names(&result.successful_nodes);
            let mut text = format!("✓ {}, on disk at {synced}", answer.op.done());
            if !result.failed_nodes.is_empty() {
                let failed = format::names(&result.failed_nodes);
                text = format!("{text}; hint stored for {failed}");
            }
            lines.extend(expires);
            lines.extend(sentence(Tone::Good, text));
        }
        Err(_) => {}
    }
    lines
}

/// `━━━━━━━───  in 21m 40s`. The bar is the share of the `whole` time from the write to the deadline.
fn time_left(
    view: &View,
    left: Duration,
    whole: Option<Duration>,
    room: usize,
) -> Vec<Span<'static>> {
    let (theme, text) = (&view.theme, countdown::text(left));
    let width = room
        .saturating_sub(LEFT_WIDTH.max(text.len() + 3) + 2)
        .min(BAR_MAX);
    let mut spans = Vec::new();
    if let Some(whole) = whole.filter(|_| width >= BAR_MIN) {
        let share = left.div_duration_f64(whole);
        spans.extend(bar::progress(share, width, theme));
        spans.push(Span::raw("  "));
    }
    spans.extend([
        Span::styled("in ", theme.quiet()),
        Span::styled(text, theme.bold()),
    ]);
    spans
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
    let mut figure = Line::raw(match browser.total(folder) {
        Some((1, false)) => "folder · 1 key".to_owned(),
        Some(total) => format!("folder · {} keys", count_text(total)),
        None => "folder".to_owned(),
    });
    if let Some(size) = browser.sizes.of(folder) {
        figure.push_span(format!(" · {}", size_text(size)));
    }
    let panel = Panel::new(title(folder, &figure, area)).figure(figure);
    let inside = panel
        .keys(&[Action::Enter.hint("open"), HISTORY])
        .key_if(!view.ctx.read_only, Action::DeleteKey.hint("delete"))
        .draw(view, buf, area);
    let [text, _] = beside(inside.text, 52);
    let rows = browser.rows_of(folder);
    for (index, place) in text.rows().enumerate() {
        let Some(row) = rows.get(index) else { break };
        let amount = list::amount(row, browser.has_sizes());
        let room = usize::from(place.width).saturating_sub(amount.len() + 1);
        let name = list::name(view, rows, index, folder, room, theme.plain());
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
        rows.line(buf, &(command + Span::styled(what, theme.quiet())));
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
    let form = data.edit.as_ref().map(|edit| edit.form).unwrap_or_default();
    let flaw = form.is_json().then(|| flaw(text)).flatten();
    let figure = match flaw {
        None if form != Form::Json => Line::raw(form.label()),
        None => Line::styled("✓ valid JSON", theme.style(Tone::Good)),
        Some(_) => Line::styled("▲ not valid JSON", theme.style(Tone::Warn)),
    };
    let key = format::key_line(data.edit.as_ref().map_or("", |edit| &edit.key));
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

    let [rows, below] = above(inside.text, inside.text.height.saturating_sub(2));
    let [below, field] = above(below, 1);
    draw_ttl_field(view, data, buf, field);
    let width = usize::from(rows.width);
    let expects = data.edit.as_ref().and_then(|edit| edit.expects.as_ref());
    let conflict = data.live.has_other_version(expects);
    let conflict = conflict.then(|| "the key has changed; Enter shows both values".to_owned());
    if let Some(why) = flaw.or_else(|| prompt.error.clone()).or(conflict) {
        let line = Line::styled(format::printable(&why), theme.style(Tone::Warn));
        widget::draw_line(buf, below, &widget::fit(line, width));
    }
    let code = code::numbered(text, form, Some(prompt.input.cursor()), width, theme);
    let ((line, column), total) = (code.caret, code.lines.len());
    let top = data.windows[2].around(line, total, rows.height).start;
    inside.scrolled(view, buf, rows, &code.lines, top);
    let caret = Rect::new(rows.x + cells(column), rows.y + cells(line - top), 1, 1);
    if !data.ttl.has_focus {
        buf.set_style(caret.intersection(rows), theme.selected());
    }
}

fn draw_ttl_field(view: &View, data: &Data, buf: &mut Buffer, area: Rect) {
    const LABEL: &str = "Time to live  ";
    let (theme, field) = (&view.theme, &data.ttl);
    let typed = format::printable(field.input.value());
    let text = match data.edit.as_ref().map(|edit| edit.lifetime) {
        _ if !typed.is_empty() => Span::raw(typed),
        Some(Lifetime::Keep { .. }) => Span::styled("keeps its deadline", theme.quiet()),
        Some(Lifetime::Chosen(Some(ttl))) => Span::styled(countdown::text(ttl), theme.quiet()),
        Some(Lifetime::Until(deadline)) => {
            let text = format!("until {}", countdown::deadline_text(deadline, view));
            Span::styled(text, theme.quiet())
        }
        _ => Span::styled("never expires", theme.quiet()),
    };
    let (label, hint) = if field.has_focus {
        (theme.key(), Line::styled(ttl::SYNTAX, theme.quiet()))
    } else {
        let hint = [Span::styled("Tab", theme.key()), Span::raw(" change")];
        (theme.quiet(), Line::from(hint.to_vec()))
    };
    let line = Line::from(vec![Span::styled(LABEL, label), text]);
    widget::draw_line(buf, area, &line);
    widget::draw_right(buf, area, &hint, line.width() + 2);
    if field.has_focus {
        let [_, rest] = beside(area, cells(LABEL.len() + field.input.visual_cursor()));
        buf.set_style(beside(rest, 1)[0], theme.selected());
    }
}

/// Why the text cannot be written.
fn flaw(text: &str) -> Option<String> {
    match JsonText::parse(text.trim()) {
        Ok(Some(_)) => None,
        Ok(None) if text.trim_start().starts_with(['{', '[', '"']) => {
            let error = serde_json::from_str::<serde::de::IgnoredAny>(text).err();
            Some(error.map_or_else(String::new, |error| error.to_string()))
        }
        Ok(None) => Some("strings need quotes".to_owned()),
        Err(why) => Some(why.to_owned()),
    }
}
