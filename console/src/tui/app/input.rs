//! Keyboard input in the prompt and in confirmation dialogs.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ringmaster_ops::format::is_unsafe_for_terminal;
use tui_input::{Input, InputRequest};

use super::{App, Prompt, PromptKind, Tone, act, edit, write};
use crate::tui::{command, message::Effect};

/// Longest line that can be typed or pasted, characters.
pub(super) const LINE_MAX: usize = 8 * 1024;
/// Typed commands kept in the history.
const HISTORY_MAX: usize = 100;

pub(super) fn prompt_key(app: &mut App, key: &KeyEvent) -> Vec<Effect> {
    let ctrl_c = key.code == KeyCode::Char('c') && key.modifiers == KeyModifiers::CONTROL;
    match key.code {
        KeyCode::Esc => cancel(app),
        _ if ctrl_c => cancel(app),
        KeyCode::Enter => return enter(app),
        KeyCode::Tab => complete(app),
        KeyCode::Up => recall(app, true),
        KeyCode::Down => recall(app, false),
        _ => {
            let Some(prompt) = &mut app.prompt else {
                return Vec::new();
            };
            edit(&mut prompt.input, key);
            changed(app);
        }
    }
    Vec::new()
}

/// Closes the prompt and clears its filter or located key.
fn cancel(app: &mut App) {
    let Some(prompt) = app.prompt.take() else {
        return;
    };
    match prompt.kind {
        PromptKind::Command => {}
        PromptKind::Value => app.data.edit = None,
        PromptKind::Filter => app.set_filter(""),
        PromptKind::Locate => app.ring.located = None,
    }
}

fn enter(app: &mut App) -> Vec<Effect> {
    let Some(prompt) = app.prompt.take() else {
        return Vec::new();
    };
    let line = prompt.input.value().to_owned();
    let result = match prompt.kind {
        PromptKind::Filter => {
            app.set_filter(&line);
            Ok(Vec::new())
        }
        PromptKind::Locate if line.is_empty() => Ok(Vec::new()),
        PromptKind::Locate => app.locate(&line).map(|()| Vec::new()),
        PromptKind::Value => edit::write_edit(app, &line),
        PromptKind::Command if line.trim().is_empty() => Ok(Vec::new()),
        PromptKind::Command => {
            remember(app, &line);
            command::parse(&line).and_then(|command| act::run(app, command))
        }
    };
    result.unwrap_or_else(|why| {
        // The line stays, so that the operator can correct it.
        app.prompt = Some(Prompt {
            error: Some(why.clone()),
            ..prompt
        });
        app.notify(Tone::Warning, why);
        Vec::new()
    })
}

fn remember(app: &mut App, line: &str) {
    app.history.retain(|l| l != line);
    if app.history.len() == HISTORY_MAX {
        app.history.pop_front();
    }
    app.history.push_back(line.to_owned());
}

fn recall(app: &mut App, older: bool) {
    let is_command = app.prompt.as_ref().map(|p| p.kind) == Some(PromptKind::Command);
    if !is_command || app.history.is_empty() {
        return;
    }
    let last = app.history.len() - 1;
    let at = match (app.recalled, older) {
        (None, true) => Some(last),
        (Some(at), true) => Some(at.saturating_sub(1)),
        (Some(at), false) if at < last => Some(at + 1),
        (None | Some(_), false) => None,
    };
    app.recalled = at;
    let line = at.and_then(|at| app.history.get(at)).cloned();
    if let Some(prompt) = &mut app.prompt {
        prompt.input = Input::new(line.unwrap_or_default());
    }
    changed(app);
}

/// The next line among those that complete what was typed.
fn complete(app: &mut App) {
    let (nodes, clusters) = (act::node_ids(app), app.clusters.clone());
    let Some(prompt) = &mut app.prompt else {
        return;
    };
    if prompt.kind != PromptKind::Command {
        return;
    }
    let line = prompt.input.value().to_owned();
    let typed = prompt.typed.take().unwrap_or_else(|| line.clone());
    let choices = command::completions(&typed, &nodes, &clusters);
    let next = choices.iter().position(|choice| *choice == line);
    let next = next.map_or(0, |at| (at + 1) % choices.len());
    if let Some(choice) = choices.get(next) {
        prompt.input = Input::new(choice.clone());
        prompt.typed = Some(typed).filter(|_| choices.len() > 1);
    }
    prompt.error = None;
    prompt.choices = choices;
}

/// Updates the completion, and applies filters and searches while the operator types.
fn changed(app: &mut App) {
    let nodes = act::node_ids(app);
    let Some(prompt) = &mut app.prompt else {
        return;
    };
    let line = prompt.input.value().to_owned();
    prompt.error = None;
    prompt.typed = None;
    prompt.choices = match prompt.kind {
        PromptKind::Command if !line.is_empty() => {
            command::completions(&line, &nodes, &app.clusters)
        }
        _ => Vec::new(),
    };
    match prompt.kind {
        PromptKind::Command | PromptKind::Value => {}
        PromptKind::Filter => app.set_filter(&line),
        PromptKind::Locate => {
            let failed = app.locate(&line).err();
            if let Some(why) = failed {
                app.ring.located = None;
                if !line.is_empty()
                    && let Some(prompt) = &mut app.prompt
                {
                    prompt.error = Some(why);
                }
            }
        }
    }
}

pub(super) fn confirm_key(app: &mut App, key: &KeyEvent) -> Vec<Effect> {
    let ctrl_c = key.code == KeyCode::Char('c') && key.modifiers == KeyModifiers::CONTROL;
    if key.code == KeyCode::Esc || ctrl_c {
        app.confirm = None;
        return Vec::new();
    }
    let Some(confirm) = &mut app.confirm else {
        return Vec::new();
    };
    if key.code != KeyCode::Enter {
        edit(&mut confirm.input, key);
        confirm.error = None;
        return Vec::new();
    }
    let typed = confirm.input.value().trim();
    if !confirm.expected.is_empty() && typed != confirm.expected {
        confirm.error = Some(format!("type exactly: {}", confirm.expected));
        return Vec::new();
    }
    let action = confirm.action.clone();
    match write::confirmed(app, &action) {
        Ok(effects) => {
            app.confirm = None;
            effects
        }
        Err(why) => {
            if let Some(confirm) = &mut app.confirm {
                confirm.error = Some(why.clone());
            }
            app.notify(Tone::Warning, why);
            Vec::new()
        }
    }
}

/// Inserts pasted text into the prompt. Confirmations must be typed, and pasted text never triggers
/// key bindings.
pub(super) fn paste(app: &mut App, text: &str) {
    if app.confirm.is_some() {
        app.notify(Tone::Info, "confirmations must be typed, not pasted");
        return;
    }
    let Some(prompt) = &mut app.prompt else {
        return;
    };
    let text = text.trim_end();
    if prompt.input.value().len() + text.len() > LINE_MAX {
        let size = ringmaster_ops::format::bytes(LINE_MAX as u64);
        app.notify(
            Tone::Warning,
            format!("too long to paste: a line has at most {size}"),
        );
        return;
    }
    // as JSON, a value keeps the characters that a line cannot show
    let text = if prompt.kind == PromptKind::Value {
        edit::one_line(text)
    } else {
        text.replace(char::is_control, " ")
    };
    if let Some(c) = text.chars().find(|c| is_unsafe_for_terminal(*c)) {
        let code = u32::from(c);
        app.notify(
            Tone::Warning,
            format!("not pasted: the text has the invisible character U+{code:04X}"),
        );
        return;
    }
    for c in text.chars() {
        prompt.input.handle(InputRequest::InsertChar(c));
    }
    changed(app);
}

fn edit(input: &mut Input, key: &KeyEvent) {
    let ctrl = key.modifiers.contains(KeyModifiers::CONTROL);
    let alt = key.modifiers.contains(KeyModifiers::ALT);
    let request = match key.code {
        KeyCode::Char('a') if ctrl => InputRequest::GoToStart,
        KeyCode::Char('e') if ctrl => InputRequest::GoToEnd,
        KeyCode::Char('w') if ctrl => InputRequest::DeletePrevWord,
        KeyCode::Char('u') if ctrl => InputRequest::DeleteLine,
        KeyCode::Char('k') if ctrl => InputRequest::DeleteTillEnd,
        KeyCode::Char('h') if ctrl => InputRequest::DeletePrevChar,
        KeyCode::Char(c) if !ctrl && !alt && input.value().len() < LINE_MAX => {
            InputRequest::InsertChar(c)
        }
        KeyCode::Backspace if ctrl || alt => InputRequest::DeletePrevWord,
        KeyCode::Backspace => InputRequest::DeletePrevChar,
        KeyCode::Delete => InputRequest::DeleteNextChar,
        KeyCode::Left if ctrl => InputRequest::GoToPrevWord,
        KeyCode::Right if ctrl => InputRequest::GoToNextWord,
        KeyCode::Left => InputRequest::GoToPrevChar,
        KeyCode::Right => InputRequest::GoToNextChar,
        KeyCode::Home => InputRequest::GoToStart,
        KeyCode::End => InputRequest::GoToEnd,
        _ => return,
    };
    input.handle(request);
}
