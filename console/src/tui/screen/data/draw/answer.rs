//! The answer to an operation on a key, as lines: its value or its siblings, a failed write beside them, or the error.

use std::rc::Rc;

use ratatui::{style::Style, text::Line};
use ringmaster_client::{Outcome, admin::Content};
use ringmaster_ops::format;
use ringmaster_shared::{
    api::data::{ReadResponse, SiblingInfo},
    error::ErrorCode,
    id::NodeId,
};
use serde_json::Value;

use super::code;
use crate::tui::{
    memo::Memo,
    message::{DataAnswer, DataFailure, DataOp, DataOutcome},
    screen::data::{
        Answered, Data, FailedWrite,
        countdown::deadline_text,
        json,
        text::{self, Form},
    },
    theme::{Theme, Tone},
    view::View,
    widget,
};

/// Columns for a value that has lost against a concurrent delete.
const HIDDEN_COLUMNS: usize = 200;
/// Bytes of a value on the screen; `ringmaster get` prints all.
const SHOWN_MAX: usize = 64 * 1024;

/// The lines of one answer, by what else they depend on: the width, the first sibling, the failed write and the theme.
pub type Lines = Memo<(usize, usize, Option<(bool, bool, Outcome)>, Theme), Body>;

#[derive(Default)]
pub struct Body {
    pub lines: Vec<Line<'static>>,
    /// `JSON · 173 B`.
    pub kind: String,
}

struct Text<'a> {
    view: &'a View<'a>,
    width: usize,
    body: Body,
}

pub fn body(view: &View, data: &Data, shown: &Answered, width: usize) -> Rc<Body> {
    let answer = &shown.answer;
    let is_read = !answer.op.is_write();
    let failed = data.failed_write(answer.op.key());
    let failed = failed.filter(|failed| failed.is_conflict || is_read);
    let key = (
        width,
        data.sibling,
        failed.map(|f| (f.is_conflict, f.was_new, f.left)),
        view.theme,
    );
    shown.lines.get(key, |_| {
        let body = Body::default();
        let mut text = Text { view, width, body };
        if let Some(failed) = failed {
            text.own(failed, is_read);
        }
        text.body.kind = match &answer.result {
            Ok(DataOutcome::Read(ReadResponse {
                siblings: Some(siblings),
                ..
            })) => text.siblings(shown, siblings, data.sibling),
            Ok(_) => text.version(shown.content(0)),
            Err(_) if answer.is_conflict() => String::new(),
            Err(failure) => {
                text.failure(answer, failure);
                String::new()
            }
        };
        text.body
    })
}

impl Text<'_> {
    fn add(&mut self, style: Style, text: &str) {
        let lines = widget::wrap(text, style, self.width, 2, 6);
        self.body.lines.extend(lines);
    }

    fn quiet(&mut self, text: &str) {
        self.add(self.view.theme.quiet(), text);
    }

    /// Returns its kind and size.
    fn value(&mut self, value: &Content) -> String {
        let (theme, size) = (&self.view.theme, value.bytes());
        let (kind, lines) = match (text::of(value), value) {
            (None, Content::Raw(bytes)) => {
                let start = &bytes[..size.min(SHOWN_MAX)];
                ("bytes", code::hex(start, self.width, theme))
            }
            (text, _) => {
                let (form, text) = text.unwrap_or_default();
                let end = (0..=SHOWN_MAX).rfind(|end| text.is_char_boundary(*end));
                let start = &text[..end.unwrap_or(0)];
                let text = match form {
                    Form::Json | Form::JsonInString | Form::Collection(_) => &json::indent(start),
                    _ => start.strip_suffix('\n').unwrap_or(start),
                };
                let code = code::numbered(text, form, None, self.width, theme);
                (form.label(), code.lines)
            }
        };
        self.body.lines.extend(lines);
        let total = format::bytes(size as u64);
        if size > SHOWN_MAX {
            self.quiet(&format!("… {total} in total; ringmaster get prints all"));
        }
        format!("{kind} · {total}")
    }

    fn version(&mut self, value: Option<Content>) -> String {
        let Some(value) = value else {
            self.quiet("(deleted)");
            return String::new();
        };
        self.value(&value)
    }

    /// The failed write of the operator, above the present version.
    fn own(&mut self, failed: &FailedWrite, is_read: bool) {
        let done = failed.op.done();
        let text = match failed.left {
            _ if failed.is_conflict && failed.was_new => "▲ not written: the key exists",
            _ if failed.is_conflict => &format!("▲ not {done}: the key changed after it was read"),
            Outcome::NotStored => "▲ your last write was refused",
            Outcome::Stored => "▲ your last write was stored as a sibling",
            Outcome::Unknown => "▲ your last write may still take effect",
        };
        self.add(self.view.theme.style(Tone::Warn), text);
        if let DataOp::Put { value, .. } = &failed.op {
            self.quiet("yours; e edits it and replaces the other:");
            self.value(value);
        } else if failed.is_conflict {
            self.quiet("x deletes it anyway");
        }
        if is_read {
            self.quiet("present version; Enter keeps it:");
        }
    }

    /// All siblings, the selected one first.
    fn siblings(&mut self, shown: &Answered, siblings: &[SiblingInfo], first: usize) -> String {
        let count = siblings.len();
        let text = format!("▲ {count} siblings; w keeps the top one, e edits it");
        self.add(self.view.theme.style(Tone::Warn), &text);
        for index in (0..count).map(|i| (first + i) % count) {
            let sibling = &siblings[index];
            let time = self.view.time(sibling.written_at);
            let (number, through) = (index + 1, &sibling.node_id);
            let expires = sibling.expires_at.map_or_else(String::new, |deadline| {
                format!(", expires {}", deadline_text(deadline, self.view))
            });
            self.quiet(&format!(
                "{number} of {count}, written {time} through {through}{expires}"
            ));
            self.version(shown.content(index));
        }
        format!("{count} siblings")
    }

    /// What the replicas that remain have of a key without a quorum; `None` if that is not known.
    fn surviving_copy(&mut self, answer: &DataAnswer, failure: &DataFailure) -> Option<()> {
        let is_read = !answer.op.is_write() && failure.code == Some(ErrorCode::QuorumNotMet);
        let mut replicas = answer.replicas.iter().flat_map(|all| &all.replicas);
        let survivor = replicas.find(|replica| is_read && replica.error.is_none());
        let warning = self.view.theme.strong(Tone::Warn);
        if let Some(value) = &failure.one_copy {
            self.add(
                warning,
                "▲ read from a single copy: it may be stale or deleted",
            );
            self.value(value);
        } else {
            let replica = survivor.filter(|replica| !replica.present)?;
            let state = if replica.written_at.is_some() {
                "deleted"
            } else {
                "not found"
            };
            self.add(
                warning,
                &format!("▲ {state} on {}; that may be stale", replica.node_id),
            );
        }
        if let Some(own) =
            survivor.and_then(|replica| self.view.cluster.last_status(&replica.node_id))
        {
            let started = self.view.time(own.node.start_time);
            self.quiet(&format!("{} last started at {started}", own.node.id));
        }
        Some(())
    }

    fn failure(&mut self, answer: &DataAnswer, failure: &DataFailure) {
        let theme = &self.view.theme;
        if self.surviving_copy(answer, failure).is_some() {
            return self.quiet(&failure.message);
        }
        if failure.code == Some(ErrorCode::KeyNotFound) {
            let asked = &failure.details["read_result"]["nodes_responded"];
            let asked: Vec<NodeId> = serde_json::from_value(asked.clone()).unwrap_or_default();
            let siblings = failure.details["siblings"].as_array();
            let why = if siblings.is_some() {
                "deleted, but a concurrent write remains:"
            } else {
                "no such key"
            };
            self.add(theme.plain(), &format!("{} {why}", theme.glyphs.pending));
            for sibling in siblings.into_iter().flatten() {
                if let Some(value) = sibling.get("value").filter(|value| !value.is_null()) {
                    let text = format::truncate(&value.to_string(), HIDDEN_COLUMNS, "…");
                    self.add(theme.plain(), &text);
                }
            }
            return self.quiet(&format!("asked {}", format::names(&asked)));
        }
        let (tone, what, next) = match answer.leaves() {
            None | Some(Outcome::NotStored) => (Tone::Bad, "failed", None),
            Some(Outcome::Stored) => (
                Tone::Warn,
                "was stored, but not as requested",
                Some("Read the key before you retry."),
            ),
            Some(Outcome::Unknown) => (
                Tone::Warn,
                "has an unknown outcome",
                Some("It may have taken effect, or still may. Read the key before you retry."),
            ),
        };
        let (glyph, verb) = (theme.glyph(tone), answer.op.verb());
        let status = failure
            .status
            .map_or("no answer".to_owned(), |s| s.to_string());
        let code = failure.code.map_or(String::new(), |c| format::word(&c));
        let head = format!("{glyph} {verb} {what}: {status} {code}");
        self.add(theme.style(tone), head.trim_end());
        for text in next.into_iter().chain([failure.message.as_str()]) {
            self.add(theme.plain(), text);
        }
        if let Value::Object(details) = &failure.details {
            // the message names the missing replicas
            for (name, value) in details
                .iter()
                .filter(|(name, _)| *name != "missing")
                .take(8)
            {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                self.quiet(&format!("{name}: {text}"));
            }
        }
        self.quiet(&format!(
            "after {} ms at {}",
            answer.took_ms, answer.endpoint
        ));
    }
}
