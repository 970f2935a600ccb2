//! Reading the log of a node.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ringmaster_ops::cluster::Report;

use crate::tui::{
    app::{App, update},
    fixture::{self, address},
    message::{Effect, Msg},
};

fn key(letter: char) -> Msg {
    Msg::Key(KeyEvent::new(KeyCode::Char(letter), KeyModifiers::NONE))
}

/// The requests for log lines after a message: endpoint and last line.
fn log_requests(app: &mut App, msg: Msg) -> Vec<(String, Option<u64>)> {
    let effects = update(app, msg).into_iter();
    let requests = effects.filter_map(|effect| match effect {
        Effect::Log { target, after } => Some((target.address, after)),
        _ => None,
    });
    requests.collect()
}

#[test]
fn the_log_of_the_selected_node_is_followed_while_it_is_open() {
    let mut app = fixture::healthy();
    assert_eq!(log_requests(&mut app, Msg::Second), []);
    assert_eq!(log_requests(&mut app, key('l')), [(address(0), Some(4))]);
    assert_eq!(log_requests(&mut app, key('n')), [(address(1), None)]);
    assert_eq!(log_requests(&mut app, Msg::Second), [(address(1), None)]);
    let refused = Err("404 not found".to_owned());
    let answer = Report::Log(fixture::id("node-2"), refused);
    assert_eq!(log_requests(&mut app, Msg::Report(answer)), []);
    assert_eq!(log_requests(&mut app, key('1')), []);
    assert_eq!(log_requests(&mut app, Msg::Second), []);
}
