//! Text snapshots of the screens in every fixture state.

use jiff::tz::Offset;
use ratatui::{Terminal, backend::TestBackend, buffer::Buffer, layout::Rect, style::Color};
use ringmaster_ops::doctor::{diagnose, verdict::Verdict};
use ringmaster_shared::{
    api::health::{CopyProgress, Problem},
    event::Severity,
    time::TimeFormat,
};

use crate::{
    config::{ColorTier, Display},
    tui::{
        action::ScreenId,
        app::App,
        fixture,
        frame::{draw, draw_view},
        view::View,
    },
};

fn draw_frame(frame: &mut ratatui::Frame, app: &App) {
    let area = frame.area();
    draw(frame.buffer_mut(), area, app);
}

fn text(app: &App, width: u16, height: u16) -> String {
    let backend = TestBackend::new(width, height);
    let mut terminal = Terminal::new(backend).expect("a test terminal");
    terminal
        .draw(|frame| draw_frame(frame, app))
        .expect("drawn");
    let rows = terminal
        .backend()
        .buffer()
        .content
        .chunks(usize::from(width));
    let line = |row: &[ratatui::buffer::Cell]| -> String {
        row.iter().map(ratatui::buffer::Cell::symbol).collect()
    };
    let lines: Vec<String> = rows.map(|r| line(r).trim_end().to_owned()).collect();
    lines.join("\n")
}

fn on(app: &App, screen: ScreenId) -> App {
    let mut app = app.clone();
    app.screen = screen;
    app
}

fn with_display(app: &App, screen: ScreenId, tier: ColorTier, ascii: bool) -> App {
    let mut app = on(app, screen);
    app.display = Display {
        tier,
        ascii,
        ..Display::default()
    };
    app
}

#[test]
fn a_node_that_just_started_shows_its_uptime() {
    let mut app = on(&fixture::healthy(), ScreenId::Overview);
    for (seconds, shown) in [(0, "0s"), (2, "2s"), (10, "10s"), (61, "61s"), (200, "3m")] {
        let node = app.cluster.nodes.values_mut().next().expect("a node");
        let status = &mut node.status.as_mut().expect("answered").value;
        status.node.uptime_seconds = seconds;
        let text = text(&app, 200, 60);
        assert!(text.contains(&format!("  {shown} ")), "{shown}:\n{text}");
    }
}

#[test]
fn the_footer_names_a_node_that_is_open_to_its_network() {
    let mut app = fixture::healthy();
    let shows = |app: &App| {
        [80, 120].map(|width| {
            text(app, width, 36)
                .lines()
                .last()
                .is_some_and(|l| l.contains(" open R"))
        })
    };
    assert_eq!(shows(&app), [false; 2]);
    let status = &mut app.ctx.cluster.status.as_mut().expect("known").value;
    status.cluster.problems.push(Problem {
        code: "OPEN_TO_NETWORK".to_owned(),
        severity: Severity::Info,
        subject: None,
        message: "node-1 accepts every connection to its port".to_owned(),
        since: app.ctx.utc,
    });
    assert_eq!(shows(&app), [true; 2]);
    // it is no reason for an alarm
    let found = diagnose(&app.cluster, &app.link, app.now_ms, app.utc);
    let verdict = Verdict::of(&app.cluster, &found, app.now_ms);
    assert!(verdict.is_some_and(Verdict::is_well), "{found:?}");
}

/// In the second zone, midnight was three minutes ago, so the earlier times have their day.
#[test]
fn every_time_on_a_screen_is_local_and_ends_with_its_offset() {
    // the end of a standby, as the message of its node has it
    const IN_MESSAGE: &str = "2026-11-22T13:04:30Z";
    let mut seen = 0;
    for (name, mut app) in fixture::all() {
        for (minutes, offset) in [(-5 * 60, "-05"), (11 * 60 + 59, "+11:59")] {
            let zone = Offset::from_seconds(minutes * 60).expect("an offset");
            app.ctx.times = TimeFormat::Local(zone.to_time_zone());
            let screens = [app.screen, ScreenId::Events, ScreenId::Doctor];
            for (screen, width) in screens.into_iter().flat_map(|id| [(id, 80), (id, 120)]) {
                let text = text(&on(&app, screen), width, width * 3 / 10);
                let words = text.split(|c: char| !c.is_ascii_digit() && !"T:.+-Z…".contains(c));
                let is_time = |word: &&str| {
                    let clock = word.rsplit('T').next().unwrap_or_default().as_bytes();
                    matches!(clock, [b'0'..=b'2', b'0'..=b'9', b':', b'0'..=b'5', ..])
                };
                for time in words.filter(is_time).filter(|time| *time != IN_MESSAGE) {
                    let time = time.trim_end_matches([':', '.']);
                    let has_offset = time.trim_end_matches(":00").ends_with(offset);
                    assert!(has_offset, "{time} in {name}:\n{text}");
                    seen += 1;
                }
            }
        }
    }
    assert!(seen > 500, "{seen}");
}

/// Both sizes in one file, the small one first.
fn snap(name: &str, app: &App) {
    let both = [(80, 24), (120, 36)].map(|(width, height)| {
        let line = "=".repeat(width.into());
        format!(
            "{width}x{height}\n{line}\n{}\n{line}",
            text(app, width, height)
        )
    });
    insta::assert_snapshot!(name, both.join("\n\n"));
}

#[test]
fn screens_of_the_fixtures() {
    use ScreenId::{Data, Doctor, Events, Help, Members, Overview, Procedures, Quorum, Ring};
    let cases: Vec<(&str, App, &[ScreenId])> = vec![
        ("healthy", fixture::healthy(), &ScreenId::ALL),
        (
            "one_dead",
            fixture::one_dead(),
            &[Overview, Members, Quorum, Ring, Events, Doctor],
        ),
        (
            "five_one_dead",
            fixture::five_one_dead(),
            &[Overview, Members, Quorum, Ring],
        ),
        ("trouble", fixture::trouble(), &[Overview, Members, Doctor]),
        ("two_dead", fixture::two_dead(), &[Overview, Quorum, Doctor]),
        (
            "disagreeing",
            fixture::disagreeing(),
            &[Overview, Members, Doctor],
        ),
        (
            "disconnected",
            fixture::disconnected(),
            &[Overview, Members, Quorum, Ring, Data, Events, Doctor],
        ),
        (
            "one_without_udp",
            fixture::one_without_udp(),
            &[Overview, Members, Doctor],
        ),
        ("fallback", fixture::fallback(), &[Overview, Doctor]),
        (
            "never_connected",
            fixture::never_connected(),
            &[Overview, Doctor, Help],
        ),
        (
            "clean_restart",
            fixture::clean_restart(),
            &[Overview, Members, Procedures, Doctor],
        ),
        (
            "restart_elsewhere",
            fixture::restart_elsewhere(),
            &[Procedures],
        ),
        (
            "held_viewer",
            fixture::connected_to_standby(),
            &[Overview, Doctor],
        ),
    ];
    let failed = fixture::failed_restart();
    snap("failed_restart", &failed);
    let mut log = failed;
    log.screens.procedures.show_log = true;
    snap("failed_restart_log", &log);
    for (name, app) in fixture::procedures::all()
        .into_iter()
        .chain(fixture::top::all())
    {
        snap(name, &app);
    }
    snap("matrix", &fixture::matrix());
    snap("matrix_large", &fixture::matrix_large());
    for (name, app, screens) in cases {
        for screen in screens {
            let name = format!("{name}_{}", screen.title().to_lowercase());
            snap(&name, &on(&app, *screen));
        }
    }
}

#[test]
fn answers_and_overlays() {
    let changes = fixture::changes::all();
    for (name, app) in fixture::overlays::overlays().into_iter().chain(changes) {
        snap(name, &app);
    }
    for (name, app) in fixture::changes::all() {
        use ScreenId::{Doctor, Events, Members, Ring};
        let screens: &[ScreenId] = match name {
            "change_running" | "joining" => &[Members, Ring],
            "read_only_node" => &[Members, Events, Doctor],
            "two_clusters" | "change_menu" => &[Doctor],
            _ => &[],
        };
        for screen in screens {
            let name = format!("{name}_{}", screen.title().to_lowercase());
            snap(&name, &on(&app, *screen));
        }
    }
}

fn sweep(app: &App, widths: &[u16], heights: impl Iterator<Item = u16>) {
    let view = View::new(app);
    for height in heights {
        for width in widths.iter().copied() {
            let area = Rect::new(0, 0, width, height);
            draw_view(&mut Buffer::empty(area), area, &view, &app.screens);
        }
    }
}

/// Draws every second state. Each state and screen has other sizes, so that together they cover all.
fn draw_every_second(first: usize) {
    let mut offset = 0;
    for (_, app) in fixture::all().into_iter().skip(first).step_by(2) {
        let overlaid =
            app.confirm.is_some() || app.prompt.is_some() || app.screens.data.answer.is_some();
        for screen in ScreenId::ALL {
            // overlays look the same on every screen
            if !overlaid || screen == app.screen {
                let app = with_display(&app, screen, ColorTier::True, false);
                let widths: Vec<u16> = (1 + offset % 23..=200).step_by(23).collect();
                sweep(&app, &widths, (1 + offset % 9..=60).step_by(9));
                offset += 1;
            }
        }
    }
}

#[test]
fn no_size_panics() {
    draw_every_second(0);
}

#[test]
fn no_size_panics_in_the_other_states() {
    draw_every_second(1);
}

/// All sizes around the limits of the layouts.
#[test]
fn no_size_near_a_limit_panics() {
    let app = fixture::five_one_dead();
    for screen in ScreenId::ALL {
        let app = on(&app, screen);
        let widths = [1, 59, 60, 79, 80, 99, 100, 109, 110, 120];
        let heights = [1, 15, 16, 17, 19, 20, 21, 24, 27, 31, 32, 33, 36];
        sweep(&app, &widths, heights.into_iter());
    }
}

/// The first place where the side or a corner of a panel is missing.
fn broken_border(buf: &Buffer) -> Option<(u16, u16)> {
    let symbol = |x: u16, y: u16| buf.cell((x, y)).map_or("", ratatui::buffer::Cell::symbol);
    let sides = [("╭", "╰"), ("╮", "╯")].into_iter();
    let tops = sides.flat_map(|(top, bottom)| {
        buf.area
            .positions()
            .filter(move |at| symbol(at.x, at.y) == top)
            .map(move |at| (at, bottom))
    });
    let mut ends = tops.map(|(at, bottom)| {
        let end = (at.y + 1..=buf.area.bottom()).find(|y| !["│", "┃"].contains(&symbol(at.x, *y)));
        ((at.x, end.unwrap_or(at.y)), bottom)
    });
    ends.find(|((x, y), bottom)| symbol(*x, *y) != *bottom)
        .map(|(at, _)| at)
}

#[test]
fn nothing_is_drawn_over_a_border_for_any_shape_of_cluster() {
    let sizes = [
        (60, 16),
        (80, 24),
        (109, 31),
        (110, 32),
        (120, 36),
        (160, 48),
        (200, 60),
        (250, 33),
        (85, 70),
    ];
    for (name, app) in fixture::shapes::all() {
        for screen in ScreenId::ALL {
            let app = on(&app, screen);
            let view = View::new(&app);
            for (width, height) in sizes {
                let area = Rect::new(0, 0, width, height);
                let mut buf = Buffer::empty(area);
                draw_view(&mut buf, area, &view, &app.screens);
                assert_eq!(
                    broken_border(&buf),
                    None,
                    "{name} {screen:?}:\n{}",
                    text(&app, width, height)
                );
            }
        }
    }
    let mut buf = Buffer::with_lines(["╭─╮", "│ │", "╰─╯"]);
    assert_eq!(broken_border(&buf), None);
    buf[(2, 1)].set_char('x');
    assert_eq!(
        broken_border(&buf),
        Some((2, 1)),
        "the check sees an overlap"
    );
}

#[test]
fn overview_and_ring_of_other_shapes() {
    for (name, app) in fixture::shapes::all() {
        snap(&format!("{name}_overview"), &app);
        snap(&format!("{name}_ring"), &on(&app, ScreenId::Ring));
    }
}

#[test]
fn the_arc_of_a_joining_node_is_solid_as_far_as_it_has_copied() {
    let mut changes = fixture::changes::all().into_iter();
    let (_, joining) = changes
        .find(|(name, _)| *name == "joining")
        .expect("a fixture");
    let mut app = on(&joining, ScreenId::Ring);
    let node = app.cluster.nodes.get_mut(&fixture::id("node-4"));
    let status = node
        .and_then(|node| node.status.as_mut())
        .expect("it answers");
    status.value.replication.copying = Some(CopyProgress {
        partitions: 128,
        copied: 79,
        since: fixture::before(31),
    });
    snap("joining_ring_copying", &app);
}

#[test]
fn a_small_terminal_shows_the_required_size() {
    let app = fixture::healthy();
    assert_eq!(
        text(&app, 59, 20).lines().next(),
        Some("need 60x16, have 59x20")
    );
    assert!(text(&app, 60, 16).contains("Connected"));
}

#[test]
fn the_overview_counts_read_only_nodes_that_answer() {
    let mut app = on(&fixture::changes::read_only_node(), ScreenId::Overview);
    assert!(text(&app, 120, 36).contains("▲ read-only"));
    let node = app.ctx.cluster.nodes.get_mut(&fixture::id("node-2"));
    node.expect("a node").error = Some(crate::ops_fixture::node_error(
        "connection refused",
        app.ctx.now_ms,
    ));
    assert!(
        !text(&app, 120, 36).contains("read-only"),
        "the node does not answer"
    );
}

#[test]
fn the_overview_reports_no_outage_seen_only_by_an_isolated_node() {
    let app = on(&fixture::connected_to_standby(), ScreenId::Overview);
    let drawn = text(&app, 80, 24);
    assert!(drawn.contains("HEALTH UNKNOWN"), "{drawn}");
    assert!(
        !drawn.contains("UNAVAILABLE") && !drawn.contains("keys down"),
        "{drawn}"
    );
}

/// The bytes that the real backend writes to the terminal.
fn bytes(app: &App, width: u16, height: u16) -> String {
    use ratatui::{TerminalOptions, Viewport, backend::CrosstermBackend};
    crossterm::style::force_color_output(true);
    let mut out = Vec::new();
    {
        let backend = CrosstermBackend::new(&mut out);
        let viewport = Viewport::Fixed(Rect::new(0, 0, width, height));
        let mut terminal =
            Terminal::with_options(backend, TerminalOptions { viewport }).expect("a terminal");
        terminal
            .draw(|frame| draw_frame(frame, app))
            .expect("drawn");
    }
    String::from_utf8(out).expect("text")
}

/// The parameters of all SGR sequences (`ESC [ … m`).
fn sgr(bytes: &str) -> Vec<String> {
    let parts = bytes.split("\x1b[").skip(1);
    parts
        .filter_map(|p| {
            let end = p.find(|c: char| !(c.is_ascii_digit() || c == ';' || c == ':'))?;
            (p[end..].starts_with('m')).then(|| p[..end].to_owned())
        })
        .collect()
}

fn is_colour(parameters: &str) -> bool {
    let first = parameters.split([';', ':']).next().unwrap_or("");
    let n: u32 = first.parse().unwrap_or(0);
    matches!(n, 30..=38 | 40..=48 | 90..=97 | 100..=107)
}

#[test]
fn mono_writes_no_colour_and_keeps_bold_and_reverse() {
    for (name, app) in fixture::all() {
        for screen in ScreenId::ALL {
            let app = on(&app, screen);
            let written = sgr(&bytes(&app, 120, 36));
            let colours: Vec<&String> = written.iter().filter(|p| is_colour(p)).collect();
            assert!(colours.is_empty(), "{name} {screen:?}: {colours:?}");
            assert!(
                !written.iter().any(|p| p.starts_with(';')),
                "{name} {screen:?}"
            );
            assert!(written.iter().any(|p| p == "7"), "the open tab is reversed");
        }
    }
    let colourful = sgr(&bytes(
        &with_display(
            &fixture::one_dead(),
            ScreenId::Overview,
            ColorTier::Ansi16,
            false,
        ),
        120,
        36,
    ));
    assert!(
        colourful.iter().any(|p| is_colour(p)),
        "the check recognises colours"
    );
}

/// The 16-colour tier uses only the terminal's palette. Only the lower halves of the circle's
/// cells set a background.
#[test]
fn sixteen_colours_are_the_terminals_own() {
    for (name, app) in fixture::all() {
        for screen in ScreenId::ALL {
            let app = with_display(&app, screen, ColorTier::Ansi16, false);
            let area = Rect::new(0, 0, 120, 36);
            let mut buf = Buffer::empty(area);
            draw(&mut buf, area, &app);
            for cell in &buf.content {
                let own = |c| !matches!(c, Color::Rgb(..) | Color::Indexed(_));
                assert!(own(cell.fg) && own(cell.bg), "{name} {screen:?}: {cell:?}");
                let halves = ["▀", "█"].contains(&cell.symbol());
                assert!(
                    cell.bg == Color::Reset || halves,
                    "{name} {screen:?}: {cell:?}"
                );
            }
        }
    }
}

#[test]
fn ascii_mode_is_ascii() {
    for (name, app) in fixture::all() {
        for screen in ScreenId::ALL {
            let app = with_display(&app, screen, ColorTier::None, true);
            let drawn = text(&app, 120, 36);
            let odd: Vec<char> = drawn.chars().filter(|c| !c.is_ascii()).collect();
            assert!(odd.is_empty(), "{name} {screen:?}: {odd:?}\n{drawn}");
        }
    }
}

/// Writes every screen of every state, with colours, to the directory `SCREENS_DIR`. View the files
/// with `cat`.
#[test]
#[ignore = "writes files for manual review; has no assertions"]
fn manual_run_write_pictures() {
    let Some(dir) = std::env::var_os("SCREENS_DIR") else {
        return;
    };
    for (name, app) in fixture::all().into_iter().chain(fixture::shapes::all()) {
        for screen in ScreenId::ALL {
            for (tier, word) in [(ColorTier::Ansi16, "16"), (ColorTier::True, "true")] {
                for (width, height) in [(80, 24), (120, 36), (200, 60)] {
                    let app = with_display(&app, screen, tier, false);
                    let file = format!("{name}_{}_{word}_{width}", screen.title().to_lowercase());
                    let path = std::path::Path::new(&dir).join(file);
                    std::fs::write(path, bytes(&app, width, height)).expect("written");
                }
            }
        }
    }
}
