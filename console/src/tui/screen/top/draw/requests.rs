//! Slow and refused requests, and the details of one.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::top::{cause, operation_name},
    format,
};
use ringmaster_shared::api::top::{LoggedRequest, SLOW_MS};

use super::{COPY_ID, figures, list::List, section::Section};
use crate::tui::{
    panel::sheet::Sheet,
    screen::{
        interface::{Action, View},
        top::{Top, cursor::Pane},
    },
    theme::Tone,
    widget::table::{Cell, Column},
};

const LABEL_WIDTH: usize = 12;

pub fn draw(view: &View, top: &Top, buf: &mut Buffer, area: Rect) {
    let mut section = Section::new(view, top, Pane::Requests, "Slow and refused");
    section.shows_load();
    section.figure = format!("over {SLOW_MS} ms · newest first").into();
    section.keys = vec![Action::Enter.hint("details"), COPY_ID];
    let list = List {
        columns: vec![
            Column::of_times(""),
            Column::left("", 4, 0).at_most("BATCH GET".len()),
            Column::left("", 8, 0),
            Column::left("", 4, 0).at_most(usize::from(area.width / 7)),
            Column::right("", 3, 0),
            Column::left("", 12, 0),
        ],
        rows: top.requests().iter().map(|row| cells(view, row)).collect(),
        names: 2,
        yields: Some(5),
        ..List::default()
    };
    let empty = match top.reports.at {
        Some(_) => "There were none, or later ones have replaced them.",
        None => "No request was slow or refused.",
    };
    section.list(buf, area, list, [empty, ""]);
}

fn cells(view: &View, request: &LoggedRequest) -> Vec<Cell> {
    let theme = &view.theme;
    let outcome = match request.status {
        status @ 400.. if request.error.is_some() => {
            Cell::styled(status.to_string(), theme.style(Tone::Warn))
        }
        _ => took(request.took_ms).into(),
    };
    let key = request.key.as_deref().map(figures::prefix);
    vec![
        Cell::styled(view.time(request.at), theme.quiet()),
        operation_name(request).into(),
        key.map_or_else(|| Cell::styled("other", theme.quiet()), Cell::from),
        format::printable(request.client.name()).into(),
        outcome,
        why(view, request),
    ]
}

fn took(ms: u64) -> String {
    match ms {
        ..1_000 => format!("{ms} ms"),
        _ => format::age(std::time::Duration::from_millis(ms)),
    }
}

/// The cause, with a node at its end in its colour.
fn why(view: &View, request: &LoggedRequest) -> Line<'static> {
    let (theme, text) = (&view.theme, cause(request));
    let mut spans = Vec::new();
    let node = request.waited_for.last().unwrap_or(&request.node);
    match text.strip_suffix(node.as_str()) {
        Some(start) => spans.extend([
            Span::styled(start.to_owned(), theme.quiet()),
            view.name(node),
        ]),
        None => spans.push(Span::styled(text, theme.quiet())),
    }
    if request.repeats > 0 {
        spans.push(format!(" {}x", format::count_short(request.repeats + 1)).into());
    }
    spans.into()
}

pub fn describe(view: &View, request: &LoggedRequest, sheet: &mut Sheet) {
    let client = &request.client;
    let key = request.key.as_deref().map(figures::prefix);
    let key = key.unwrap_or_else(|| "unknown, or the token may not read it".to_owned());
    let error = request.error.as_ref().map(format::word).unwrap_or_default();
    let size = format!(
        "{}, {}",
        format::plural(request.keys as usize, "key"),
        format::bytes(request.bytes)
    );
    let queued = (request.queued_ms > 0)
        .then(|| format!("{} behind other writes of the key", took(request.queued_ms)));
    let awaited = (!request.waited_for.is_empty()).then(|| format::names(&request.waited_for));
    let further = format::plural(request.repeats as usize, "further request");
    let repeats = (request.repeats > 0).then(|| format!("{further} with the same outcome"));
    let facts = [
        ("Time", view.time(request.at)),
        ("Operation", operation_name(request)),
        ("Key", key),
        ("Status", format!("{} {error}", request.status)),
        ("Cause", cause(request)),
        ("Took", took(request.took_ms)),
        ("Queued", queued.unwrap_or_default()),
        ("Waited for", awaited.unwrap_or_default()),
        ("Size", size),
        ("Repeats", repeats.unwrap_or_default()),
        ("Token", client.token.clone()),
        ("Agent", client.agent.clone()),
        ("Address", client.address.clone()),
        ("Node", request.node.to_string()),
        ("Request ID", request.request_id.clone()),
    ];
    for (label, text) in facts.iter().filter(|(_, text)| !text.is_empty()) {
        sheet.field(label, LABEL_WIDTH, text);
    }
}
