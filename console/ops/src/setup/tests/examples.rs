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
    assert!(
        done.is_first && done.files.iter().all(|file| file.kept.is_empty()),
        "{done:?}"
    );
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
    assert_eq!(done.files[0].kept, ["data_dir"]);
    assert!(!done.needs_restart);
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
fn names_ports_and_zones_reach_the_machine_and_stay_when_a_node_is_named_again() {
    let site = Site::empty();
    let mut request = site.request(&[(1, 1)], &[]);
    request.single = true;
    request.change.replication_factor = Some(5);
    request.change.nodes[0] = NamedNode {
        id: id(1),
        host: "db1.example.net".to_owned(),
        port: Some(9000),
        aliases: Some(["lb.example.net", "10.0.0.1"].map(str::to_owned).into()),
        zone: Some("a".to_owned()),
    };
    init::run(&request, Timestamp::now()).expect("created");
    let installs = |text: &str| {
        let done = site.install(NODE_1, false).expect("installed");
        let found = settings(&site, SETTINGS);
        for (key, value) in text.parse::<toml::Table>().expect("valid") {
            assert_eq!(found.get(&key), Some(&value), "{key}");
        }
        done.needs_restart
    };
    installs(
        "bind = '0.0.0.0'\nport = 9000\nadvertise = 'db1.example.net:9000'\nzone = 'a'\nreplication_factor = 5\n\
         allowed_hosts = ['lb.example.net']\nseed_nodes = ['db1.example.net:9000']",
    );
    site.append(
        "ring/nodes/node-1/ringd/ringd.toml",
        "[limits]\nfeeds = 9\n",
    );
    site.init(&[(1, 7)], &[]).expect("moved");
    assert!(installs(
        "bind = '10.0.0.7'\nport = 9000\nzone = 'a'\nallowed_hosts = ['lb.example.net']\nlimits.feeds = 9"
    ));
    assert!(!settings(&site, SETTINGS).contains_key("advertise"));

    site.write(
        SETTINGS,
        &site
            .read(SETTINGS)
            .replace("bind = \"10.0.0.7\"", "bind = \"::\""),
    );
    site.init(&[(1, 8)], &[]).expect("moved");
    site.refuses("bind in ", || site.install(NODE_1, false));
    site.refuses("node-2 has none", || site.init(&[(2, 2)], &[]));
}

#[test]
fn a_new_replication_factor_or_a_default_that_is_spelled_out_needs_no_restart() {
    let site = Site::new();
    site.init(&[(1, 1)], &[]).expect("created");
    site.install(NODE_1, false).expect("installed");
    let mut request = site.request(&[], &[]);
    request.change.replication_factor = Some(5);
    init::run(&request, Timestamp::now()).expect("changed");
    site.append(
        "ring/nodes/node-1/ringd/ringd.toml",
        "[storage]\ntombstone_grace = '10m'\n",
    );
    assert!(
        !site
            .install(NODE_1, false)
            .expect("installed")
            .needs_restart
    );
    assert_eq!(settings(&site, SETTINGS)["replication_factor"], 5.into());
}

#[test]
fn a_node_that_was_set_up_by_hand_gets_only_the_seeds_and_another_default_cluster_stays() {
    let site = Site::new();
    site.write(
        SETTINGS,
        "node_id = 'node-1'\r\nseed_nodes = ['a:1'] # old\r\n",
    );
    site.write("root/etc/ringmaster/config.toml", "default = 'test'\n");
    site.refuses("default in ", || site.install(NODE_1, false));
    site.write(
        "root/etc/ringmaster/config.toml",
        "[clusters.test]\nendpoints = ['t:1']\n",
    );
    site.install(NODE_1, false).expect("installed");
    let seeds = r#"["10.0.0.1:8081", "10.0.0.2:8081", "10.0.0.3:8081"]"#;
    assert_eq!(
        site.read(SETTINGS),
        format!("node_id = 'node-1'\r\nseed_nodes = {seeds} # old\r\n")
    );
    let config = settings(&site, "root/etc/ringmaster/config.toml");
    assert_eq!(config["default"].as_str(), Some("ring"));
    assert_eq!(config["clusters"].as_table().map(toml::Table::len), Some(2));
}

#[test]
fn an_older_copy_and_a_part_of_one_are_refused() {
    let site = Site::new();
    let copy = std::process::Command::new("cp")
        .arg("-r")
        .args([site.path(NODE_1), site.path("old")])
        .status();
    assert!(copy.expect("cp runs").success());
    add_token(&site, "ring/tokens.toml", "new");
    site.init(&[], &[]).expect("copied");
    site.install(NODE_1, false).expect("installed");
    site.refuses("is older", || site.install("old", false));
    site.install("ring/console", false)
        .expect("it is as new, although none of its files has changed");
    fs::remove_dir_all(site.path("ring/nodes/node-1/ringd")).expect("removed");
    site.refuses("not a complete directory", || site.install(NODE_1, false));
}

#[test]
fn an_older_copy_is_refused_also_after_a_change_of_its_own() {
    let site = Site::new();
    let mut cp = std::process::Command::new("cp");
    cp.arg("-a").args([site.path("ring"), site.path("older")]);
    assert!(cp.status().expect("cp runs").success());
    add_token(&site, "ring/tokens.toml", "new");
    site.init(&[], &[]).expect("copied");
    site.install(NODE_1, false).expect("installed");
    let renewal = init::Request {
        dir: site.path("older"),
        renew: true,
        ..site.request(&[], &[])
    };
    let later = Timestamp::now() + jiff::SignedDuration::from_secs(60);
    init::run(&renewal, later).expect("renewed");
    for source in ["older/nodes/node-1", "older/console"] {
        site.refuses("lacks their changes", || site.install(source, false));
    }
}

#[test]
fn a_renewal_keeps_the_lifetime() {
    let (site, now) = (Site::new(), Timestamp::now());
    let request = init::Request {
        renew: true,
        days: None,
        ..site.request(&[], &[])
    };
    init::run(&request, now).expect("renewed");
    let pem = site.read("ring/nodes/node-1/ringd/tls/tls.crt");
    let renewed = ringmaster_pki::pem::certificates(pem.as_bytes()).expect("valid");
    let days = now.duration_until(renewed[0].expires).as_hours() / 24;
    assert!((29..=30).contains(&days), "{days}");
}

#[test]
fn the_old_ca_can_go_only_when_the_certificates_are_of_the_new_one() {
    let (site, new) = (Site::new(), Site::new());
    let update = |renew| {
        init::run(
            &init::Request {
                renew,
                ..site.request(&[], &[])
            },
            Timestamp::now(),
        )?;
        site.install(NODE_1, false)
    };
    update(false).expect("installed");
    site.append("ring/ca.crt", &new.read("ring/ca.crt"));
    update(false).expect("both CAs");
    let both = site.read("ring/ca.crt");
    site.write("ring/ca.key", &new.read("ring/ca.key"));
    site.write("ring/ca.crt", &new.read("ring/ca.crt"));
    site.refuses("could not start", || update(false));
    site.write("ring/ca.crt", &both);
    update(true).expect("new certificates");
    site.write("ring/ca.crt", &new.read("ring/ca.crt"));
    update(false).expect("only the new CA");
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
    site.refuses("--at-once", || site.init(&[(1, 7)], &[2]));
    let inside = init::Request {
        dir: site.path("ring/ring"),
        ..site.request(&[(1, 1), (2, 2)], &[])
    };
    site.refuses("inside another", || init::run(&inside, Timestamp::now()));
    let dir = "~/ring".into();
    let unexpanded = init::Request { dir, ..inside };
    site.refuses("named ~", || init::run(&unexpanded, Timestamp::now()));
    for (secret, added, why) in [
        ("ring/keyring", "oops\n", "line 2"),
        ("ring/tokens.toml", "wirte = ['']\n", "may have only sha256"),
        ("ring/tokens.toml", "[x]\n", "[x]: sha256"),
        ("ring/admin.token", "x", "would refuse"),
    ] {
        let content = site.read(secret);
        site.append(secret, added);
        site.refuses(why, || site.init(&[], &[]));
        site.write(secret, &content);
    }
    site.refuses("is not a node", || site.init(&[], &[4]));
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
        tuned
            .replacen("= \"node-1", "= \"node-2", 1)
            .replacen("= \"10.0.0.1", "= \"10.0.0.2", 1)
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

#[test]
fn settings_that_were_copied_from_another_node_are_refused() {
    let site = Site::new();
    let other = site.read("ring/nodes/node-2/ringd/ringd.toml");
    site.write("ring/nodes/node-1/ringd/ringd.toml", &other);
    site.refuses("has the settings of node-2", || site.install(NODE_1, false));
}

#[test]
fn the_redis_port_stays_on_until_it_is_turned_off() {
    let site = Site::new();
    let init = |port| {
        let mut request = site.request(&[], &[]);
        request.change.redis_port = port;
        init::run(&request, Timestamp::now())
    };
    for (given, installed) in [
        (None, None),
        (Some(6379), Some(6379)),
        (None, Some(6379)),
        (Some(0), None),
    ] {
        init(given).expect("updated");
        site.install(NODE_1, false).expect("installed");
        let port = settings(&site, SETTINGS).remove("redis_port");
        assert_eq!(port, installed.map(toml::Value::Integer), "{given:?}");
    }
    site.refuses("main port of node-1", || init(Some(8081)));
    let mut shared = site.request(&[(4, 1)], &[]);
    shared.change.nodes[0].port = Some(8082);
    shared.change.redis_port = Some(6379);
    site.refuses("share a machine", || init::run(&shared, Timestamp::now()));
}
