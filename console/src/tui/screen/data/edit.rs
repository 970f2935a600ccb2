//! Edits a value, in its panel or in the operator's own editor.
//!
//! The write may replace only the version that the operator has seen. It keeps the deadline of that version.

use base64::{Engine, engine::general_purpose::STANDARD};
use ringmaster_ops::{format, lifetime::Lifetime};
use ringmaster_shared::json_text::{JsonText, compact, pretty};

use super::{
    Data, Edit, EditIn, FailedWrite, json,
    operation::{check_idle, send, show},
    ttl,
};
use crate::tui::{
    context::{Context, LINE_MAX, PromptKind, Tone},
    message::{DataAnswer, DataOp, DataOutcome, Effect},
};

impl Data {
    /// Whether the version that an edit would replace is known.
    pub fn can_edit(&self) -> bool {
        let displayed = self.displayed();
        let own = self
            .failed()
            .is_some_and(|failed| !failed.is_conflict && matches!(failed.op, DataOp::Put { .. }));
        own || displayed.is_some_and(|a| a.answer.condition().is_some())
    }
}

/// Selects a key, and opens its value in the panel.
pub fn edit_key(data: &mut Data, ctx: &mut Context, key: &str) -> Result<(), String> {
    ctx.may_write()?;
    show(data, ctx, key)?;
    edit(data, ctx, EditIn::Panel)
}

/// Opens the displayed value. A key that is not displayed is read first; an operation on its way is
/// awaited.
pub fn edit(data: &mut Data, ctx: &mut Context, place: EditIn) -> Result<(), String> {
    if data.key.is_empty() {
        ctx.ask(PromptKind::Command, "put ");
        return Ok(());
    }
    ctx.may_write()?;
    let key = data.key.clone();
    if let Some(flight) = data.in_flight.as_mut()
        && flight.request.op.key() == key
    {
        flight.edits = Some(place);
        return Ok(());
    }
    if data.can_edit() {
        return open_value(data, ctx, place);
    }
    check_idle(data)?;
    send(data, ctx, DataOp::Get { key })?;
    if let Some(flight) = &mut data.in_flight {
        flight.edits = Some(place);
    }
    Ok(())
}

pub fn open_value(data: &mut Data, ctx: &mut Context, place: EditIn) -> Result<(), String> {
    if place == EditIn::TtlPrompt {
        return ttl::ask(data, ctx);
    }
    data.ttl = ttl::Field::default();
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
            return Err("raw bytes cannot be edited here; see: ringmaster help put".to_owned());
        }
        _ => (stored, seen),
    };
    let text = |json: &JsonText| match place {
        EditIn::Editor => pretty(json.as_str()) + "\n",
        _ => for_panel(json.as_str()),
    };
    let edit = Edit {
        key: data.key.clone(),
        text: value.map(text).unwrap_or_default(),
        stored: stored.map(text),
        lifetime: data.lifetime(ctx),
        expects,
    };
    if place == EditIn::Panel {
        if edit.text.len() > LINE_MAX {
            let size = format::bytes(edit.text.len() as u64);
            return Err(format!(
                "the value has {size}, too much for the panel; E opens it in an editor"
            ));
        }
        ctx.ask(PromptKind::Value, &edit.text);
        data.edit = Some(edit);
        return Ok(());
    }
    // the console could not renew the leases of a restart
    ctx.check_idle()?;
    let draft = data.draft.clone().filter(|draft| draft.key == edit.key);
    let edit = draft.unwrap_or(edit);
    let text = edit.text.clone();
    data.edit = Some(edit);
    ctx.effects.push(Effect::Editor(text));
    Ok(())
}

/// How a node shows raw bytes. Written back, they would become a JSON document.
fn is_raw(value: &JsonText) -> bool {
    let start = value.as_str().trim_start().strip_prefix('{');
    start.is_some_and(|rest| rest.trim_start().starts_with("\"base64\""))
        && value.to_value().as_object().is_some_and(|o| o.len() == 1)
}

/// The bytes that a value stands for. `raw` is the node's flag, which older nodes lack.
pub fn raw_bytes(value: &JsonText, raw: Option<bool>) -> Option<Vec<u8>> {
    if raw == Some(false) || !is_raw(value) {
        return None;
    }
    STANDARD.decode(value.to_value()["base64"].as_str()?).ok()
}

/// Takes the text that the editor left. The cluster data may have become stale while it was open; the
/// condition of the write protects newer versions.
pub fn edited(data: &mut Data, ctx: &mut Context, result: Result<Option<String>, String>) {
    let Some(edit) = data.edit.clone() else {
        return;
    };
    let text = match result {
        Ok(Some(text)) => text,
        Ok(None) => {
            let is_draft = data.draft.as_ref().is_some_and(|d| d.key == edit.key);
            let text = if is_draft {
                "not saved: nothing was written; Enter drops your text"
            } else {
                "not saved: nothing was written"
            };
            return ctx.notify(Tone::Info, text);
        }
        Err(why) => return ctx.notify(Tone::Warning, format!("nothing was written: {why}")),
    };
    data.draft.take_if(|draft| draft.key == edit.key);
    if edit.stored.as_deref().map(str::trim) == Some(text.trim()) {
        return ctx.notify(Tone::Info, "unchanged: nothing was written");
    }
    if let Err(why) = write_value(data, ctx, &text) {
        data.draft = Some(Edit { text, ..edit });
        let text = format!("nothing was written: {why}; E opens your text again");
        ctx.notify(Tone::Warning, text);
    }
}

/// Indented, unless the white space would take it over the limit.
fn for_panel(value: &str) -> String {
    let indented = (value.len() <= LINE_MAX).then(|| typable(&json::indent(value)));
    let indented = indented.filter(|text| text.len() <= LINE_MAX);
    indented.unwrap_or_else(|| typable(&compact(value)))
}

/// JSON as a terminal can show it. Line breaks and tabs outside of strings are white space.
pub fn typable(json: &str) -> String {
    let json = json.replace("\r\n", "\n").replace('\r', "\n");
    format::escape(&json.replace('\t', "  "), "\n")
}

pub fn write_value(data: &mut Data, ctx: &mut Context, text: &str) -> Result<(), String> {
    let Some(Edit {
        key,
        lifetime,
        expects,
        ..
    }) = data.edit.clone()
    else {
        return Ok(());
    };
    // other text is probably JSON with a typing error, and must not become a string
    let value = JsonText::parse(text.trim())?;
    let value = value.ok_or("not valid JSON; a text needs quotes")?;
    let value = JsonText::parse(&compact(value.as_str()))?.unwrap_or(value);
    let lifetime = match data.ttl.input.value().trim() {
        "" => lifetime,
        typed => Lifetime::Chosen(ttl::parse(ctx, typed)?),
    };
    check_idle(data)?;
    let op = DataOp::Put {
        key,
        value,
        lifetime,
        expects,
    };
    send(data, ctx, op)?;
    data.edit = None;
    Ok(())
}
