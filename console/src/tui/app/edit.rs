//! Edits a value, in the prompt or in the operator's own editor.
//!
//! The write may replace only the version that the operator has seen.

use ringmaster_ops::format;
use ringmaster_shared::json_text::{JsonText, compact, pretty};

use super::{
    App, PromptKind, Tone,
    data::{check_idle, send},
    input::LINE_MAX,
    screens::{DataState, Edit, EditIn, FailedWrite},
};
use crate::tui::message::{DataAnswer, DataOp, DataOutcome, Effect};

impl DataState {
    /// Whether the version that an edit would replace is known.
    pub(super) fn can_edit(&self) -> bool {
        let displayed = self.displayed();
        let own = self
            .failed()
            .is_some_and(|failed| !failed.is_conflict && matches!(failed.op, DataOp::Put { .. }));
        own || displayed.is_some_and(|a| a.answer.condition().is_some())
    }
}

/// Opens the displayed value. A key that is not displayed is read first; an operation on its way is
/// awaited.
pub(super) fn edit(app: &mut App, place: EditIn) -> Vec<Effect> {
    if app.data.key.is_empty() {
        app.ask(PromptKind::Command, "put ");
        return Vec::new();
    }
    if let Err(why) = app.may_write() {
        app.notify(Tone::Warning, why);
        return Vec::new();
    }
    let key = app.data.key.clone();
    if let Some(flight) = app.data.in_flight.as_mut()
        && flight.request.op.key() == key
    {
        flight.edits = Some(place);
        return Vec::new();
    }
    if app.data.can_edit() {
        return open_value(app, place);
    }
    match check_idle(app).and_then(|()| send(app, DataOp::Get { key })) {
        Ok(effect) => {
            if let Some(flight) = &mut app.data.in_flight {
                flight.edits = Some(place);
            }
            vec![effect]
        }
        Err(why) => {
            app.notify(Tone::Warning, why);
            Vec::new()
        }
    }
}

pub(super) fn open_value(app: &mut App, place: EditIn) -> Vec<Effect> {
    let data = &app.data;
    let displayed = data.displayed().map(|a| &a.answer);
    let stored = match displayed.map(|answer| &answer.result) {
        Some(Ok(DataOutcome::Read(read))) => data.value(read),
        Some(Ok(DataOutcome::Written(written))) => written.value.as_ref(),
        _ => None,
    };
    let seen = displayed.and_then(DataAnswer::condition);
    let (value, expects) = match data.failed() {
        Some(FailedWrite {
            op: DataOp::Put { value, expects, .. },
            ..
        }) => (Some(value), expects.clone()),
        _ if stored.is_some_and(is_raw) => {
            let text = "raw bytes cannot be edited here; see: ringmaster help put";
            app.notify(Tone::Warning, text);
            return Vec::new();
        }
        _ => (stored, seen),
    };
    let text = |json: &JsonText| match place {
        EditIn::Prompt => one_line(json.as_str()),
        EditIn::Editor => pretty(json.as_str()) + "\n",
    };
    let edit = Edit {
        key: data.key.clone(),
        text: value.map(text).unwrap_or_default(),
        stored: stored.map(text),
        expects,
    };
    if place == EditIn::Prompt {
        if edit.text.len() > LINE_MAX {
            let size = format::bytes(edit.text.len() as u64);
            let text =
                format!("the value has {size}, too long for a line; E opens it in an editor");
            app.notify(Tone::Warning, text);
            return Vec::new();
        }
        app.ask(PromptKind::Value, &edit.text);
        app.data.edit = Some(edit);
        return Vec::new();
    }
    // the console could not renew the leases of a restart
    if let Err(why) = app.procedures.check_idle() {
        app.notify(Tone::Warning, why);
        return Vec::new();
    }
    let draft = app.data.draft.clone().filter(|draft| draft.key == edit.key);
    let edit = draft.unwrap_or(edit);
    let text = edit.text.clone();
    app.data.edit = Some(edit);
    vec![Effect::Editor(text)]
}

/// How a node shows raw bytes. Written back, they would become a JSON document.
fn is_raw(value: &JsonText) -> bool {
    let start = value.as_str().trim_start().strip_prefix('{');
    start.is_some_and(|rest| rest.trim_start().starts_with("\"base64\""))
        && value.to_value().as_object().is_some_and(|o| o.len() == 1)
}

/// Takes the text that the editor left. The cluster data may have become stale while it was open; the
/// condition of the write protects newer versions.
pub(super) fn edited(app: &mut App, result: Result<Option<String>, String>) -> Vec<Effect> {
    let Some(edit) = app.data.edit.clone() else {
        return Vec::new();
    };
    let text = match result {
        Ok(Some(text)) => text,
        Ok(None) => {
            let is_draft = app.data.draft.as_ref().is_some_and(|d| d.key == edit.key);
            let text = if is_draft {
                "not saved: nothing was written; Enter drops your text"
            } else {
                "not saved: nothing was written"
            };
            app.notify(Tone::Info, text);
            return Vec::new();
        }
        Err(why) => {
            app.notify(Tone::Warning, format!("nothing was written: {why}"));
            return Vec::new();
        }
    };
    app.data.draft.take_if(|draft| draft.key == edit.key);
    if edit.stored.as_deref().map(str::trim) == Some(text.trim()) {
        app.notify(Tone::Info, "unchanged: nothing was written");
        return Vec::new();
    }
    write_value(app, &text).unwrap_or_else(|why| {
        app.data.draft = Some(Edit { text, ..edit });
        let text = format!("nothing was written: {why}; E opens your text again");
        app.notify(Tone::Warning, text);
        Vec::new()
    })
}

/// JSON as a line of a terminal can have it. Line breaks outside of strings are white space.
pub(super) fn one_line(json: &str) -> String {
    format::printable(&json.replace(['\n', '\r', '\t'], " "))
}

/// Writes the value in the prompt.
pub(super) fn write_edit(app: &mut App, text: &str) -> Result<Vec<Effect>, String> {
    app.may_write()?;
    write_value(app, text)
}

fn write_value(app: &mut App, text: &str) -> Result<Vec<Effect>, String> {
    let Some(Edit { key, expects, .. }) = app.data.edit.clone() else {
        return Ok(Vec::new());
    };
    // other text is probably JSON with a typing error, and must not become a string
    let value = JsonText::parse(text.trim())?;
    let value = value.ok_or("not valid JSON; a text needs quotes")?;
    let value = JsonText::parse(&compact(value.as_str()))?.unwrap_or(value);
    check_idle(app)?;
    let op = DataOp::Put {
        key,
        value,
        expects,
    };
    let sent = send(app, op)?;
    app.data.edit = None;
    Ok(vec![sent])
}
