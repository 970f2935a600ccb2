//! Opens the dashboard in a pseudo terminal, and reads its state from the screen.

use crate::{
    binaries::binaries,
    command::{LONG, flags},
    pty::Terminal,
    wait::GENEROUS,
};

pub const ROWS: u16 = 40;
pub const COLUMNS: u16 = 120;
/// Ctrl+U, which empties the prompt or the field of a dialog.
pub const CLEAR: char = '\x15';
const STATES: [&str; 3] = ["Connected", "Fallback Mode", "Disconnected"];

/// Opens the dashboard.
pub fn open(endpoints: &[String]) -> Terminal {
    Terminal::spawn(&binaries().ringmaster, &flags(endpoints), ROWS, COLUMNS)
}

/// The last row. It is the prompt while that is open.
pub fn footer(screen: &str) -> &str {
    screen.trim_end().lines().last().unwrap_or_default()
}

/// Whether the headline says that the screen shows the past.
pub fn is_outdated(screen: &str) -> bool {
    screen
        .lines()
        .nth(1)
        .is_some_and(|headline| headline.contains("This picture is "))
}

/// The connection state in the footer.
pub fn state(screen: &str) -> Option<&'static str> {
    let footer = footer(screen);
    let mut shown = STATES.into_iter().filter(|state| footer.contains(state));
    let state = shown.next();
    assert_eq!(shown.next(), None, "two states at once: {footer}");
    state
}

/// The endpoint in the footer, if connected.
pub fn connected_to(screen: &str) -> Option<String> {
    let footer = footer(screen);
    let mut words = footer.split_whitespace();
    let endpoint = words.find(|word| word.starts_with("localhost:"));
    (state(screen) == Some("Connected")).then_some(endpoint?.to_owned())
}

/// Connected, with all of `count` nodes serving.
pub fn is_well(screen: &str, count: usize) -> bool {
    let health = match count {
        1 | 2 => format!("▲ FEW COPIES   All keys have {count} of 3 copies."),
        _ => "● HEALTHY".to_owned(),
    };
    state(screen) == Some("Connected")
        && screen.contains(&health)
        && screen.contains(&format!("{count} of {count} serve"))
}

/// Quits the dashboard, which must restore the terminal.
pub fn quits(console: &mut Terminal) {
    console.press("Q");
    assert_eq!(console.wait_exit(GENEROUS), Some(0));
    console.wait_restored(GENEROUS);
}

/// Opens the preview of a restart, and waits until it has the status of all nodes.
pub fn open_preview(console: &mut Terminal, kind: &str, steps: &[&str]) {
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    let command = format!(":restart {kind}\r");
    let ready = |s: &str| s.contains("Ready to start");
    let seen = console.press_until(&command, "the preview", GENEROUS, ready);
    assert!(seen.contains("not started"), "{seen}");
    for step in steps {
        assert!(seen.contains(step), "no {step}: {seen}");
    }
}

pub fn confirm(console: &mut Terminal, kind: &str) {
    console.press("\r");
    console.wait_for("the question", GENEROUS, |s| {
        s.contains(" and press Enter.")
    });
    console.press(&format!("{kind} restart\r"));
}

/// Confirms the open dialog with the name that it asks for.
pub fn types_what_is_asked(console: &mut Terminal) {
    const END: &str = " and press Enter.";
    let seen = console.wait_for("the question", GENEROUS, |s| s.contains(END));
    let (before, _) = seen.split_once(END).expect("the question");
    let (_, name) = before.rsplit_once("Type ").expect("the question");
    // keys that were repeated until the dialog showed may have reached its field
    console.press(&format!("{CLEAR}{name}\r"));
}

/// Presses Enter on a proposal. A new dashboard can show one while it still refuses all orders.
pub fn choose_proposal(console: &mut Terminal) {
    console.wait_for("the state of the cluster", GENEROUS, |s| {
        state(s) == Some("Connected") && !s.contains("No ring data received yet")
    });
    console.press("\r");
}

/// Carries out what the doctor's screen proposes, if that needs no typed confirmation.
pub fn accept_proposal(console: &mut Terminal) {
    choose_proposal(console);
    console.wait_for("the question", GENEROUS, |s| {
        s.contains("Press Enter to confirm")
    });
    console.press("\r");
}

/// Waits until both consoles show the same on the doctor's screen.
pub fn both_show(
    consoles: &mut [Terminal; 2],
    what: &str,
    shows: impl Fn(&str) -> bool,
) -> Vec<String> {
    let seen = consoles.iter_mut().map(|console| {
        console.press("8");
        console.wait_for(what, GENEROUS, &shows)
    });
    seen.collect()
}

pub fn both_are_well(consoles: [Terminal; 2], count: usize) {
    for mut console in consoles {
        console.press("1");
        console.wait_for("a healthy cluster", LONG, |s| is_well(s, count));
        quits(&mut console);
    }
}
