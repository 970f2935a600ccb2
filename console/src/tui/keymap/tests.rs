//! The keys of all screens, their help and their footers.

use crossterm::event::KeyModifiers;
use ratatui::{buffer::Buffer, layout::Rect};

use super::*;
use crate::tui::{fixture, frame, screen::KEYMAP, target::Target};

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
        let here = bindings(KEYMAP, screen);
        let own = here.len() - everywhere().count();
        for (n, binding) in here.iter().enumerate() {
            for chord in binding.chords {
                let taken = here[..n].iter().any(|b| b.chords.contains(chord));
                let (key, half) = event(*chord);
                let got = meaning(KEYMAP, &key, half, screen);
                if taken {
                    let is_hidden = here[..own].iter().any(|b| b.chords.contains(chord));
                    assert!(n >= own && is_hidden, "{chord:?} bound twice");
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
    let own = KEYMAP.iter().flat_map(|keys| keys.bindings).copied();
    let all: Vec<Binding> = own.chain(everywhere()).collect();
    let listed: Vec<Hint> = help(KEYMAP)
        .into_iter()
        .flat_map(|(_, hints)| hints)
        .collect();
    assert_eq!(listed.len(), all.len());
    for binding in all {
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
        let got = meaning(
            KEYMAP,
            &press(KeyCode::Char(screen.key())),
            None,
            ScreenId::Data,
        );
        assert_eq!(got, Meaning::Do(Action::Open(screen)));
    }
}

#[test]
fn releases_and_strange_modifiers_do_nothing() {
    let mut release = press(KeyCode::Char('Q'));
    release.kind = KeyEventKind::Release;
    assert_eq!(
        meaning(KEYMAP, &release, None, ScreenId::Ring),
        Meaning::Nothing
    );
    let alt = KeyEvent::new(KeyCode::Char('Q'), KeyModifiers::ALT);
    assert_eq!(
        meaning(KEYMAP, &alt, None, ScreenId::Ring),
        Meaning::Nothing
    );
    let shifted = KeyEvent::new(KeyCode::Char('Q'), KeyModifiers::SHIFT);
    assert_eq!(
        meaning(KEYMAP, &shifted, None, ScreenId::Ring),
        Meaning::Do(Action::Quit)
    );
    let g = press(KeyCode::Char('g'));
    assert_eq!(
        meaning(KEYMAP, &g, None, ScreenId::Ring),
        Meaning::Half('g')
    );
    assert_eq!(
        meaning(KEYMAP, &g, Some('g'), ScreenId::Ring),
        Meaning::Do(Action::Edge(isize::MIN / 2))
    );
}

#[test]
fn escape_never_quits() {
    for screen in ScreenId::ALL {
        let got = meaning(KEYMAP, &press(KeyCode::Esc), None, screen);
        assert_eq!(got, Meaning::Do(Action::Back));
    }
}

#[test]
fn panels_name_only_keys_that_work_there() {
    let area = Rect::new(0, 0, 200, 60);
    for (name, mut app) in fixture::all() {
        for screen in ScreenId::ALL {
            app.screen = screen;
            let mut buf = Buffer::empty(area);
            frame::draw(&mut buf, area, &app);
            // below the tabs and the headline, and before the finding of the footer
            let hints = app
                .targets
                .all()
                .into_iter()
                .filter(|(place, _)| place.y > 1 && place.right() < area.right());
            let mut checked = 0;
            for (place, target) in hints {
                let Target::Key(action) = target else {
                    continue;
                };
                let text: String = place.positions().map(|at| buf[at].symbol()).collect();
                let keys = text.split_whitespace().next().unwrap_or_default();
                let arrows = keys.chars().all(|c| "←↓↑→".contains(c));
                let is_bound =
                    |b: &Binding| b.action == action && (arrows || b.hint.keys.contains(keys));
                let is_covered = app.confirm.is_some() || app.toast.is_some();
                assert!(
                    is_covered || bindings(KEYMAP, screen).iter().any(is_bound),
                    "{text} on {screen:?} of {name}"
                );
                checked += 1;
            }
            assert!(checked > 0 || app.prompt.is_some(), "{screen:?} of {name}");
        }
    }
}
