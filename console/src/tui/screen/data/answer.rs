//! The answer to the last operation on a key: its value, its siblings, and its replicas.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};
use ringmaster_client::Outcome;
use ringmaster_ops::format;
use ringmaster_shared::{
    api::data::{ReadResponse, ReplicaView, ReplicasResponse, SiblingInfo, WriteResponse},
    error::ErrorCode,
    id::NodeId,
    json_text::pretty,
};
use serde_json::Value;

use super::{Data, FailedWrite};
use crate::tui::{
    message::{DataAnswer, DataFailure, DataOp, DataOutcome},
    theme::Tone,
    view::View,
    widget::{self, Rows},
};

/// Characters of a value on the screen; `ringmaster get` prints all.
const SHOWN_MAX: usize = 64 * 1024;

/// Lines of a given width.
struct Text<'a> {
    view: &'a View<'a>,
    width: usize,
    lines: Vec<Line<'static>>,
    /// The displayed one of several siblings.
    sibling: usize,
}

pub fn draw(view: &View, data: &Data, answer: &DataAnswer, buf: &mut Buffer, area: Rect) {
    let mut text = Text {
        view,
        width: usize::from(area.width).saturating_sub(2),
        lines: Vec::new(),
        sibling: data.sibling,
    };
    let is_read = !answer.op.is_write();
    if let Some(failed) = data.failed()
        && (failed.is_conflict || is_read)
    {
        text.own(failed, is_read);
    }
    match &answer.result {
        Ok(DataOutcome::Read(read)) => text.read(answer, read),
        Ok(DataOutcome::Written(written)) => text.written(answer, written),
        Err(_) if answer.is_conflict() => {}
        Err(failure) => text.failure(answer, failure),
    }
    let replicas = answer.replicas.as_ref();
    let mut rows = Rows::new(area);
    let below = replicas.map_or(0, |r| {
        if is_uniform(r) {
            2
        } else {
            r.replicas.len() + 2
        }
    });
    let lines = text.lines;
    let room = rows.left().saturating_sub(below as u16).max(1);
    let value = rows.take(room.min(lines.len() as u16));
    let room = usize::from(value.height);
    let last = lines.len().saturating_sub(room);
    let top = data.scroll.clamped(last);
    let hidden = lines.len().saturating_sub(top + room);
    Rows::new(value).lines(buf, lines.into_iter().skip(top));
    let theme = &view.theme;
    if hidden > 0 {
        let more = format::plural(hidden, "more line");
        let text = format!("  {} {more}, PgDn ", theme.glyphs.sort_down);
        let last = Rect {
            y: value.bottom() - 1,
            height: 1,
            ..value
        };
        widget::draw_right(buf, last, &Line::styled(text, theme.quiet()), 0);
    }
    if let Some(replicas) = replicas {
        rows.skip(1);
        rows.lines(buf, replica_lines(view, replicas));
    }
}

impl Text<'_> {
    fn add(&mut self, style: Style, text: &str) {
        let lines = format::wrap(&format::printable(text), self.width, 2, 6).into_iter();
        self.lines
            .extend(lines.map(|l| Line::styled(format!(" {l}"), style)));
    }

    fn quiet(&mut self, text: &str) {
        self.add(self.view.theme.quiet(), text);
    }

    /// JSON, indented unless it fits in one line.
    fn value(&mut self, json: &str) {
        let start: String = json.chars().take(SHOWN_MAX).collect();
        let cut = start.len() < json.len();
        let is_short = !cut && format::width(&start) <= self.width;
        let text = if is_short { start } else { pretty(&start) };
        for line in text.lines() {
            let folded = format::fold(&format::printable(line), self.width).into_iter();
            self.lines
                .extend(folded.map(|l| Line::raw(format!(" {l}"))));
        }
        if cut {
            let size = format::bytes(json.len() as u64);
            self.quiet(&format!("… {size} in total; ringmaster get prints all"));
        }
    }

    /// The failed write of the operator, above the present version.
    fn own(&mut self, failed: &FailedWrite, is_read: bool) {
        let glyph = self.view.theme.glyphs.warn;
        let done = match failed.op {
            DataOp::Put { .. } => "written",
            DataOp::Get { .. } | DataOp::Delete { .. } => "deleted",
        };
        let text = match failed.left {
            _ if failed.is_conflict => {
                format!("{glyph} not {done}: the key changed after it was read here")
            }
            Outcome::NotStored => format!("{glyph} your last write was refused"),
            Outcome::Stored => format!("{glyph} your last write was stored as a sibling"),
            Outcome::Unknown => format!("{glyph} your last write may still take effect"),
        };
        self.add(self.view.theme.style(Tone::Warn), &text);
        if let DataOp::Put { value, .. } = &failed.op {
            self.quiet("yours; e edits it, and then replaces the version below:");
            self.value(value.as_str());
        }
        self.lines.push(Line::default());
        if is_read {
            self.quiet("present version; Enter keeps it:");
        }
    }

    fn read(&mut self, answer: &DataAnswer, read: &ReadResponse) {
        match read.siblings.as_deref() {
            Some(siblings) => self.siblings(siblings),
            None => self.value(read.value.as_str()),
        }
        self.lines.push(Line::default());
        let result = &read.read_result;
        let mut words = format!("read from {}", format::names(&result.nodes_responded));
        if !result.repaired.is_empty() {
            words += "; repaired ";
            words += &format::names(&result.repaired);
        }
        if !result.quorum_achieved {
            words += "; no quorum: may be stale";
        }
        self.took(answer, &words);
    }

    /// All siblings, the selected one first.
    fn siblings(&mut self, siblings: &[SiblingInfo]) {
        let count = siblings.len();
        let theme = &self.view.theme;
        let text = format!(
            "{} {count} siblings: e writes the first, which resolves them; v shows the next first",
            theme.glyphs.warn
        );
        self.add(theme.style(Tone::Warn), &text);
        let from = self.sibling;
        for index in (0..count).map(|i| (from + i) % count) {
            let sibling = &siblings[index];
            let time = format::event_time(sibling.written_at, self.view.ctx.utc);
            let through = &sibling.node_id;
            self.quiet(&format!(
                "{} of {count}, written {time} UTC through {through}",
                index + 1
            ));
            match &sibling.value {
                Some(value) => self.value(value.as_str()),
                None => self.quiet("(deleted)"),
            }
        }
    }

    fn written(&mut self, answer: &DataAnswer, written: &WriteResponse) {
        let done = match answer.op {
            DataOp::Delete { .. } => "deleted",
            DataOp::Get { .. } | DataOp::Put { .. } => "written",
        };
        let result = &written.replication_result;
        let mut words = format!(
            "{done}, on disk at {}",
            format::names(&result.successful_nodes)
        );
        if !result.failed_nodes.is_empty() {
            words += "; hint stored for ";
            words += &format::names(&result.failed_nodes);
        }
        let glyph = self.view.theme.glyphs.good;
        self.add(
            self.view.theme.style(Tone::Good),
            &format!("{glyph} {words}"),
        );
        if let Some(value) = &written.value {
            self.value(value.as_str());
        }
        self.lines.push(Line::default());
        self.took(answer, "");
    }

    fn took(&mut self, answer: &DataAnswer, words: &str) {
        let separator = if words.is_empty() { "" } else { ", " };
        let (ms, endpoint) = (answer.took_ms, &answer.endpoint);
        self.quiet(&format!("{words}{separator}{ms} ms at {endpoint}"));
    }

    fn failure(&mut self, answer: &DataAnswer, failure: &DataFailure) {
        let theme = &self.view.theme;
        if failure.code == Some(ErrorCode::KeyNotFound) {
            let asked = &failure.details["read_result"]["nodes_responded"];
            let asked: Vec<NodeId> = serde_json::from_value(asked.clone()).unwrap_or_default();
            let has_siblings = failure.details["siblings"].is_array();
            let why = if has_siblings {
                &failure.message
            } else {
                "no such key"
            };
            let text = format!("{} {why}", theme.glyphs.pending);
            self.add(theme.plain(), &text);
            self.took(answer, &format!("asked {}", format::names(&asked)));
            return;
        }
        let (glyph, tone, what, next) = match answer.leaves() {
            None | Some(Outcome::NotStored) => (theme.glyphs.bad, Tone::Bad, "failed", ""),
            Some(Outcome::Stored) => (
                theme.glyphs.warn,
                Tone::Warn,
                "was stored, but not as requested",
                "Read the key before you retry.",
            ),
            Some(Outcome::Unknown) => (
                theme.glyphs.warn,
                Tone::Warn,
                "has an unknown outcome",
                "It may have taken effect, or still may. Read the key before you retry.",
            ),
        };
        let verb = answer.op.verb();
        let status = failure
            .status
            .map_or("no answer".to_owned(), |s| s.to_string());
        let code = failure.code.map_or(String::new(), |c| format::word(&c));
        let head = format!("{glyph} {verb} {what}: {status} {code}");
        self.add(theme.style(tone), head.trim_end());
        self.add(theme.plain(), next);
        self.add(theme.plain(), &failure.message);
        if let Value::Object(details) = &failure.details {
            for (name, value) in details.iter().take(8) {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                self.quiet(&format!("{name}: {text}"));
            }
        }
    }
}

/// Whether all replicas responded with the same record.
fn is_uniform(replicas: &ReplicasResponse) -> bool {
    let mut all = replicas.replicas.iter();
    replicas.agree() && all.all(|r| r.error.is_none() && r.fingerprint.is_some())
}

/// One line if all replicas have the same record, else a line for each.
fn replica_lines(view: &View, replicas: &ReplicasResponse) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let newest = replicas.replicas.iter().max_by_key(|r| r.written_at);
    let newest = newest.and_then(|r| r.fingerprint.as_deref());
    if is_uniform(replicas) {
        let mut line = Line::default();
        for replica in &replicas.replicas {
            line.push_span(Span::styled(
                format!(" {} ", theme.glyphs.good),
                theme.style(Tone::Good),
            ));
            line.push_span(Span::raw(format!("{} ", replica.node_id)));
        }
        line.push_span(Span::styled(" identical", theme.quiet()));
        return vec![line];
    }
    let title = format!(" Replicas (partition {})", replicas.partition);
    let mut lines = vec![Line::styled(title, theme.bold())];
    lines.extend(replicas.replicas.iter().map(|replica| {
        let (glyph, tone, what) = replica_state(view, replica, newest);
        Line::from(vec![
            Span::styled(format!(" {glyph} "), theme.style(tone)),
            Span::raw(format::left(replica.node_id.as_str(), 12)),
            Span::raw(format!(" {what}")),
        ])
    }));
    lines
}

fn replica_state(
    view: &View,
    replica: &ReplicaView,
    newest: Option<&str>,
) -> (&'static str, Tone, String) {
    let theme = &view.theme;
    let print = replica.fingerprint.as_deref();
    match (&replica.error, print) {
        (Some(error), _) => (theme.glyphs.bad, Tone::Bad, format::printable(error)),
        (None, None) => (theme.glyphs.pending, Tone::Warn, "not stored".to_owned()),
        (None, Some(print)) => {
            let at = replica.written_at.map_or(String::new(), |t| {
                format!("written {} UTC", format::event_time(t, view.ctx.utc))
            });
            let deleted = if replica.present { "" } else { ", deleted" };
            if newest == Some(print) {
                (theme.glyphs.good, Tone::Good, format!("{at}{deleted}"))
            } else {
                let text = format!("{at}{deleted}, differs");
                (theme.glyphs.warn, Tone::Warn, text)
            }
        }
    }
}
