//! The cursor in time of graphs and events.

use super::*;

#[test]
fn the_cursor_moves_within_the_last_hour_and_back_to_now() {
    let mut app = app();
    let latest = app.latest_step();
    assert_eq!(typed(&mut app, ",,."), []);
    assert_eq!(app.moment, Some(latest - 1));
    typed(&mut app, "<");
    assert_eq!(app.moment, Some(latest - 13));
    typed(&mut app, ">>");
    assert_eq!(app.moment, None, "live again");
    typed(&mut app, &"<".repeat(100));
    assert_eq!(app.moment, Some(latest - 719), "the oldest that is kept");
    press(&mut app, KeyCode::Esc);
    assert_eq!((app.moment, app.screen), (None, ScreenId::Overview));
}

#[test]
fn screens_without_graphs_and_events_leave_the_cursor_alone() {
    let mut app = app();
    typed(&mut app, ",");
    let moment = app.moment;
    assert!(moment.is_some());
    typed(&mut app, "4,");
    assert_eq!((app.moment, app.screen), (moment, ScreenId::Ring));
    press(&mut app, KeyCode::Esc);
    assert_eq!((app.moment, app.screen), (moment, ScreenId::Overview));
}
