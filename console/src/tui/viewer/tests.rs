//! A bundle shows what the console showed, and nothing can be done with it.

use crate::ops_fixture::bundle::{answers, bundle_of, looks};
use crossterm::event::{KeyCode, KeyEvent};
use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::{
    cluster::{Cluster, Report},
    doctor::{diagnose, verdict::Verdict},
};

use super::*;
use crate::tui::{action::ScreenId, fixture, frame::draw, message::Msg};

/// A console with a connection to the same nodes, which received the same answers.
fn live(cluster: &Cluster) -> App {
    let mut app = App::new(Context::new(
        fixture::healthy().display,
        true,
        fixture::utc(),
    ));
    app.link = fixture::link();
    let nodes = answers(cluster);
    for look in looks(cluster) {
        app.set_time(look.ms.into(), look.time);
        for picture in nodes.iter().filter_map(|node| node.cluster.clone()) {
            let picture = Box::new(picture);
            let interval_ms = 1_000;
            update(
                &mut app,
                Msg::Report(Report::ClusterState {
                    picture,
                    interval_ms,
                }),
            );
        }
        for (answer, node) in look.answers.into_iter().zip(&nodes) {
            update(&mut app, Msg::Report(Report::Events(node.events.clone())));
            update(&mut app, Msg::Report(Report::Node(Box::new(answer))));
        }
        update(&mut app, Msg::Second);
    }
    for node in nodes {
        if let Some(observations) = node.observations.map(Box::new) {
            let interval_ms = 2_000;
            update(
                &mut app,
                Msg::Report(Report::Observations {
                    observations,
                    interval_ms,
                }),
            );
        }
        if let Some(history) = node.history.map(Box::new) {
            update(&mut app, Msg::Report(Report::History(history)));
        }
    }
    app
}

/// The footer, and the rows above it.
fn drawn(app: &App) -> (String, String) {
    let area = Rect::new(0, 0, 120, 40);
    let mut buf = Buffer::empty(area);
    draw(&mut buf, area, app);
    let mut rows = buf.content.chunks(120).map(|row| {
        let cells = row.iter().map(ratatui::buffer::Cell::symbol);
        cells.collect::<String>() + "\n"
    });
    (rows.next_back().expect("a footer"), rows.collect())
}

fn press(app: &mut App, keys: &str) -> Vec<Effect> {
    let key = |letter| match letter {
        '\n' => KeyCode::Enter,
        '\x1b' => KeyCode::Esc,
        letter => KeyCode::Char(letter),
    };
    let keys = keys.chars().map(|letter| KeyEvent::from(key(letter)));
    keys.flat_map(|key| update(app, Msg::Key(key))).collect()
}

#[test]
fn an_opened_file_shows_what_the_console_showed() {
    let states: [fn() -> App; 6] = [
        fixture::healthy,
        fixture::one_dead,
        fixture::five_one_dead,
        fixture::two_dead,
        fixture::disagreeing,
        fixture::one_without_udp,
    ];
    for (n, state) in states.into_iter().enumerate() {
        let fixture = state();
        let file = bundle_of(&fixture.cluster).encode().expect("a file");
        let bundle = Bundle::decode(&*file).expect("valid");
        let (mut then, mut opened) = (live(&fixture.cluster), dashboard(&bundle, fixture.display));
        for screen in ScreenId::ALL {
            // `<` moves the cursor in time
            for keys in [screen.key().to_string(), "<".to_owned(), "\x1b".to_owned()] {
                press(&mut then, &keys);
                press(&mut opened, &keys);
                // a bundle has no keys and no reports of their load
                if matches!(screen, ScreenId::Data | ScreenId::Top) {
                    continue;
                }
                let ((_, then), (footer, now)) = (drawn(&then), drawn(&opened));
                assert_eq!(then, now, "state {n}, {screen:?} {keys:?}");
                assert!(footer.contains("FILE of 2026-11-22T12:04:31Z"), "{footer}");
            }
        }
    }
}

#[test]
fn the_findings_are_those_of_the_doctors_screen() {
    let bundle = bundle_of(&fixture::one_dead().cluster);
    assert!(
        bundle
            .findings
            .iter()
            .any(|f| f.code == ringmaster_ops::doctor::code::Code::MemberDead)
    );
    assert_eq!(bundle.verdict, Some(Verdict::Degraded));
    let app = dashboard(&bundle, fixture::healthy().display);
    let shown = diagnose(&app.cluster, &app.link, app.now_ms, app.utc);
    assert_eq!(shown, bundle.findings);
    assert_eq!(bundle.silent().len(), 1);
}

#[test]
fn nothing_is_asked_or_changed_from_a_file() {
    let bundle = bundle_of(&fixture::healthy().cluster);
    for keys in [
        ":get user:42\n",
        ":put user:42 1\n",
        ":del user:42\n",
        "5e",
        "5\n",
        "2R",
        "2D",
        ":leave node-2\n",
        ":standby node-2\n",
        ":start node-2\n",
        ":restart rolling\n\n",
        ":restart clean\n\n",
    ] {
        let mut app = dashboard(&bundle, fixture::healthy().display);
        assert_eq!(press(&mut app, keys), [], "{keys:?}");
        let (header, body) = drawn(&app);
        let is_refused = body.contains("this is a file") || header.contains("this is a file");
        assert!(is_refused, "{keys:?}\n{body}");
    }
}
