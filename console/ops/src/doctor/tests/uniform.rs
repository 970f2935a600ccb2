//! What must be equal on all nodes.

use super::*;
use crate::doctor::code::Check;

/// Sets what each node reports; an empty value is not reported.
fn report(scene: &mut Scene, name: &str, values: [&str; 3]) {
    for (node, value) in ["node-1", "node-2", "node-3"].into_iter().zip(values) {
        change_status(scene, node, |s| {
            let entry = (!value.is_empty()).then(|| (name.to_owned(), value.to_owned()));
            s.node.uniform.extend(entry);
        });
    }
}

fn reporting(name: &str, values: [&str; 3]) -> Scene {
    let mut scene = fixture::healthy();
    report(&mut scene, name, values);
    scene
}

#[test]
fn the_node_and_the_token_that_differ_are_named() {
    let usual = "admin:11 shop:22";
    let found = findings(&reporting(
        "tokens",
        [usual, usual, "admin:11 old:33 shop:44"],
    ));
    assert_eq!(found[0].title, "The tokens differ on node-3");
    assert_eq!(
        found[0].evidence,
        [
            "token old is on node-3, but not on node-1 and node-2",
            "token shop has a different secret, permission or expiry on node-3"
        ]
    );
    assert_eq!(found[0].severity, Severity::Warning);
    assert_eq!(found[0].check(), Some(Check::SettingsAgree));

    let many = findings(&reporting("tokens", ["*:11", usual, ""]));
    assert_eq!(many[0].title, "The tokens differ on node-1 and node-2");
    assert_eq!(many[0].evidence[0], "one set of tokens on node-1");
}

#[test]
fn cas_and_gossip_keys_are_named_by_fingerprint() {
    for (name, item) in [("trusted_cas", "CA"), ("gossip_keys", "key")] {
        let found = findings(&reporting(name, ["aa bb", "aa", "aa bb"]));
        assert_eq!(found[0].code, Code::AccessDiffers);
        let line = format!("{item} bb is on node-1 and node-3, but not on node-2");
        assert_eq!(found[0].evidence, [line]);
    }
}

#[test]
fn a_node_that_reports_nothing_or_is_in_another_cluster_does_not_differ() {
    assert_eq!(codes(&reporting("gossip_keys", ["aa", "aa", ""])), []);
    let mut scene = reporting("gossip_keys", ["aa", "aa", "bb"]);
    change_status(&mut scene, "node-3", |s| {
        s.cluster.cluster_id = "other".to_owned();
    });
    assert_eq!(codes(&scene), [Code::SplitBrain]);
}

#[test]
fn a_setting_from_a_flag_needs_more_than_a_rolling_restart() {
    let mut scene = reporting("limits.value_bytes", ["2048", "2048", "1024"]);
    let found = findings(&scene);
    assert_eq!(
        found[0].title,
        "The setting limits.value_bytes differs on node-3"
    );
    let values = "limits.value_bytes is 1024 on node-3; 2048 on node-1 and node-2";
    assert_eq!(found[0].evidence, [values]);
    assert_eq!(
        found[0].operations().next(),
        None,
        "a restart cures nothing"
    );
    change_status(&mut scene, "node-3", |s| {
        s.node.start_flags = vec!["--limits-value-bytes=1024".to_owned()];
    });
    let first = &findings(&scene)[0].fix[0];
    assert!(
        first.starts_with("On node-3, --limits-value-bytes or"),
        "{first}"
    );
}

#[test]
fn a_difference_that_the_config_files_end_is_a_consequence_of_the_missing_restart() {
    let mut scene = reporting("limits.value_bytes", ["2048", "2048", "1024"]);
    change_status(&mut scene, "node-3", |s| {
        s.node.config_file.get_or_insert_default().changed = vec!["limits.value_bytes".into()];
    });
    let differ = &findings(&scene)[0];
    assert_eq!(differ.consequence_of, Some(Code::SettingsNotApplied));
    assert_eq!(differ.fix[1..], ["$ ringmaster restart --rolling"]);
}

#[test]
fn settings_may_differ_during_a_restart() {
    let mut scene = fixture::clean_restart();
    report(&mut scene, "limits.value_bytes", ["1", "2", "3"]);
    assert_eq!(codes(&scene), [Code::RestartUnderWay, Code::SettingsDiffer]);
    assert_eq!(findings(&scene)[1].severity, Severity::Info);
}
