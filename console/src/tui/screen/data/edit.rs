//! Edits a value, in its panel or in the operator's own editor.
//!
//! The write may replace only the version that the operator has seen. It keeps the deadline of that version.

use ringmaster_data::lifetime::Lifetime;
use ringmaster_ops::format;
use ringmaster_shared::json_text::{compact, pretty};

use super::{
    Data, Edit, EditIn, Then, guard, json,
    operation::{check_idle, send_then, show},
    text::{self, Form},
    ttl,
};
use crate::tui::{
    context::{Context, LINE_MAX, PromptKind, Tone},
    message::{DataAnswer, DataOp, Effect},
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
        return data.ask_new_key(ctx);
    }
    ctx.may_write()?;
    ctx.token_may_write(&data.key)?;
    let key = data.key.clone();
    if let Some(flight) = data.in_flight.as_mut()
        && flight.op.key() == key
    {
        if !matches!(flight.then, None | Some(Then::Edit(_))) {
            return check_idle(data);
        }
        flight.then = Some(Then::Edit(place));
        return Ok(());
    }
    if data.can_edit() {
        return open_value(data, ctx, place);
    }
    check_idle(data)?;
    send_then(data, ctx, DataOp::Get { key }, Some(Then::Edit(place)))
}

pub fn open_value(data: &mut Data, ctx: &mut Context, place: EditIn) -> Result<(), String> {
    if place == EditIn::TtlPrompt {
        return ttl::ask(data, ctx);
    }
    data.ttl = ttl::Field::default();
    let displayed = data.displayed().map(|a| &a.answer);
    let (value, expects) = match data.failed().map(|failed| &failed.op) {
        Some(DataOp::Put { value, expects, .. }) => (Some(value.clone()), expects.clone()),
        _ => (data.content(), displayed.and_then(DataAnswer::condition)),
    };
    let binary = "binary data cannot be edited here; see: ringmaster help put";
    let text = value.map(|value| text::of(&value).ok_or(binary));
    let (form, text) = match (text.transpose()?, place) {
        (Some((form, json)), EditIn::Editor) if form.is_json() => (form, pretty(&json) + "\n"),
        (Some((form, json)), _) if form.is_json() => (form, for_panel(&json)),
        (text, _) => text.unwrap_or_default(),
    };
    let edit = Edit {
        key: data.key.clone(),
        text,
        form,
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
    ctx.effects.push(Effect::Editor(edit.text.clone()));
    data.edit = Some(edit);
    Ok(())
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
            let text = if data.has_draft(&edit.key) {
                "not saved: nothing was written; Enter drops your text"
            } else {
                "not saved: nothing was written"
            };
            return ctx.notify(Tone::Good, text);
        }
        Err(why) => return ctx.notify(Tone::Warn, format!("nothing was written: {why}")),
    };
    data.draft.take_if(|draft| draft.key == edit.key);
    let text = match edit.form {
        Form::Json | Form::JsonInString | Form::Collection(_) => text,
        Form::Lines | Form::Raw => with_ends_of(&edit.text, text),
    };
    let result = write_value(data, ctx, &text);
    if result.is_err() || ctx.confirm.is_some() {
        data.draft = Some(Edit { text, ..edit });
    }
    if let Err(why) = result {
        let text = format!("nothing was written: {why}; E opens your text again");
        ctx.notify(Tone::Warn, text);
    }
}

/// Editors add a last line break, and reading their file drops a byte-order mark.
fn with_ends_of(original: &str, mut text: String) -> String {
    use ringmaster_shared::text::BOM;
    if !original.is_empty() && !original.ends_with('\n') {
        let line = text.strip_suffix("\r\n").or(text.strip_suffix('\n'));
        text.truncate(line.map_or(text.len(), str::len));
    }
    if original.starts_with(BOM) && !text.starts_with(BOM) {
        text.insert_str(0, BOM);
    }
    text
}

/// Indented, unless the white space would take it over the limit.
fn for_panel(value: &str) -> String {
    let indented = (value.len() <= LINE_MAX).then(|| typable(&json::indent(value)));
    let indented = indented.filter(|text| text.len() <= LINE_MAX);
    indented.unwrap_or_else(|| typable(&compact(value)))
}

/// JSON as a terminal can show it. Line breaks and tabs outside of strings are white space.
pub fn typable(json: &str) -> String {
    format::escape(&with_line_feeds(json).replace('\t', "  "), "\n")
}

/// Terminals paste line breaks as carriage returns.
pub fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

pub fn write_value(data: &mut Data, ctx: &mut Context, text: &str) -> Result<(), String> {
    let Some(edit) = data.edit.clone() else {
        return Ok(());
    };
    let value = edit.form.content(text)?;
    let lifetime = match data.ttl.input.value().trim() {
        "" => edit.lifetime,
        typed => Lifetime::Chosen(ttl::parse(typed)?),
    };
    let op = DataOp::Put {
        key: edit.key,
        value,
        lifetime,
        expects: edit.expects,
    };
    guard::submit(data, ctx, op)?;
    data.edit = None;
    Ok(())
}
