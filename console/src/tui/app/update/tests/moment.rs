//! The cursor in time of graphs and events.

use super::*;
use crate::tui::message::{Request, top};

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

#[test]
fn top_asks_for_a_period_with_the_burst_at_every_offset() {
    use ringmaster_shared::load_history::{LoadHistory, LoadSample};

    const START_S: u64 = 1_800_000_000;
    let mut app = app();
    for (length, offset) in
        (3..=30_u64).flat_map(|length| (0..10_u64).map(move |offset| (length, offset)))
    {
        let burst = START_S + 20 + offset..START_S + 20 + offset + length;
        let in_ten_seconds_before =
            |end: u64| (end - 10..end).filter(|s| burst.contains(s)).count() as u32;
        let sample = |step: u64| {
            Some(LoadSample {
                gets_per_s: 100 * in_ten_seconds_before(START_S + 5 * step),
                ..LoadSample::default()
            })
        };
        for node in app.ctx.cluster.nodes.values_mut() {
            node.load_history = LoadHistory::new(START_S, (0..20).map(sample));
        }
        app.ctx.moment = None;
        let asked = typed(&mut app, "9p")
            .into_iter()
            .find_map(|effect| match effect {
                Effect::Request(Request {
                    op: Op::Top(top::Request::Load(query)),
                    ..
                }) => query.at,
                _ => None,
            });
        let period_end = asked.expect("a time").as_second().cast_unsigned() / 10 * 10 + 10;
        assert!(
            u64::from(in_ten_seconds_before(period_end)) * 2 >= length.min(10),
            "{length} s at {offset}"
        );
    }
}
