//! The key bindings: the same tables dispatch the keys and generate the help screen.
//!
//! No single key changes the cluster: writes and procedures need a typed command or a
//! confirmation. Ctrl-B, Ctrl-A, Ctrl-S and Ctrl-Q are unused, because terminals and multiplexers
//! intercept them.

use crossterm::event::{KeyCode, KeyEvent, KeyEventKind};

pub use crate::tui::chord::Chord::{Char, Code};
use crate::tui::{
    action::{Action, ScreenId},
    chord::{
        Chord::{self, Ctrl, Twice},
        Hint,
    },
};

#[derive(Debug, Clone, Copy)]
pub struct Binding {
    chords: &'static [Chord],
    action: Action,
    hint: Hint,
}

pub const fn on(
    chords: &'static [Chord],
    action: Action,
    (keys, what): (&'static str, &'static str),
) -> Binding {
    Binding {
        chords,
        action,
        hint: Hint { keys, what },
    }
}

/// The bindings of some screens. There they hide those that work everywhere.
#[derive(Debug)]
pub struct Keys {
    /// Their heading on the help screen.
    pub topic: &'static str,
    pub screens: &'static [ScreenId],
    pub bindings: &'static [Binding],
}

/// The keys of all screens, in the order of the help screen.
pub type Keymap = &'static [Keys];

/// An action that a panel names in its border. Its key comes from its binding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyHint<'a> {
    pub action: Action,
    pub what: &'a str,
    label: Option<&'static str>,
}

impl Action {
    pub const fn hint(self, what: &str) -> KeyHint<'_> {
        KeyHint {
            action: self,
            what,
            label: None,
        }
    }
}

impl KeyHint<'_> {
    /// For a hint that stands for several bindings, such as `↑↓`, or for a key of a dialog.
    pub const fn labelled(mut self, label: &'static str) -> Self {
        self.label = Some(label);
        self
    }

    pub fn key(self, keymap: Keymap, screen: ScreenId) -> &'static str {
        let bound = || key_of(keymap, screen, self.action);
        self.label.or_else(bound).unwrap_or_default()
    }
}

pub const MOVE: KeyHint = Action::Step(1).hint("scroll").labelled("↑↓");
pub const SELECT: KeyHint = Action::Step(1).hint("select").labelled("↑↓");
pub const COMMAND: KeyHint = Action::Palette.hint("actions");
pub const BACK: KeyHint = Action::Back.hint("back");

#[rustfmt::skip]
static EVERYWHERE: &[Binding] = &[
    on(&[Char(':')], Action::Palette, (":", "menu of all actions")),
    on(&[Char('k'), Code(KeyCode::Up)], Action::Step(-1), ("k ↑", "up")),
    on(&[Char('j'), Code(KeyCode::Down)], Action::Step(1), ("j ↓", "down")),
    on(&[Ctrl('u')], Action::HalfPage(-1), ("Ctrl-U", "half a page up")),
    on(&[Ctrl('d')], Action::HalfPage(1), ("Ctrl-D", "half a page down")),
    on(&[Code(KeyCode::PageUp)], Action::Page(-1), ("PgUp", "page up")),
    on(&[Code(KeyCode::PageDown)], Action::Page(1), ("PgDn", "page down")),
    on(&[Twice('g'), Code(KeyCode::Home)], Action::Edge(isize::MIN / 2), ("gg Home", "first")),
    on(&[Char('G'), Code(KeyCode::End)], Action::Edge(isize::MAX / 2), ("G End", "last")),
    on(&[Char(',')], Action::InTime(-1), (",", "graphs, events, log, top: 5 seconds earlier")),
    on(&[Char('.')], Action::InTime(1), (".", "5 seconds later")),
    on(&[Char('<')], Action::InTime(-12), ("<", "a minute earlier")),
    on(&[Char('>')], Action::InTime(12), (">", "a minute later")),
    on(&[Char('r')], Action::RetryNow, ("r", "retry the connection now")),
    on(&[Char(' ')], Action::Freeze, ("Space", "freeze or unfreeze the display")),
    on(&[Char('y')], Action::Yank, ("y", "copy the selection")),
    on(&[Char('q'), Code(KeyCode::Esc)], Action::Back, ("Esc q", "back one level")),
    on(&[Ctrl('z')], Action::Suspend, ("Ctrl-Z", "suspend")),
    on(&[Char('Q'), Ctrl('c')], Action::Quit, ("Q Ctrl-C", "quit")),
];

fn everywhere() -> impl Iterator<Item = Binding> {
    let tabs = ScreenId::ALL.into_iter().map(|screen| Binding {
        chords: screen.tab().chords,
        action: Action::Open(screen),
        hint: screen.tab().keys,
    });
    tabs.chain(EVERYWHERE.iter().copied())
}

fn own(keymap: Keymap, screen: ScreenId) -> impl Iterator<Item = Binding> {
    let own = keymap.iter().filter(move |k| k.screens.contains(&screen));
    own.flat_map(|keys| keys.bindings).copied()
}

/// The first match counts, so the screen's own bindings come first.
fn bindings(keymap: Keymap, screen: ScreenId) -> Vec<Binding> {
    own(keymap, screen).chain(everywhere()).collect()
}

/// The first key that the help lists for an action on `screen`.
pub fn key_of(keymap: Keymap, screen: ScreenId, action: Action) -> Option<&'static str> {
    let mut all = own(keymap, screen).chain(everywhere());
    let binding = all.find(|binding| binding.action == action)?;
    binding.hint.keys.split(' ').next()
}

/// What a key press means on `screen`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    Do(Action),
    /// The first press of a double letter.
    Half(char),
    Nothing,
}

/// Looks up a key press; `half` is the pending first press of a double letter.
pub fn meaning(keymap: Keymap, key: &KeyEvent, half: Option<char>, screen: ScreenId) -> Meaning {
    if key.kind == KeyEventKind::Release {
        return Meaning::Nothing;
    }
    let here = bindings(keymap, screen);
    let find = |half| {
        let matches = |chord: &Chord| chord.matches(key, half);
        here.iter().find(|b| b.chords.iter().any(matches))
    };
    match (find(half), key.code) {
        (Some(binding), _) => Meaning::Do(binding.action),
        (None, KeyCode::Char(c)) if find(Some(c)).is_some() => Meaning::Half(c),
        (None, _) => Meaning::Nothing,
    }
}

/// The screen's own keys that do more than move.
pub fn actions(keymap: Keymap, screen: ScreenId) -> Vec<(Action, Hint)> {
    use Action::{Enter, NextNode, NextPanel, ScrollValue, Sideways};
    let own = own(keymap, screen).map(|b| (b.action, b.hint));
    own.filter(|(action, _)| {
        !matches!(
            action,
            Enter | NextNode | NextPanel | ScrollValue(_) | Sideways(_)
        )
    })
    .collect()
}

/// All keys by topic.
pub fn help(keymap: Keymap) -> Vec<(&'static str, Vec<Hint>)> {
    let mut topics = vec![("Everywhere", everywhere().map(|b| b.hint).collect())];
    for topic in keymap.chunk_by(|a, b| a.topic == b.topic) {
        let bindings = topic.iter().flat_map(|keys| keys.bindings);
        topics.push((topic[0].topic, bindings.map(|b| b.hint).collect()));
    }
    topics
}

#[cfg(test)]
mod tests;
