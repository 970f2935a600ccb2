//! `settings.toml`, beside the edits in the directories of the nodes.

use super::*;
use crate::setup::settings::Settings;

const SHARED: &str = "ring/settings.toml";

fn file(number: u8) -> String {
    format!("ring/nodes/node-{number}/ringd/ringd.toml")
}

fn limit(size: &str) -> String {
    format!("\n[limits]\nvalue_bytes = \"{size}\"\n")
}

/// `limits.value_bytes` of the first nodes.
fn limits(site: &Site, nodes: u8) -> Vec<String> {
    let of = |number| {
        let table: toml::Table = site.read(&file(number)).parse().expect("valid");
        let value = table
            .get("limits")
            .and_then(|limits| limits.get("value_bytes")?.as_str());
        value.unwrap_or("-").to_owned()
    };
    (1..=nodes).map(of).collect()
}

#[test]
fn every_node_follows_the_shared_value_unless_it_has_its_own() {
    let site = Site::new();
    let share = |text: &str| {
        site.write(SHARED, text);
        site.init(&[], &[]).expect("merged")
    };
    site.append(&file(2), &limit("9MiB"));
    let done = share(&limit("4MiB"));
    assert_eq!(limits(&site, 3), ["4MiB", "9MiB", "4MiB"]);
    assert_eq!(done.kept.len(), 1);
    assert_eq!(done.kept[0].kept, ["limits.value_bytes"]);
    site.install("ring/nodes/node-1", false).expect("installed");

    site.init(&[(4, 4)], &[]).expect("added");
    share("\u{feff}\"limits.value_bytes\" = '5MiB'\r\n");
    assert_eq!(limits(&site, 4), ["5MiB", "9MiB", "5MiB", "5MiB"]);
    assert!(
        site.install("ring/nodes/node-1", false)
            .expect("installed")
            .needs_restart
    );
    assert!(site.read("root/etc/ringd/ringd.toml").contains("5MiB"));
    // the shared values are remembered apart from the source
    assert!(
        !site
            .read("ring/nodes/node-1/ringd/.ringd.toml.source")
            .contains("limits")
    );

    site.write(
        &file(2),
        &site.read(&file(2)).replace("value_bytes", "# value_bytes"),
    );
    site.write(&file(3), &site.read(&file(3)).replace("5MiB", "1MiB"));
    share(&limit("5MiB"));
    assert_eq!(limits(&site, 4), ["5MiB", "5MiB", "1MiB", "5MiB"]);
    share("");
    assert_eq!(limits(&site, 4), ["-", "-", "1MiB", "-"]);
}

#[test]
fn the_edits_of_all_other_nodes_are_named_and_not_copied() {
    let site = Site::new();
    for number in 1..=3 {
        site.append(
            &file(number),
            &format!("{}requests = {number}00\n", limit("4MiB")),
        );
    }
    let lines = site.init(&[(4, 4)], &[]).expect("added").unshared_settings;
    assert_eq!(lines, limit("4MiB").trim_start());
    // as a script does for each new node
    site.append(&file(4), &limit("4MiB"));

    site.append(SHARED, &lines);
    let done = site.init(&[], &[]).expect("merged");
    assert!(
        done.nodes
            .iter()
            .all(|node| node.state == init::State::Unchanged)
    );
    assert_eq!(
        site.init(&[(5, 5)], &[]).expect("added").unshared_settings,
        ""
    );
    site.write(SHARED, &limit("2MiB"));
    site.init(&[], &[]).expect("merged");
    assert_eq!(limits(&site, 5), ["2MiB"; 5]);
}

#[test]
fn unknown_settings_and_all_that_init_writes_are_refused() {
    let site = Site::empty();
    let mut request = site.request(&[(1, 1)], &[]);
    request.single = true;
    (request.change.redis_port, request.change.replication_factor) = (Some(6379), Some(1));
    let node = &mut request.change.nodes[0];
    (node.host, node.zone) = ("db".to_owned(), Some("a".to_owned()));
    node.aliases = Some(vec!["ring".to_owned()]);
    init::run(&request, Timestamp::now()).expect("created");
    let written = Settings::parse(site.read(&file(1)).as_bytes()).expect("valid");
    let written = written
        .values
        .into_keys()
        .map(|key| (key.join("."), "cannot be shared"));
    let others = [
        ("seed_node", "cannot be shared"),
        ("limits.value_byte", "did you mean limits.value_bytes?"),
        ("limits.log_level", "above the first section"),
        ("value_bytes", "below [limits]"),
    ];
    for (key, why) in written.chain(others.map(|(key, why)| (key.to_owned(), why))) {
        site.write(SHARED, &format!("{key} = 'x'"));
        site.refuses(why, || site.init(&[], &[]));
    }
    site.write(SHARED, &limit("4MiB").repeat(2));
    site.refuses("settings.toml: line 5: duplicate key", || {
        site.init(&[], &[])
    });
}
