use super::*;
use crate::setup::{
    init::State,
    tokens::{self, Grant},
    update::Action,
};

const NODE_1: &str = "ring/nodes/node-1";
const SETTINGS: &str = "root/etc/ringd/ringd.toml";

fn settings(site: &Site, name: &str) -> toml::Table {
    site.read(name).parse().expect("valid")
}

fn add_token(site: &Site, file: &str, name: &str) {
    let grant = Grant {
        name: name.to_owned(),
        ..Grant::default()
    };
    tokens::create(&site.path(file), &grant).expect("added");
}

#[test]
fn a_machine_gets_files_that_only_root_changes_and_only_the_node_reads() {
    let site = Site::new();
    let done = site.install(NODE_1, false).expect("installed");
    assert!(done.is_first && done.kept_settings.is_empty(), "{done:?}");
    assert_eq!(
        settings(&site, SETTINGS),
        settings(&site, "ring/nodes/node-1/ringd/ringd.toml")
    );
    let tree = site.tree();
    for (name, mode) in [
        ("tls", 0o750),
        ("tls/tls.key", 0o640),
        ("keyring", 0o640),
        ("tokens.toml", 0o640),
    ] {
        let (_, of, has) = tree[&site.path("root/etc/ringd").join(name)].rights;
        assert_eq!((of, has & 0o777), (group(), mode), "{name}");
    }
    for (name, mode) in [
        ("config.toml", 0o644),
        ("console.token", 0o600),
        ("backup.token", 0o600),
    ] {
        assert_eq!(
            tree[&site.path("root/etc/ringmaster").join(name)].rights.2 & 0o777,
            mode,
            "{name}"
        );
    }
    assert_eq!(tree[&site.path("ring")].rights.2 & 0o777, 0o700);
    let on_machine = super::tree(&site.path("root"));
    for secret in [
        "ring/ca.key",
        "ring/admin.token",
        "ring/nodes/node-2/ringd/tls/tls.key",
    ] {
        let secret = site.read(secret).into_bytes();
        assert!(on_machine.values().all(|entry| entry.content != secret));
    }

    assert!(site.install(NODE_1, false).expect("again").files.is_empty());
    let again = site.init(&[(1, 1), (2, 2), (3, 3)], &[]).expect("again");
    assert!(
        again
            .nodes
            .iter()
            .all(|node| node.state == State::Unchanged)
    );
    assert_eq!(site.tree(), tree);
}

#[test]
fn a_replaced_machine_leaves_every_seed_list_and_the_settings_of_the_others_stay() {
    let site = Site::new();
    site.write(SETTINGS, &TEMPLATE.replace("/var/lib/ringd", "/srv/ringd"));
    site.install(NODE_1, false).expect("installed");
    site.append(SETTINGS, "\n[storage]   # ours\ncache_bytes = 1\n");
    let before = site.read(SETTINGS);

    let done = site.init(&[(2, 5)], &[]).expect("moved");
    let states: Vec<State> = done.nodes.iter().map(|node| node.state).collect();
    assert_eq!(states, [State::Updated, State::Moved, State::Updated]);
    let done = site.install(NODE_1, false).expect("updated");
    assert_eq!(done.kept_settings, ["data_dir"]);
    assert_eq!(
        site.read(SETTINGS),
        before.replace(
            "\"10.0.0.2:8081\", \"10.0.0.3:8081\"] ",
            "\"10.0.0.5:8081\", \"10.0.0.3:8081\"] "
        )
    );
    for (path, entry) in site.tree() {
        let text = String::from_utf8_lossy(&entry.content);
        let mut values = text
            .lines()
            .map(|line| line.split('#').next().unwrap_or_default());
        assert!(
            !values.any(|value| value.contains("10.0.0.2")),
            "{}",
            path.display()
        );
    }
}

#[test]
fn names_ports_and_zones_reach_the_settings_and_the_operators_own_hosts_stay() {
    let site = Site::empty();
    let mut request = site.request(&[(1, 1)], &[]);
    request.single = true;
    request.change.replication_factor = Some(5);
    request.change.nodes[0].1 = Machine {
        host: "db1.example.net".to_owned(),
        port: 9000,
        aliases: ["old.example.net", "10.0.0.1"].map(str::to_owned).into(),
        zone: Some("a".to_owned()),
    };
    init::run(&request, Timestamp::now()).expect("created");
    let file = "ring/nodes/node-1/ringd/ringd.toml";
    let has = |text: &str| {
        let found = settings(&site, file);
        for (key, value) in text.parse::<toml::Table>().expect("valid") {
            assert_eq!(found.get(&key), Some(&value), "{key}");
        }
    };
    has(
        "bind = '0.0.0.0'\nport = 9000\nadvertise = 'db1.example.net:9000'\nzone = 'a'\nreplication_factor = 5\n\
         allowed_hosts = ['old.example.net']\nseed_nodes = ['db1.example.net:9000']",
    );
    site.write(file, &site.read(file).replace("[\"old.", "[\"lb\", \"old."));
    site.init(&[(1, 7)], &[]).expect("moved");
    has("bind = '10.0.0.7'\nport = 8081\nzone = 'a'\nallowed_hosts = ['lb']");
    assert!(!settings(&site, file).contains_key("advertise"));
    site.refuses("node-2 has none", || site.init(&[(2, 2)], &[]));
    request.change.replication_factor = Some(3);
    site.refuses("cannot be changed", || {
        init::run(&request, Timestamp::now())
    });
}

#[test]
fn init_refuses_what_would_make_a_second_cluster_or_a_broken_one() {
    let site = Site::empty();
    site.refuses("has no cluster", || site.init(&[(4, 4)], &[]));
    site.refuses("has no cluster", || site.init(&[], &[]));
    site.refuses("would both be at", || site.init(&[(1, 1), (2, 1)], &[]));
    site.refuses("named twice", || site.init(&[(1, 1), (1, 2)], &[]));
    site.write("ring/config.toml", "# of another program");
    site.refuses("other files", || site.init(&[(1, 1), (2, 2)], &[]));

    let site = Site::new();
    site.refuses("would both be at", || site.init(&[(4, 2)], &[]));
    site.refuses("is no node", || site.init(&[], &[4]));
    site.refuses("needs a node", || site.init(&[], &[1, 2, 3]));
    for secret in [
        "ring/keyring",
        "ring/ca.crt",
        "ring/tokens.toml",
        "ring/backup.token",
        "ring/ca.key",
    ] {
        let content = site.read(secret);
        fs::remove_file(site.path(secret)).expect("removed");
        site.refuses("is missing", || site.init(&[(4, 4)], &[]));
        if secret == "ring/ca.key" {
            site.init(&[], &[3]).expect("the key may stay offline");
        }
        site.write(secret, &content);
    }
    site.write("ring/backup.token", "ringmaster_other\n");
    site.refuses("would refuse", || site.init(&[], &[]));
}

#[test]
fn the_secrets_of_a_cluster_that_exists_are_taken_over() {
    let (old, site) = (Site::new(), Site::empty());
    let brought = ["ring/ca.crt", "ring/ca.key", "ring/keyring"];
    for name in brought {
        site.write(name, &old.read(name));
    }
    add_token(&site, "ring/tokens.toml", "shop");
    let tokens = site.read("ring/tokens.toml");
    site.init(&[(1, 1), (2, 2)], &[]).expect("created");
    for name in brought {
        assert_eq!(site.read(name), old.read(name));
    }
    assert_eq!(
        site.read("ring/nodes/node-2/ringd/keyring"),
        old.read("ring/keyring")
    );
    assert!(
        site.read("ring/nodes/node-2/ringd/tokens.toml")
            .starts_with(&tokens)
    );
}

#[test]
fn install_refuses_another_node_or_cluster_and_a_file_that_was_changed_on_both_sides() {
    let site = Site::new();
    site.refuses("not a complete directory", || site.install("ring", false));
    site.install(NODE_1, false).expect("installed");
    site.refuses("settings of node-1", || {
        site.install("ring/nodes/node-2", false)
    });
    let other = Site::new();
    for source in [NODE_1, "ring/console"] {
        let source = other.path(source);
        site.refuses("another cluster", || {
            site.install(source.to_str().expect("UTF-8"), false)
        });
    }

    let tokens = "root/etc/ringd/tokens.toml";
    add_token(&site, tokens, "here");
    let changed = site.read(tokens);
    assert_eq!(
        site.install(NODE_1, false).expect("kept").files[0].action,
        Action::Kept
    );
    add_token(&site, "ring/tokens.toml", "there");
    site.init(&[], &[]).expect("copied");
    site.refuses("changed on this machine", || site.install(NODE_1, false));
    site.append(SETTINGS, "fanout = 4\n");
    let tuned = site.read(SETTINGS);
    site.install(NODE_1, true).expect("overwritten");
    assert_eq!(site.read(SETTINGS), tuned);
    assert_eq!(site.read(tokens), site.read("ring/tokens.toml"));
    assert_eq!(site.read("root/etc/ringd/tokens.toml.old"), changed);

    site.install("ring/nodes/node-2", true)
        .expect("overwritten");
    assert_eq!(
        site.read(SETTINGS),
        site.read("ring/nodes/node-2/ringd/ringd.toml")
    );
    assert_eq!(site.read("root/etc/ringd/ringd.toml.old"), tuned);

    site.write("root/etc/group", "");
    site.refuses("install the package", || site.install(NODE_1, true));
}

#[test]
fn tokens_that_are_created_at_once_are_all_there() {
    let site = Site::empty();
    std::thread::scope(|threads| {
        for n in 0..16 {
            let site = &site;
            threads.spawn(move || add_token(site, "tokens.toml", &format!("t{n}")));
        }
    });
    assert_eq!(settings(&site, "tokens.toml").len(), 16);
}

#[test]
fn a_replaced_file_keeps_its_access_control_list_and_a_link_to_it() {
    use rustix::fs::{XattrFlags, getxattr, setxattr};
    const ACL: &str = "system.posix_acl_access";
    let site = Site::empty();
    site.write("real/tokens.toml", "");
    std::os::unix::fs::symlink("real/tokens.toml", site.path("link")).expect("linked");
    // version 2; the owner, user 4243, the group, the mask, the others
    let entries = [
        (1u16, 6u16, u32::MAX),
        (2, 4, 4243),
        (4, 0, u32::MAX),
        (16, 4, u32::MAX),
        (32, 0, u32::MAX),
    ];
    let mut acl = 2u32.to_le_bytes().to_vec();
    for (tag, rights, id) in entries {
        acl.extend(
            [
                &tag.to_le_bytes()[..],
                &rights.to_le_bytes(),
                &id.to_le_bytes(),
            ]
            .concat(),
        );
    }
    let file = site.path("real/tokens.toml");
    let has_acl = setxattr(&file, ACL, &acl, XattrFlags::empty()).is_ok();
    add_token(&site, "link", "a");
    assert!(site.path("link").is_symlink() && site.read("real/tokens.toml").starts_with("[a]"));
    let mut after = [0; 64];
    let length = getxattr(&file, ACL, &mut after[..]).ok();
    assert_eq!(
        length.map(|length| &after[..length]),
        has_acl.then_some(&acl[..])
    );
}
