//! Reports of a node that runs an earlier release.

use super::*;

#[test]
fn tombstones_that_only_an_older_node_reports_wait_for_the_upgrade() {
    for (reporter, others, repairs) in [
        ("0.6.0", "0.6.0", true),
        ("0.6.0", "0.7.0", false),
        ("0.6.0", "0.60.0", false),
        ("0.7.0", "0.6.0", true),
    ] {
        let mut scene = fixture::healthy();
        add_event(&mut scene, EventCode::TombstonesBlocked);
        for node in ["node-1", "node-3"] {
            change_status(&mut scene, node, |s| s.node.version = others.to_owned());
        }
        change_status(&mut scene, "node-2", |s| {
            s.node.version = reporter.to_owned();
            s.storage.tombstones_wait_for = vec![id("node-3")];
        });
        let found = findings(&scene);
        let blocked = found.iter().find(|f| f.code == Code::TombstonesBlocked);
        let commands = blocked.expect("a finding").commands();
        let proposes = commands.iter().any(|line| line.contains("repair"));
        assert_eq!(proposes, repairs, "{reporter} beside {others}");
    }
}

#[test]
fn quick_restarts_of_an_older_node_are_no_wrong_clock() {
    for (seconds, expected) in [(1, vec![]), (3600, vec![Code::ClockSkew])] {
        let message = format!(
            "the members know an earlier process of node-2 with a generation {seconds} s ahead of this one"
        );
        let event = fixture::event(
            60,
            EventCode::ClockSkew,
            Severity::Warning,
            "node-2",
            &message,
        );
        let mut scene = fixture::healthy();
        scene.cluster.events.push_back(event);
        assert_eq!(codes(&scene), expected);
    }
}
