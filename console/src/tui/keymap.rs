//! The key bindings: one table dispatches the keys and generates the help screen.
//!
//! No single key changes the cluster: writes and procedures need a typed command or a
//! confirmation. Ctrl-B, Ctrl-A, Ctrl-S and Ctrl-Q are unused, because terminals and multiplexers
//! intercept them.

mod hints;

use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

use crate::tui::app::ScreenId;
pub use hints::{hints, is_busy};

/// A line of help: keys and what they do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hint {
    pub keys: &'static str,
    pub what: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Open(ScreenId),
    Quit,
    /// Goes back one level; never quits.
    Back,
    Palette,
    /// Filters; on the ring, locates a key.
    Search,
    RetryNow,
    Freeze,
    Suspend,
    Yank,
    Up,
    Down,
    HalfUp,
    HalfDown,
    PageUp,
    PageDown,
    Top,
    Bottom,
    Left,
    Right,
    /// Moves the cursor of graphs and events by so many steps.
    InTime(i64),
    Enter,
    /// Sorts by the selected column; on events, changes the minimum severity.
    Sort,
    Reverse,
    /// Toggles the full-screen matrix of membership views.
    Matrix,
    NextNode,
    /// Asks first.
    OnNode(NodeAction),
    GetKey,
    PutKey,
    EditKey,
    /// In the operator's own editor.
    EditFile,
    DeleteKey,
    /// Shows the next of several siblings.
    NextSibling,
    Cancel,
    /// Takes over and finishes another console's restart.
    Finish,
    ToggleLog,
    /// Carries out the second proposal of the doctor.
    Alternative,
}

/// What the operator wants from the selected node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    Restart,
    /// Or resume, if it is drained.
    Drain,
    /// Decommission it, or remove it if it is down.
    TakeOut,
}

/// The screens on which a binding is active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Everywhere,
    On(&'static [ScreenId]),
}

/// A key or key combination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Chord {
    Char(char),
    Code(KeyCode),
    Ctrl(char),
    /// The same letter twice.
    Twice(char),
}

struct Binding {
    scope: Scope,
    chords: &'static [Chord],
    action: Action,
    hint: Hint,
}

/// The screens with the member table.
const TABLES: &[ScreenId] = &[ScreenId::Overview, ScreenId::Members];
const GRIDS: &[ScreenId] = &[ScreenId::Quorum, ScreenId::Ring];
const RING: &[ScreenId] = &[ScreenId::Overview, ScreenId::Ring];
const LOCATE: &[ScreenId] = &[ScreenId::Ring];
const DATA: &[ScreenId] = &[ScreenId::Data];
const EVENTS: &[ScreenId] = &[ScreenId::Events];
const LOG: &[ScreenId] = &[ScreenId::Log];
const PROCEDURES: &[ScreenId] = &[ScreenId::Procedures];
const DOCTOR: &[ScreenId] = &[ScreenId::Doctor];

const fn on(
    scope: Scope,
    chords: &'static [Chord],
    action: Action,
    (keys, what): (&'static str, &'static str),
) -> Binding {
    Binding {
        scope,
        chords,
        action,
        hint: Hint { keys, what },
    }
}

use Chord::{Char, Code, Ctrl, Twice};
use Scope::{Everywhere, On};

/// The first match counts, so specific scopes come before `Everywhere`.
#[rustfmt::skip]
static BINDINGS: &[Binding] = &[
    // the member table
    on(On(TABLES), &[Code(KeyCode::Enter)], Action::Enter, ("Enter", "open the node")),
    on(On(TABLES), &[Char('/')], Action::Search, ("/", "filter")),
    on(On(TABLES), &[Code(KeyCode::Left)], Action::Left, ("←", "sort column to the left")),
    on(On(TABLES), &[Code(KeyCode::Right)], Action::Right, ("→", "sort column to the right")),
    on(On(TABLES), &[Char('s')], Action::Sort, ("s", "sort; again: reverse")),
    on(On(TABLES), &[Char('S')], Action::Reverse, ("S", "reverse the order")),
    on(On(TABLES), &[Char('w')], Action::Matrix, ("w", "membership views, full screen")),
    on(On(TABLES), &[Char('R')], Action::OnNode(NodeAction::Restart), ("R", "restart the node; asks first")),
    on(On(TABLES), &[Char('D')], Action::OnNode(NodeAction::Drain), ("D", "drain or resume the node; asks first")),
    on(On(TABLES), &[Char('X')], Action::OnNode(NodeAction::TakeOut), ("X", "plan to take the node out of the ring")),
    // ring and quorum
    on(On(GRIDS), &[Char('h'), Code(KeyCode::Left)], Action::Left, ("h ←", "previous partition")),
    on(On(GRIDS), &[Char('l'), Code(KeyCode::Right)], Action::Right, ("l →", "next partition")),
    on(On(LOCATE), &[Char('/')], Action::Search, ("/", "find a key")),
    on(On(RING), &[Code(KeyCode::Tab), Char('n')], Action::NextNode, ("Tab n", "highlight the next node")),
    // data
    on(On(DATA), &[Code(KeyCode::Enter)], Action::Enter, ("Enter", "read the selected key")),
    on(On(DATA), &[Char('/')], Action::Search, ("/", "only keys with a prefix")),
    on(On(DATA), &[Char('e')], Action::EditKey, ("e", "edit the value")),
    on(On(DATA), &[Char('E')], Action::EditFile, ("E", "edit the value in $EDITOR")),
    on(On(DATA), &[Char('x')], Action::DeleteKey, ("x", "delete the key; asks first")),
    on(On(DATA), &[Char('v')], Action::NextSibling, ("v", "next sibling")),
    on(On(DATA), &[Char('o')], Action::GetKey, ("o", "read another key")),
    on(On(DATA), &[Char('p')], Action::PutKey, ("p", "write another key")),
    // events
    on(On(EVENTS), &[Char('/')], Action::Search, ("/", "filter")),
    on(On(EVENTS), &[Char('s')], Action::Sort, ("s", "minimum severity")),
    // log
    on(On(LOG), &[Char('/')], Action::Search, ("/", "filter")),
    on(On(LOG), &[Char('s')], Action::Sort, ("s", "all lines, warnings, or errors")),
    on(On(LOG), &[Code(KeyCode::Tab), Char('n')], Action::NextNode, ("Tab n", "next node")),
    // procedures
    on(On(PROCEDURES), &[Code(KeyCode::Enter)], Action::Enter, ("Enter", "choose, preview, confirm")),
    on(On(PROCEDURES), &[Char('c')], Action::Cancel, ("c", "cancel the current procedure")),
    on(On(PROCEDURES), &[Char('f')], Action::Finish, ("f", "finish another console's restart")),
    on(On(PROCEDURES), &[Char('l')], Action::ToggleLog, ("l", "toggle steps and log")),
    // doctor
    on(On(DOCTOR), &[Code(KeyCode::Enter)], Action::Enter, ("Enter", "do what the finding proposes")),
    on(On(DOCTOR), &[Char('t')], Action::Alternative, ("t", "take the other way")),
    // everywhere
    on(Everywhere, &[Char('1')], Action::Open(ScreenId::Overview), ("1", "overview")),
    on(Everywhere, &[Char('2')], Action::Open(ScreenId::Members), ("2", "members and their views")),
    on(Everywhere, &[Char('3')], Action::Open(ScreenId::Quorum), ("3", "quorum of every partition")),
    on(Everywhere, &[Char('4')], Action::Open(ScreenId::Ring), ("4", "ring")),
    on(Everywhere, &[Char('5')], Action::Open(ScreenId::Data), ("5", "data")),
    on(Everywhere, &[Char('6')], Action::Open(ScreenId::Events), ("6", "events")),
    on(Everywhere, &[Char('7')], Action::Open(ScreenId::Procedures), ("7", "procedures: restarts, ring changes")),
    on(Everywhere, &[Char('8'), Char('d')], Action::Open(ScreenId::Doctor), ("8 d", "doctor: problems and fixes")),
    on(Everywhere, &[Char('l')], Action::Open(ScreenId::Log), ("l", "log of the selected node")),
    on(Everywhere, &[Char('?'), Code(KeyCode::F(1))], Action::Open(ScreenId::Help), ("?", "help")),
    on(Everywhere, &[Char(':')], Action::Palette, (":", "command")),
    on(Everywhere, &[Char('k'), Code(KeyCode::Up)], Action::Up, ("k ↑", "up")),
    on(Everywhere, &[Char('j'), Code(KeyCode::Down)], Action::Down, ("j ↓", "down")),
    on(Everywhere, &[Ctrl('u')], Action::HalfUp, ("Ctrl-U", "half a page up")),
    on(Everywhere, &[Ctrl('d')], Action::HalfDown, ("Ctrl-D", "half a page down")),
    on(Everywhere, &[Code(KeyCode::PageUp)], Action::PageUp, ("PgUp", "page up")),
    on(Everywhere, &[Code(KeyCode::PageDown)], Action::PageDown, ("PgDn", "page down")),
    on(Everywhere, &[Twice('g'), Code(KeyCode::Home)], Action::Top, ("gg Home", "first")),
    on(Everywhere, &[Char('G'), Code(KeyCode::End)], Action::Bottom, ("G End", "last")),
    on(Everywhere, &[Char(',')], Action::InTime(-1), (",", "graphs, events, log: 5 seconds earlier")),
    on(Everywhere, &[Char('.')], Action::InTime(1), (".", "5 seconds later")),
    on(Everywhere, &[Char('<')], Action::InTime(-12), ("<", "a minute earlier")),
    on(Everywhere, &[Char('>')], Action::InTime(12), (">", "a minute later")),
    on(Everywhere, &[Char('r')], Action::RetryNow, ("r", "retry the connection now")),
    on(Everywhere, &[Char(' ')], Action::Freeze, ("Space", "freeze or unfreeze the display")),
    on(Everywhere, &[Char('y')], Action::Yank, ("y", "copy the selection")),
    on(Everywhere, &[Char('q'), Code(KeyCode::Esc)], Action::Back, ("Esc q", "back one level")),
    on(Everywhere, &[Ctrl('z')], Action::Suspend, ("Ctrl-Z", "suspend")),
    on(Everywhere, &[Char('Q'), Ctrl('c')], Action::Quit, ("Q Ctrl-C", "quit")),
];

impl Scope {
    fn holds(self, screen: ScreenId) -> bool {
        match self {
            Everywhere => true,
            On(screens) => screens.contains(&screen),
        }
    }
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
pub fn meaning(key: &KeyEvent, half: Option<char>, screen: ScreenId) -> Meaning {
    if key.kind == KeyEventKind::Release {
        return Meaning::Nothing;
    }
    let matches = |chord: &Chord| match *chord {
        Char(c) => key.code == KeyCode::Char(c) && plain(key),
        Code(code) => key.code == code,
        Ctrl(c) => key.code == KeyCode::Char(c) && key.modifiers == KeyModifiers::CONTROL,
        Twice(c) => key.code == KeyCode::Char(c) && plain(key) && half == Some(c),
    };
    let here = || BINDINGS.iter().filter(|b| b.scope.holds(screen));
    if let Some(binding) = here().find(|b| b.chords.iter().any(matches)) {
        return Meaning::Do(binding.action);
    }
    match key.code {
        KeyCode::Char(c) if plain(key) && here().any(|b| b.chords.contains(&Twice(c))) => {
            Meaning::Half(c)
        }
        _ => Meaning::Nothing,
    }
}

/// Shift is part of the letter itself.
fn plain(key: &KeyEvent) -> bool {
    key.modifiers.difference(KeyModifiers::SHIFT).is_empty()
}

/// All keys by topic.
pub fn help() -> Vec<(&'static str, Vec<Hint>)> {
    let of = |scope: Scope| -> Vec<Hint> {
        let bindings = BINDINGS.iter().filter(|b| b.scope == scope);
        bindings.map(|b| b.hint).collect()
    };
    vec![
        ("Everywhere", of(Everywhere)),
        ("Members", of(On(TABLES))),
        (
            "Ring and quorum",
            [of(On(GRIDS)), of(On(LOCATE)), of(On(RING))].concat(),
        ),
        ("Data", of(On(DATA))),
        ("Events", of(On(EVENTS))),
        ("Log", of(On(LOG))),
        ("Procedures", of(On(PROCEDURES))),
        ("Doctor", of(On(DOCTOR))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn press(code: KeyCode) -> KeyEvent {
        KeyEvent::new(code, KeyModifiers::NONE)
    }

    fn event(chord: Chord) -> (KeyEvent, Option<char>) {
        match chord {
            Char(c) => (press(KeyCode::Char(c)), None),
            Code(code) => (press(code), None),
            Ctrl(c) => (KeyEvent::new(KeyCode::Char(c), KeyModifiers::CONTROL), None),
            Twice(c) => (press(KeyCode::Char(c)), Some(c)),
        }
    }

    #[test]
    fn every_binding_triggers_its_action_on_its_screens() {
        for screen in ScreenId::ALL {
            let here: Vec<_> = BINDINGS.iter().filter(|b| b.scope.holds(screen)).collect();
            for (n, binding) in here.iter().enumerate() {
                for chord in binding.chords {
                    let taken = here[..n].iter().any(|b| b.chords.contains(chord));
                    let (key, half) = event(*chord);
                    let got = meaning(&key, half, screen);
                    if taken {
                        assert_ne!(binding.scope, here[0].scope, "{chord:?} bound twice");
                        assert_ne!(got, Meaning::Nothing);
                    } else {
                        assert_eq!(got, Meaning::Do(binding.action), "{chord:?} on {screen:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn help_lists_every_binding_once() {
        let listed: Vec<Hint> = help().into_iter().flat_map(|(_, hints)| hints).collect();
        assert_eq!(listed.len(), BINDINGS.len());
        for binding in BINDINGS {
            assert!(listed.contains(&binding.hint), "{:?}", binding.hint);
            for chord in binding.chords {
                if let Char(c) = chord
                    && *c != ' '
                    && !(*c == 'o' || *c == 'n')
                {
                    assert!(binding.hint.keys.contains(*c), "{c:?} is not in its hint");
                }
            }
        }
    }

    #[test]
    fn every_screen_has_its_key() {
        for screen in ScreenId::ALL {
            let got = meaning(&press(KeyCode::Char(screen.key())), None, ScreenId::Data);
            assert_eq!(got, Meaning::Do(Action::Open(screen)));
        }
    }

    #[test]
    fn releases_and_strange_modifiers_do_nothing() {
        let mut release = press(KeyCode::Char('Q'));
        release.kind = KeyEventKind::Release;
        assert_eq!(meaning(&release, None, ScreenId::Ring), Meaning::Nothing);
        let alt = KeyEvent::new(KeyCode::Char('Q'), KeyModifiers::ALT);
        assert_eq!(meaning(&alt, None, ScreenId::Ring), Meaning::Nothing);
        let shifted = KeyEvent::new(KeyCode::Char('Q'), KeyModifiers::SHIFT);
        assert_eq!(
            meaning(&shifted, None, ScreenId::Ring),
            Meaning::Do(Action::Quit)
        );
        let g = press(KeyCode::Char('g'));
        assert_eq!(meaning(&g, None, ScreenId::Ring), Meaning::Half('g'));
        assert_eq!(
            meaning(&g, Some('g'), ScreenId::Ring),
            Meaning::Do(Action::Top)
        );
    }

    #[test]
    fn escape_never_quits() {
        for screen in ScreenId::ALL {
            let got = meaning(&press(KeyCode::Esc), None, screen);
            assert_eq!(got, Meaning::Do(Action::Back));
        }
    }
}
