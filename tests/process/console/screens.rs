//! All screens of the dashboard with a live cluster, in several sizes, with and without colours.

use std::time::{Duration, Instant};

use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, flags},
    dashboard::{COLUMNS, ROWS, is_well, open, quits},
    pty::Terminal,
    wait::GENEROUS,
};

/// Key, and a text that only its screen has.
const SCREENS: [(&str, &str); 9] = [
    ("2", "sees them"),
    ("3", "Any one node may stop."),
    ("4", "Tab node"),
    ("5", ":get user:42"),
    ("6", "following"),
    ("7", "Clean restart"),
    ("8", "No problems found"),
    ("?", "Everywhere"),
    ("1", "Requests"),
];

/// Limit for the output of an idle dashboard during [`IDLE`]. Redrawing the whole screen
/// continuously would exceed it hundreds of times.
const IDLE_BYTES: usize = 8 * 1024;
const IDLE: Duration = Duration::from_secs(5);

#[tokio::test]
async fn screens_keys_and_commands() {
    let cluster = Cluster::start(3).await;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    for (key, title) in SCREENS {
        console.press(key);
        console.wait_for(title, GENEROUS, |s| s.contains(title));
    }
    filter(&mut console);
    run_commands(&mut console);
    escape_never_quits(&mut console);
    resize(&mut console);
    click(&mut console);
    idle_output_is_small(&mut console);
    console.press(":q\r");
    assert_eq!(console.wait_exit(GENEROUS), Some(0));

    small(&cluster);
    without_colours(&cluster);
}

fn filter(console: &mut Terminal) {
    console.press("2");
    console.wait_for("the members", GENEROUS, |s| s.contains("sees them"));
    console.press("/node-2");
    console.wait_for("one row", GENEROUS, |s| s.contains("/node-2  1 shown"));
    console.press("\r");
    console.press_until("\x1b", "all rows", GENEROUS, |s| !s.contains("1 shown"));
    console.press("6/no such event");
    console.wait_for("no event", GENEROUS, |s| s.contains("No event matches"));
    console.press_until("\x1b", "events again", GENEROUS, |s| {
        !s.contains("No event matches")
    });
}

fn run_commands(console: &mut Terminal) {
    console.press(":nonsense\r");
    console.wait_for("the error", GENEROUS, |s| s.contains("no command"));
    console.press_until("\x1b", "no prompt", GENEROUS, |s| !s.contains(":nonsense"));
    console.press(":mem\t\r");
    console.wait_for("the members", GENEROUS, |s| s.contains("sees them"));
    console.press(":node node-3\r");
    console.wait_for("its details", GENEROUS, |s| s.contains("Generation"));
    console.press(":locate user:42\r");
    console.wait_for("the location of the key", GENEROUS, |s| {
        s.contains("◆  user:42") && s.contains("copy 3")
    });
}

fn escape_never_quits(console: &mut Terminal) {
    console.press("1");
    console.wait_for("the overview", GENEROUS, |s| s.contains("● HEALTHY"));
    for _ in 0..20 {
        console.press("\x1b");
    }
    console.press_until("?", "the help", GENEROUS, |s| s.contains("Everywhere"));
    assert!(console.is_running());
}

fn resize(console: &mut Terminal) {
    console.press_until("1", "the overview", GENEROUS, |s| is_well(s, 3));
    console.resize(10, 50);
    console.wait_for("the required size", GENEROUS, |s| {
        s.contains("need 60x16, have 50x10")
    });
    console.resize(ROWS, COLUMNS);
    console.wait_for("all nodes", GENEROUS, |s| is_well(s, 3));
}

/// As a terminal reports the mouse.
fn click(console: &mut Terminal) {
    let is_on = |raw: &[u8]| raw.windows(8).any(|bytes| bytes == b"\x1b[?1000h");
    assert!(
        is_on(&console.raw()),
        "the console does not ask for the mouse"
    );
    for (tab, title) in [("4 Ring", "Where keys live"), ("1 Overview", "Requests")] {
        let text = console.text();
        let (before, _) = text.split_once(tab).expect("a tab");
        let column = before.chars().count() + 1;
        console.press(&format!("\x1b[<0;{column};1M\x1b[<0;{column};1m"));
        console.wait_for(title, GENEROUS, |s| s.contains(title));
    }
}

fn idle_output_is_small(console: &mut Terminal) {
    let before = console.bytes_written();
    // measures over a fixed time
    let until = Instant::now() + IDLE;
    while Instant::now() < until {
        std::thread::sleep(Duration::from_millis(100));
    }
    let written = console.bytes_written() - before;
    assert!(written > 0, "the clock must change");
    assert!(written < IDLE_BYTES, "{written} bytes while idle");
}

fn small(cluster: &Cluster) {
    let all = endpoints(cluster);
    let program = &binaries().ringmaster;
    let mut console = Terminal::spawn(program, &flags(&all), 24, 80);
    console.wait_for("the overview", GENEROUS, |s| is_well(s, 3));
    for (key, title) in SCREENS {
        console.press(key);
        // long titles are truncated on a small screen
        let title = title.get(..14).unwrap_or(title);
        console.wait_for(title, GENEROUS, |s| s.contains(title));
    }
    quits(&mut console);
    let mut console = Terminal::spawn(program, &flags(&all), 15, 59);
    console.wait_for("the required size", GENEROUS, |s| {
        s.contains("need 60x16, have 59x15")
    });
    quits(&mut console);
}

fn without_colours(cluster: &Cluster) {
    let all = endpoints(cluster);
    let program = &binaries().ringmaster;
    for (environment, coloured) in [(&[][..], true), (&[("NO_COLOR", "1")][..], false)] {
        let mut console = Terminal::spawn_with(program, &flags(&all), environment, ROWS, COLUMNS);
        console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
        for (key, title) in SCREENS {
            console.press(key);
            console.wait_for(title, GENEROUS, |s| s.contains(title));
        }
        quits(&mut console);
        let colours = colours(&console.raw());
        assert_eq!(
            !colours.is_empty(),
            coloured,
            "{environment:?}: {colours:?}"
        );
    }
}

/// Parameters of all escape sequences that set a colour. A reset to the default does not count.
fn colours(raw: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(raw);
    let sequences = text.split("\x1b[").skip(1);
    let graphics = sequences.filter_map(|rest| {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != ';' && c != ':')?;
        rest[end..].starts_with('m').then(|| rest[..end].to_owned())
    });
    let sets_colour = |parameters: &String| {
        let numbers = parameters
            .split([';', ':'])
            .filter_map(|n| n.parse::<u16>().ok());
        numbers
            .into_iter()
            .any(|n| matches!(n, 30..=38 | 40..=48 | 58 | 90..=107))
    };
    graphics.filter(sets_colour).collect()
}

#[test]
fn colours_are_recognised() {
    let raw = "\x1b[1mbold\x1b[38;5;2mgreen\x1b[39;49m\x1b[?25h\x1b[31m\x1b[0m\x1b[7m";
    assert_eq!(colours(raw.as_bytes()), ["38;5;2", "31"]);
}

#[tokio::test]
async fn the_palette_follows_the_background_that_the_terminal_reports_late() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let arguments = flags(&all);
    let program = &binaries().ringmaster;
    let environment = [("COLORTERM", "truecolor")];
    let mut console = Terminal::spawn_with(program, &arguments, &environment, ROWS, COLUMNS);
    let has_written =
        |console: &Terminal, text: &str| String::from_utf8_lossy(&console.raw()).contains(text);
    console.press("?");
    console.wait_for("the help, without an answer", GENEROUS, |s| {
        s.contains("Everywhere")
    });
    assert!(has_written(&console, "\x1b]11;?"));
    assert!(
        has_written(&console, "38;2;143;176;255"),
        "the focus colour of a dark terminal"
    );
    console.press("\x1b]11;rgb:ffff/ffff/ffff\x1b\\1");
    console.wait_for("the overview", GENEROUS, |s| is_well(s, 1));
    assert!(
        has_written(&console, "38;2;47;86;196"),
        "the focus colour of a light terminal"
    );
    quits(&mut console);
}
