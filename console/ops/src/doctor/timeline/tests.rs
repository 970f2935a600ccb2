//! The timeline of what real nodes reported, and of lines in their format.

use super::*;
use crate::{
    cluster::{Cluster, LinkState},
    fixture::{
        self, NOW_MS, id,
        recorded::{self, CURRENT, RELEASED},
        utc,
    },
};

const RECORDINGS: [&str; 2] = [RELEASED, CURRENT];

fn entries_in(cluster: &Cluster, events: &[Event]) -> Vec<Entry> {
    fold(events, [], &Present::of(cluster, NOW_MS, utc(), None))
}

/// As a healthy cluster of three shows them.
fn entries(events: &[Event]) -> Vec<Entry> {
    entries_in(&fixture::healthy().cluster, events)
}

fn scene(name: &str) -> Vec<Event> {
    recorded::events(RELEASED, &[name])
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
fn each_incident_of_released_nodes_is_one_line() {
    let all = entries(&recorded::events(RELEASED, &[]));
    let expected = [
        "Done: node-1 founded the cluster",
        "Done: node-2 and node-3 joined, 256 partitions copied",
        "Well: node-3 is back after 11 s, has caught up",
        "Well: node-2 is back after 4.6 s, has caught up",
        "Well: node-3 was suspected for 0.7 s",
        "Well: node-2 is back after 17 s",
        "Well: Quorum was lost for 10 s",
        "Well: node-3 is back after 13 s",
        "Done: Rolling restart of 3 nodes, 1.6 s",
        "Done: Clean restart of 3 nodes, 2.8 s",
        "Done: node-4 joined, 192 partitions copied",
        "Done: node-4 left, 192 partitions handed over",
    ];
    assert_eq!(said(&all), expected);
    let rolling = &all[3];
    assert_eq!(rolling.count(), scene("rolling").len());
    assert_eq!(rolling.by.as_deref(), Some("ada@ops"));
}

#[test]
fn each_procedure_of_current_nodes_is_one_line() {
    let all = said(&entries(&recorded::events(CURRENT, &[])));
    let expected = [
        "Done: Rolling restart of 3 nodes, 2.2 s",
        "Done: Clean restart of 3 nodes, 1.2 s",
        "Done: node-4 joined, 192 partitions copied",
        "Done: node-4 left, 192 partitions handed over",
        "Well: node-2 was drained for 3.1 s",
    ];
    assert_eq!(all, expected);
}

#[test]
fn a_named_procedure_takes_only_what_it_caused_however_late() {
    let with = |recording, more| {
        let mut events = recorded::events(recording, &["clean"]);
        events.extend(lines(more));
        entries(&events).len()
    };
    let unrelated = "136000 node-1 info CERTIFICATE_LOADED - - loaded";
    assert_eq!(with(RELEASED, unrelated), 1, "by time");
    assert_eq!(with(CURRENT, unrelated), 2);
    let late = "200000 node-1 info HINTS_REPLAYED node-2 ba8ac467 replayed 1 hint to node-2";
    assert_eq!(with(CURRENT, late), 1);
}

/// The console joins at any time, and drops the oldest reports.
#[test]
fn every_report_is_in_one_entry_wherever_the_list_begins_or_ends() {
    for recording in RECORDINGS {
        let events = recorded::events(recording, &[]);
        for cut in 0..events.len() {
            for part in [&events[..cut], &events[cut..]] {
                let all = entries(part);
                let mut found: Vec<u64> =
                    all.iter().flat_map(Entry::reports).map(|r| r.seq).collect();
                found.sort_unstable();
                assert!(found.iter().eq(part.iter().map(|r| &r.seq)), "cut at {cut}");
            }
        }
    }
}

#[test]
fn the_order_of_arrival_does_not_matter() {
    let mut events = recorded::events(RELEASED, &[]);
    let in_order = entries(&events);
    events.reverse();
    assert_eq!(entries(&events), in_order);
}

#[test]
fn a_death_is_trouble_only_while_it_lasts() {
    let until_hints = &scene("kill")[..3];
    let dead = entries_in(&fixture::one_dead().cluster, until_hints);
    assert_eq!(said(&dead), ["Error: node-3 died"]);
    let expected = ["node-1 keeps hints for it", "no answer to node-2 for 3.3 s"];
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
    let mut events = recorded::events(CURRENT, &["clean"]);
    events.extend(lines(
        "135380 node-3 error QUORUM_LOST - ba8ac467 no quorum for 256 of 256 partitions
         150000 node-1 error QUORUM_LOST - - no quorum for 256 of 256 partitions",
    ));
    let expected = [
        "Well: Quorum was lost for 0.7 s during a restart",
        "Done: Clean restart of 3 nodes, 1.2 s",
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
    let start = "95900 node-1 info LIFECYCLE_CHANGED node-1 - node-1 is joining
                 96000 node-1 info NODE_STARTED node-1 - runs";
    let restarted = format!("0 node-1 {lost}\n{start}");
    assert_eq!(outages(&dead, &restarted), ["Error: Quorum is lost"]);
    let at_once =
        format!("{restarted}\n97000 node-1 info LIFECYCLE_CHANGED node-1 - node-1 is serving");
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
        ["Well: Quorum was lost for at least 2.0 s"]
    );
}

#[test]
fn a_restart_of_nodes_that_name_no_last_step_is_done() {
    let mut events = scene("clean");
    for event in &mut events {
        event.message = event.message.replace(", after: verify", "");
    }
    assert_eq!(
        said(&entries(&events)),
        ["Done: Clean restart of 3 nodes, 2.8 s"]
    );
}

#[test]
fn events_with_fields_need_no_message() {
    for recording in RECORDINGS {
        let mut events = recorded::events(recording, &[]);
        let expected = said(&entries(&events));
        for event in &mut events {
            if let Some(details) = crate::cluster::messages::details(event) {
                event.details = details.to_fields().1;
            }
            event.message.clear();
        }
        assert_eq!(said(&entries(&events)), expected);
    }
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
            .any(|line| line == "Done: Rolling restart of 3 nodes, 1.6 s"),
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
        "Done: Rolling restart of 3 nodes, 1.6 s",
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
    let changed = "0 node-1 info RING_CHANGED - - epoch 4: node-1, node-2 and node-3 joined, 256 partitions moved";
    assert_eq!(
        said(&entries(&lines(changed))),
        ["Done: 3 nodes joined, 256 partitions copied"]
    );
}

#[test]
fn a_node_sees_its_own_part() {
    let all = entries(&recorded::events(
        RELEASED,
        &["kill", "stop", "rolling", "join"],
    ));
    let expected = [
        "Well: node-3 is back after 11 s, has caught up",
        "Done: Restarted in 0.4 s",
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
