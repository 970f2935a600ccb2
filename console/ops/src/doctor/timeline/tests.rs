//! The timeline of what real nodes reported, and of lines in their format.

use super::*;
use crate::{
    cluster::{Cluster, LinkState},
    fixture::{self, NOW_MS, id, recorded, utc},
};

fn entries_in(cluster: &Cluster, events: &[Event]) -> Vec<Entry> {
    fold(events, [], &Present::of(cluster, NOW_MS, utc(), None))
}

/// As a healthy cluster of three shows them.
fn entries(events: &[Event]) -> Vec<Entry> {
    entries_in(&fixture::healthy().cluster, events)
}

fn scene(name: &str) -> Vec<Event> {
    recorded::events(&[name])
}

fn lines(text: &str) -> Vec<Event> {
    let lines = (1..).zip(text.trim().lines());
    lines
        .map(|(seq, line)| recorded::parse(seq, line.trim()))
        .collect()
}

/// Oldest first.
fn said(entries: &[Entry]) -> Vec<String> {
    let line = |entry: &Entry| format!("{:?}: {}", entry.state, entry.sentence);
    entries.iter().rev().map(line).collect()
}

fn steps(entry: &Entry) -> Vec<&str> {
    entry.steps.iter().map(|step| step.text.as_str()).collect()
}

#[test]
fn each_incident_is_one_line() {
    let all = entries(&recorded::events(&[]));
    let expected = [
        "Done: node-1 founded the cluster",
        "Done: node-2 and node-3 joined, 256 partitions copied",
        "Well: node-3 is back after 11 s, has caught up",
        "Well: node-2 is back after 4.3 s, has caught up",
        "Well: node-3 was suspected for 0.6 s",
        "Well: node-2 is back after 17 s",
        "Well: Quorum was lost for 10 s",
        "Well: node-3 is back after 13 s",
        "Done: Rolling restart of 3 nodes, 6.9 s",
        "Done: Clean restart of 3 nodes, 0.3 s",
        "Done: node-4 joined, 192 partitions copied",
        "Done: node-4 left, 192 partitions handed over",
        "Well: node-2 was drained for 3.0 s",
    ];
    assert_eq!(said(&all), expected);
    let rolling = &all[4];
    assert_eq!(rolling.count(), scene("rolling").len());
    assert_eq!(rolling.by.as_deref(), Some("ada@ops"));
}

#[test]
fn a_named_procedure_takes_only_what_it_caused_however_late() {
    let with = |more| {
        let mut events = recorded::events(&["clean"]);
        events.extend(lines(more));
        entries(&events).len()
    };
    let unrelated = "134500 node-1 info CERTIFICATE_LOADED - - loaded";
    assert_eq!(with(unrelated), 2);
    let late = "200000 node-1 info HINTS_REPLAYED node-2 dbeb8b3a38e8b518871ab4752e3772ee replayed 1 hint to node-2";
    assert_eq!(with(late), 1);
}

/// The console joins at any time, and drops the oldest reports.
#[test]
fn every_report_is_in_one_entry_wherever_the_list_begins_or_ends() {
    let events = recorded::events(&[]);
    for cut in 0..events.len() {
        for part in [&events[..cut], &events[cut..]] {
            let all = entries(part);
            let mut found: Vec<u64> = all.iter().flat_map(Entry::reports).map(|r| r.seq).collect();
            found.sort_unstable();
            assert!(found.iter().eq(part.iter().map(|r| &r.seq)), "cut at {cut}");
        }
    }
}

#[test]
fn the_order_of_arrival_does_not_matter() {
    let mut events = recorded::events(&[]);
    let in_order = entries(&events);
    events.reverse();
    assert_eq!(entries(&events), in_order);
}

#[test]
fn a_death_is_trouble_only_while_it_lasts() {
    let until_hints = &scene("kill")[..3];
    let dead = entries_in(&fixture::one_dead().cluster, until_hints);
    assert_eq!(said(&dead), ["Error: node-3 died"]);
    let expected = ["node-1 keeps hints for it", "no answer to node-1 for 1.1 s"];
    assert_eq!(steps(&dead[0]), expected);
    assert_eq!(
        said(&entries(until_hints)),
        ["Note: node-3 was marked dead"]
    );
    let back = entries(&scene("kill"));
    assert!(back[0].contains(&dead[0].anchor()), "the selection stays");
    assert_eq!(back[0].severity(), Severity::Error);
}

#[test]
fn two_deaths_and_the_lost_quorum_are_three_lines() {
    let all = entries_in(&fixture::two_dead().cluster, &scene("two_dead")[..4]);
    let expected = [
        "Error: node-2 died",
        "Error: node-3 died",
        "Error: Quorum is lost",
    ];
    assert_eq!(said(&all), expected);
}

/// The processes that saw the loss have ended, so none of them reports its end.
#[test]
fn a_loss_of_quorum_in_a_clean_restart_is_not_taken_for_a_later_one() {
    let mut events = recorded::events(&["clean"]);
    events.extend(lines(
        "134425 node-3 error QUORUM_LOST - dbeb8b3a38e8b518871ab4752e3772ee no quorum for 256 of 256 partitions
         150000 node-1 error QUORUM_LOST - - no quorum for 256 of 256 partitions",
    ));
    let expected = [
        "Well: Quorum was lost for 0.1 s during a restart",
        "Done: Clean restart of 3 nodes, 0.3 s",
        "Error: Quorum is lost",
    ];
    assert_eq!(
        said(&entries_in(&fixture::two_dead().cluster, &events)),
        expected
    );
}

fn outages(cluster: &Cluster, text: &str) -> Vec<String> {
    let mut all = entries_in(cluster, &lines(text));
    all.retain(|entry| entry.severity() == Severity::Error);
    said(&all)
}

#[test]
fn an_outage_is_one_line_with_its_length_although_its_reporters_restart() {
    let lost = "error QUORUM_LOST - - no quorum for 256 of 256 partitions";
    let (healthy, dead) = (fixture::healthy().cluster, fixture::two_dead().cluster);
    let start = r#"95900 node-1 info LIFECYCLE_CHANGED node-1 - joins | {"lifecycle":"joining"}
                 96000 node-1 info NODE_STARTED node-1 - runs"#;
    let restarted = format!("0 node-1 {lost}\n{start}");
    assert_eq!(outages(&dead, &restarted), ["Error: Quorum is lost"]);
    let serves = r#"97000 node-1 info LIFECYCLE_CHANGED node-1 - serves | {"lifecycle":"serving"}"#;
    let at_once = format!("{restarted}\n{serves}");
    assert_eq!(
        outages(&healthy, &at_once),
        ["Well: Quorum was lost for 1m 37s"]
    );
    assert_eq!(outages(&dead, &at_once), outages(&healthy, &at_once));
    let again = format!("98000 node-1 {lost}\n100000 node-1 info QUORUM_REGAINED - - regained");
    let slowly = format!("{restarted}\n{again}");
    assert_eq!(
        outages(&healthy, &slowly),
        ["Well: Quorum was lost for 1m 40s"]
    );
    let power_cut = format!("{start}\n{again}");
    assert_eq!(
        outages(&healthy, &power_cut),
        ["Well: Quorum was lost until 2.0 s after the start of node-1"]
    );
}

#[test]
fn events_with_fields_need_no_message() {
    let mut events = recorded::events(&[]);
    let expected = said(&entries(&events));
    for event in &mut events {
        event.message.clear();
    }
    assert_eq!(said(&entries(&events)), expected);
}

#[test]
fn a_stored_event_without_its_fields_shows_its_message() {
    let mut events = scene("leave");
    events.retain(|event| event.code == ringmaster_shared::event::EventCode::RingChanged);
    for event in &mut events {
        event.details = serde_json::Value::Null;
    }
    let all = said(&entries(&events));
    assert!(all.concat().contains("epoch 10: node-4 left"), "{all:?}");
}

#[test]
fn a_moment_shows_what_was_known_then() {
    let events = scene("rolling");
    let second_stop = events
        .iter()
        .filter(|e| e.message.contains("draining"))
        .nth(1);
    let until = second_stop.expect("recorded").time + jiff::SignedDuration::from_millis(100);
    let present = Present::of(&fixture::healthy().cluster, NOW_MS, utc(), Some(until));
    let then = fold(&events, [], &present);
    assert_eq!(said(&then), ["UnderWay: Rolling restart, node 2 of 3"]);
}

#[test]
fn a_node_that_starts_for_the_first_time_is_no_part_of_a_restart() {
    let mut events = scene("rolling");
    let started = events
        .iter()
        .rfind(|event| event.code == ringmaster_shared::event::EventCode::NodeStarted);
    let mut new = started.expect("recorded").clone();
    (new.reporter, new.subject) = (id("node-4"), None);
    events.push(new);
    let all = said(&entries(&events));
    assert!(
        all.iter()
            .any(|line| line == "Done: Rolling restart of 3 nodes, 6.9 s"),
        "{all:?}"
    );
}

#[test]
fn an_error_is_not_hidden_in_a_restart() {
    let mut events = scene("rolling");
    events.extend(lines(
        "118600 node-3 error TABLE_DAMAGED - - 2 records cannot be read",
    ));
    let expected = [
        "Error: node-3 found damaged records",
        "Done: Rolling restart of 3 nodes, 6.9 s",
    ];
    assert_eq!(said(&entries(&events)), expected);
}

#[test]
fn a_restart_without_its_end_is_not_called_done() {
    let events = scene("rolling");
    assert_eq!(
        said(&entries(&events[..20])),
        ["Note: Rolling restart of 3 nodes began"]
    );
}

#[test]
fn many_nodes_that_join_together_are_counted() {
    let changed = concat!(
        "0 node-1 info RING_CHANGED - - any text | ",
        r#"{"epoch":4,"kind":"join","summary":"","joining":["node-1","node-2","node-3"],"partitions":256}"#
    );
    assert_eq!(
        said(&entries(&lines(changed))),
        ["Done: 3 nodes joined, 256 partitions copied"]
    );
}

#[test]
fn a_node_sees_its_own_part() {
    let all = entries(&recorded::events(&["kill", "stop", "rolling", "join"]));
    let expected = [
        "Well: node-3 is back after 11 s, has caught up",
        "Done: Restarted in 0.2 s",
    ];
    assert_eq!(said(&of_node(&all, &id("node-3"), 9)), expected);
}

#[test]
fn one_code_of_several_nodes_within_a_minute_is_one_line() {
    let events = lines(
        "0 node-1 info CERTIFICATE_LOADED - - loaded
         20000 node-2 info CERTIFICATE_LOADED - - loaded
         40000 node-3 info CERTIFICATE_LOADED - - loaded
         70000 node-1 info CERTIFICATE_LOADED - - loaded",
    );
    let expected = [
        "Note: New certificates on all 3 nodes",
        "Note: New certificate on node-1",
    ];
    assert_eq!(said(&entries(&events)), expected);
}

#[test]
fn an_unknown_code_shows_its_message_as_text() {
    let all = entries(&lines("0 node-1 info OF_A_NEWER_NODE - - a\u{1b}[2Jb"));
    assert_eq!(said(&all), [r"Note: node-1: a\u001b[2Jb"]);
    assert!(!steps(&all[0]).concat().contains('\u{1b}'));
}

#[test]
fn a_first_connection_has_no_previous_state() {
    let message = |from, lasted_ms| {
        let change = LinkChange {
            at: utc(),
            from,
            to: LinkState::Connected,
            lasted_ms,
            endpoint: Some("localhost:8081".to_owned()),
        };
        change.message()
    };
    assert_eq!(message(None, 30), "Connected at localhost:8081");
    let waited = "Connected at localhost:8081, after trying for 1m 04s";
    assert_eq!(message(None, 64_000), waited);
    let back = "Connected at localhost:8081, previously Disconnected for 1m 04s";
    assert_eq!(message(Some(LinkState::Disconnected), 64_000), back);
}
