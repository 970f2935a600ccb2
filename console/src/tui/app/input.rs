//! Keyboard input in the prompt and in confirmation dialogs.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ringmaster_ops::format::is_unsafe_for_terminal;
use ringmaster_shared::{id::NodeId, member::MemberStatus};
use tui_input::{Input, InputRequest};

use super::{App, act, menu};
use crate::tui::{
    action::{Action, ScreenId},
    chord::Chord,
    command,
    context::{Choice, LINE_MAX, Prompt, PromptKind, Tone, push_bounded, rows},
    screen::{
        data::{caret, edit, text::Form, ttl},
        top::limit,
    },
};

/// Typed commands kept in the history.
const HISTORY_MAX: usize = 100;

pub(super) fn prompt_key(app: &mut App, key: &KeyEvent) {
    let value = app.ctx.prompt_of(PromptKind::Value);
    if value.is_some_and(|value| editor_key(&mut value.input, &mut app.screens.data.ttl, key)) {
        return changed(app);
    }
    if app.ctx.prompt_of(PromptKind::Filter).is_some()
        && let Some(action) = movement(key.code)
    {
        return act::act(app, app.ctx.screen, action);
    }
    match key.code {
        _ if is_cancel(key) => cancel(app),
        _ if menu_key(app, key) => {}
        KeyCode::Enter => enter(app),
        KeyCode::Tab => complete(app),
        KeyCode::Up => recall(app, true),
        KeyCode::Down => recall(app, false),
        _ => {
            if let Some(prompt) = &mut app.ctx.prompt {
                edit(&mut prompt.input, key);
            }
            changed(app);
        }
    }
}

/// False for the keys that the menu leaves to the prompt. The arrows recall commands once they have left the menu.
fn menu_key(app: &mut App, key: &KeyEvent) -> bool {
    let Some(prompt) = app.ctx.prompt.as_mut().filter(|p| !p.menu.is_empty()) else {
        return false;
    };
    let entry = prompt.selected.and_then(|at| prompt.menu.get(at)).cloned();
    match (key.code, entry) {
        (KeyCode::Down, _) if prompt.recalled.is_none() => {
            let next = prompt.selected.map_or(0, |at| at + 1);
            prompt.selected = Some(next.min(prompt.menu.len() - 1));
        }
        (KeyCode::Up, Some(_)) => {
            prompt.selected = prompt.selected.and_then(|at| at.checked_sub(1));
        }
        (_, Some(entry)) if Chord::Ctrl('y').matches(key, None) => {
            act::copy(&mut app.ctx, entry.shell);
        }
        (KeyCode::Enter, Some(entry)) => match (entry.why_not, entry.choice) {
            (Some(why), _) => prompt.error = Some(why),
            (None, Choice::Type(start)) => app.ctx.ask(PromptKind::Command, &start),
            (None, Choice::Run(line)) => {
                app.ctx.ask(PromptKind::Command, &line);
                enter(app);
            }
            (None, Choice::Press(action)) => {
                app.ctx.prompt = None;
                act::act(app, app.ctx.screen, action);
            }
        },
        _ => return false,
    }
    true
}

/// The keys that move through the results while a filter is typed.
fn movement(code: KeyCode) -> Option<Action> {
    match code {
        KeyCode::Up => Some(Action::Step(-1)),
        KeyCode::Down => Some(Action::Step(1)),
        KeyCode::PageUp => Some(Action::Page(-1)),
        KeyCode::PageDown => Some(Action::Page(1)),
        _ => None,
    }
}

/// False for the keys that the editor leaves to the prompt.
fn editor_key(value: &mut Input, ttl: &mut ttl::Field, key: &KeyEvent) -> bool {
    match key.code {
        KeyCode::Tab | KeyCode::BackTab => ttl.has_focus = !ttl.has_focus,
        _ if !ttl.has_focus => return caret::press(value, key),
        code if code == KeyCode::Enter || is_cancel(key) => return false,
        _ => edit(&mut ttl.input, key),
    }
    true
}

fn is_cancel(key: &KeyEvent) -> bool {
    key.code == KeyCode::Esc || Chord::Ctrl('c').matches(key, None)
}

/// Closes the prompt and clears its filter or located key.
fn cancel(app: &mut App) {
    let Some(prompt) = app.ctx.prompt.take() else {
        return;
    };
    match prompt.kind {
        PromptKind::Command | PromptKind::Ttl | PromptKind::NewKey | PromptKind::Limit => {}
        PromptKind::Value => app.screens.data.edit = None,
        PromptKind::Filter => set_filter(app, ""),
        PromptKind::Locate => forget_key(app),
    }
}

/// Quorum shows the key among its partitions.
fn locate(app: &mut App, key: &str) -> Result<(), String> {
    match app.ctx.screen {
        ScreenId::Quorum => app.screens.quorum.locate(&app.ctx, key),
        _ => app.screens.ring.locate(&app.ctx, key),
    }
}

fn forget_key(app: &mut App) {
    app.screens.ring.located = None;
    app.screens.quorum.key = None;
}

fn enter(app: &mut App) {
    let Some(prompt) = app.ctx.prompt.take() else {
        return;
    };
    app.ctx.end_warning();
    let line = prompt.input.value().to_owned();
    let result = match prompt.kind {
        PromptKind::Filter => {
            set_filter(app, &line);
            Ok(())
        }
        PromptKind::Locate if line.is_empty() => Ok(()),
        PromptKind::Locate => locate(app, &line),
        PromptKind::Value => {
            let allowed = app.ctx.may_write();
            allowed.and_then(|()| edit::write_value(&mut app.screens.data, &mut app.ctx, &line))
        }
        PromptKind::Command | PromptKind::Ttl | PromptKind::NewKey if line.trim().is_empty() => {
            Ok(())
        }
        PromptKind::NewKey => {
            command::key(line.trim()).and_then(|key| act::run(app, command::Command::Edit(key)))
        }
        PromptKind::Limit => limit::ask_to_confirm(&app.screens.top, &mut app.ctx, &line),
        PromptKind::Ttl => ttl::set(&mut app.screens.data, &mut app.ctx, &line),
        PromptKind::Command => {
            remember(app, &line);
            command::parse(&line).and_then(|command| act::run(app, command))
        }
    };
    if let Err(why) = result {
        // The line stays, so that the operator can correct it.
        app.ctx.prompt = Some(Prompt {
            error: Some(why.clone()),
            ..prompt
        });
        app.ctx.notify(Tone::Warn, why);
    }
}

fn set_filter(app: &mut App, text: &str) {
    let screen = app.screens.get_mut(app.ctx.screen);
    screen.set_filter(&mut app.ctx, text);
}

/// Node IDs for completion; nodes that left come last.
fn node_ids(app: &App) -> Vec<NodeId> {
    let mut rows = rows::all_members(app.ctx.shown());
    rows.sort_by_key(|r| r.status == Some(MemberStatus::Left));
    rows.into_iter().map(|r| r.id).collect()
}

fn remember(app: &mut App, line: &str) {
    app.history.retain(|l| l != line);
    push_bounded(&mut app.history, HISTORY_MAX, line.to_owned());
}

fn recall(app: &mut App, older: bool) {
    let prompt = app.ctx.prompt_of(PromptKind::Command);
    let Some((prompt, last)) = prompt.zip(app.history.len().checked_sub(1)) else {
        return;
    };
    let at = match (prompt.recalled, older) {
        (None, true) => Some(last),
        (Some(at), true) => Some(at.saturating_sub(1)),
        (Some(at), false) if at < last => Some(at + 1),
        (None | Some(_), false) => None,
    };
    prompt.recalled = at;
    let line = at.and_then(|at| app.history.get(at)).cloned();
    prompt.input = Input::new(line.unwrap_or_default());
    changed(app);
}

/// The next line among those that complete what was typed.
fn complete(app: &mut App) {
    let (nodes, clusters) = (node_ids(app), app.ctx.clusters.clone());
    let Some(prompt) = app.ctx.prompt_of(PromptKind::Command) else {
        return;
    };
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
    menu::update(app);
}

/// Updates the completion, and applies filters and searches while the operator types.
fn changed(app: &mut App) {
    let nodes = node_ids(app);
    let Some(prompt) = &mut app.ctx.prompt else {
        return;
    };
    let line = prompt.input.value().to_owned();
    prompt.error = None;
    prompt.typed = None;
    prompt.choices.clear();
    if prompt.kind == PromptKind::Command && !line.is_empty() {
        prompt.choices = command::completions(&line, &nodes, &app.ctx.clusters);
    }
    match prompt.kind {
        PromptKind::Command => menu::update(app),
        PromptKind::Value | PromptKind::Ttl | PromptKind::NewKey | PromptKind::Limit => {}
        PromptKind::Filter => set_filter(app, &line),
        PromptKind::Locate => {
            if let Err(why) = locate(app, &line) {
                forget_key(app);
                if let Some(prompt) = app.ctx.prompt.as_mut().filter(|_| !line.is_empty()) {
                    prompt.error = Some(why);
                }
            }
        }
    }
}

pub(super) fn confirm_key(app: &mut App, key: &KeyEvent) {
    if is_cancel(key) {
        app.ctx.confirm = None;
        return;
    }
    let Some(confirm) = &mut app.ctx.confirm else {
        return;
    };
    if key.code != KeyCode::Enter {
        edit(&mut confirm.input, key);
        confirm.error = None;
        return;
    }
    if !confirm.is_typed() {
        confirm.error = Some(format!("type exactly: {}", confirm.asked()));
        return;
    }
    let action = confirm.action.clone();
    match act::confirmed(app, action) {
        Ok(()) => app.ctx.confirm = None,
        Err(why) => {
            if let Some(confirm) = &mut app.ctx.confirm {
                confirm.error = Some(why.clone());
            }
            app.ctx.notify(Tone::Warn, why);
        }
    }
}

/// Inserts pasted text into the prompt. Confirmations must be typed, and pasted text never triggers
/// key bindings.
pub(super) fn paste(app: &mut App, text: &str) {
    if app.ctx.confirm.is_some() {
        let text = "confirmations must be typed, not pasted";
        return app.ctx.notify(Tone::Quiet, text);
    }
    let Some(prompt) = &mut app.ctx.prompt else {
        return;
    };
    let form = app.screens.data.edit.as_ref().map(|edit| edit.form);
    let is_command = prompt.kind == PromptKind::Command;
    let ttl = &mut app.screens.data.ttl;
    let (input, is_value) = match prompt.kind {
        PromptKind::Value if ttl.has_focus => (&mut ttl.input, false),
        kind => (&mut prompt.input, kind == PromptKind::Value),
    };
    if input.value().len() + text.len() > LINE_MAX {
        let size = ringmaster_ops::format::bytes(LINE_MAX as u64);
        let text = format!("too long to paste: a line has at most {size}");
        return app.ctx.notify(Tone::Warn, text);
    }
    // as JSON, a value keeps the characters that a line cannot show
    let text = match form.filter(|_| is_value) {
        Some(Form::Json | Form::JsonInString | Form::Collection(_)) => {
            edit::typable(text.trim_end())
        }
        Some(_) => edit::with_line_feeds(text),
        None if is_command => edit::with_line_feeds(text.trim_end()),
        None if text.trim_end().contains(['\n', '\r', '\t']) => {
            return app.ctx.notify(
                Tone::Warn,
                "not pasted: this field takes one line, without tabs",
            );
        }
        None => text.trim_end().to_owned(),
    };
    if let Some(c) = text
        .chars()
        .find(|c| !matches!(c, '\n' | '\t') && is_unsafe_for_terminal(*c))
    {
        let code = u32::from(c);
        let text = format!("not pasted: the text has the invisible character U+{code:04X}");
        return app.ctx.notify(Tone::Warn, text);
    }
    for c in text.chars() {
        input.handle(InputRequest::InsertChar(c));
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
