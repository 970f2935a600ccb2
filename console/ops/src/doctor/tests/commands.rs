//! The commands that the doctor suggests, above all those that start a node.

use super::*;

#[test]
fn a_dead_member_comes_with_the_command_that_starts_it() {
    let found = findings(&fixture::one_dead());
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].code, Code::MemberDead);
    assert_eq!(found[0].title, "node-3 is dead; quorum holds");
    assert_eq!(found[0].since, Some(before(14)));
    assert_eq!(
        found[0].fix[1],
        "$ ringd --node-id=node-3 --port=8083 --data-dir=<its data dir> \
         --zone=c --seed-node=localhost:8081"
    );
}

/// Without them, the node would tell the cluster that it moved to localhost.
#[test]
fn the_command_has_the_address_of_the_node() {
    for (address, flags) in [
        ("localhost:8083", ""),
        ("127.0.0.1:8083", ""),
        ("10.77.0.3:8083", "--bind=10.77.0.3 "),
        ("[2001:db8::3]:8083", "--bind=2001:db8::3 "),
        (
            "db3.example:8083",
            "--bind=<its address> --advertise=db3.example:8083 ",
        ),
    ] {
        let mut scene = fixture::one_dead();
        let members = scene.cluster.members.as_mut().expect("members");
        let member = members.value.cluster_members.get_mut(&id("node-3"));
        address.clone_into(&mut member.expect("a member").address);
        let found = findings(&scene);
        let fix = &found[0].commands()[0];
        let start = format!("ringd --node-id=node-3 --port=8083 {flags}--data-dir=");
        assert!(fix.starts_with(&start), "{fix}");
    }
}

#[test]
fn a_recovering_node_is_not_to_be_started() {
    let mut scene = fixture::two_dead();
    let members = scene.cluster.members.as_mut().expect("members");
    let member = members.value.cluster_members.get_mut(&id("node-2"));
    let member = member.expect("a member");
    member.status = MemberStatus::Alive;
    member.lifecycle = Lifecycle::Recovering;
    let found = findings(&scene);
    assert_eq!(found[0].code, Code::QuorumLost);
    let fix = &found[0].fix;
    assert_eq!(
        fix[0],
        "node-2 runs and is recovering: do not start it again."
    );
    assert_eq!(fix[1], "On the machine of node-3, start it again:");
    assert!(fix[2].starts_with("$ ringd --node-id=node-3"), "{fix:?}");
}

#[test]
fn only_the_later_of_two_members_with_one_address_is_started_there() {
    for status in [MemberStatus::Stopped, MemberStatus::Dead] {
        let mut scene = fixture::two_dead();
        let members = &mut scene.cluster.members.as_mut().expect("members").value;
        let old = members.cluster_members[&id("node-2")].clone();
        let new = members.cluster_members.get_mut(&id("node-3"));
        let new = new.expect("a member");
        (new.address, new.generation, new.status) = (old.address, old.generation + 1, status);
        let found = findings(&scene);
        let fix = found[0].fix.join("\n");
        assert!(fix.contains("node-3 has the address of node-2"), "{fix}");
        assert!(fix.contains("node-3, start it again:"), "{fix}");
        assert!(fix.contains("ringd --node-id=node-3"), "{fix}");
        assert!(!fix.contains("ringd --node-id=node-2"), "{fix}");
    }
}

/// Two processes must not use one data directory, or one id.
#[test]
fn no_finding_suggests_to_start_a_running_node() {
    type State = fn(&mut Scene);
    let states: [(State, &str); 4] = [
        (
            |scene| {
                let members = &mut scene.cluster.members.as_mut().expect("members").value;
                let node = members.cluster_members.get_mut(&id("node-3"));
                node.expect("a member").lifecycle = Lifecycle::Recovering;
                fixture::settle(&mut scene.cluster);
            },
            "node-3 runs and is recovering: do not start it again.",
        ),
        (
            |scene| status_of(scene, "node-3", MemberStatus::Suspected),
            "node-3 runs and is serving: do not start it again.",
        ),
        (
            |scene| fixture::stop_gossip(&mut scene.cluster, &[("node-3", Lifecycle::Joining)]),
            "node-3 runs and is joining: do not start it again.",
        ),
        (
            |scene| fixture::stop_gossip(&mut scene.cluster, &[("node-3", Lifecycle::Standby)]),
            "$ ringmaster start node-3",
        ),
    ];
    for (state, instead) in states {
        let mut scene = fixture::healthy();
        let kind = ChangeKind::Leave;
        let step = Step::Filling;
        fixture::changes::begin(&mut scene.cluster, kind, "node-3", step);
        state(&mut scene);
        change_status(&mut scene, "node-2", |s| {
            s.storage.hints_owed.insert(id("node-3"), 4_200);
            s.storage.dirty_partitions.insert(id("node-3"), 41);
            s.storage.tombstones_wait_for = vec![id("node-3")];
        });
        add_event(&mut scene, EventCode::TombstonesBlocked);
        add_event(&mut scene, EventCode::RingChangeStalled);
        lose_acceptor_state(&mut scene, &["node-2"]);
        let found = findings(&scene);
        let waiting = [
            Code::HintsPilingUp,
            Code::PartitionsDirty,
            Code::TombstonesBlocked,
            Code::RingChangeStalled,
        ];
        for code in waiting {
            let finding = found.iter().find(|f| f.code == code).expect("found");
            assert!(finding.fix.iter().any(|l| l == instead), "{finding:?}");
        }
        let lines = found.iter().flat_map(|f| &f.fix);
        let bad: Vec<_> = lines
            .filter(|l| l.starts_with("$ ringd") || l.starts_with("$ ringmaster remove"))
            .collect();
        assert!(bad.is_empty(), "{bad:?}");
    }
}

#[test]
fn the_fix_for_a_voter_in_standby_ends_its_standby() {
    let mut scene = fixture::healthy();
    fixture::stop_gossip(&mut scene.cluster, &[("node-3", Lifecycle::Standby)]);
    lose_acceptor_state(&mut scene, &["node-2"]);
    let votes = acceptor_finding(&scene);
    assert_eq!(votes.severity, Severity::Error);
    let start = "$ ringmaster start node-3";
    assert!(votes.fix.iter().any(|l| l == start), "{votes:?}");
    assert!(
        !votes.fix.iter().any(|l| l.starts_with("$ ringd")),
        "{votes:?}"
    );
}

#[test]
fn a_member_that_is_marked_dead_but_answers_is_not_to_be_started() {
    let mut scene = fixture::one_dead();
    let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
    node.error = None;
    let found = findings(&scene);
    assert_eq!(found[0].code, Code::MemberDead);
    assert_eq!(
        found[0].fix,
        ["node-3 runs and is serving: do not start it again."]
    );
}

/// Standby ordered by an operator, without a restart procedure.
#[test]
fn with_all_nodes_in_standby_the_fix_ends_the_standby() {
    let mut scene = fixture::connected_to_standby();
    let held = ["node-1", "node-2", "node-3"].map(|node| (node, Lifecycle::Standby));
    let mut all = fixture::healthy().cluster;
    fixture::stop_gossip(&mut all, &held);
    scene.cluster.nodes = all.nodes;
    let own = scene.cluster.nodes[&id("node-1")].status.clone();
    scene.cluster.status = own;
    let found = findings(&scene);
    let codes: Vec<_> = found.iter().map(|f| f.code).collect();
    assert_eq!(codes, [Code::NodeStandby]);
    assert_eq!(found[0].severity, Severity::Error);
    assert_eq!(
        found[0].title,
        "node-1, node-2 and node-3 are in standby, so reads and writes are refused"
    );
    assert_eq!(found[0].fix, ["$ ringmaster start node-1 node-2 node-3"]);
}

#[test]
fn the_start_command_repeats_the_flags_of_the_node() {
    let mut scene = fixture::healthy();
    status_of(&mut scene, "node-3", MemberStatus::Dead);
    let start = |scene: &Scene| {
        let found = findings(scene);
        let dead = found.into_iter().find(|f| f.code == Code::MemberDead);
        dead.expect("a finding").fix[1].clone()
    };
    let flags = |node: &str, keyring: &str| {
        let mut flags: Vec<String> = vec![format!("--node-id={node}"), "--port=8083".into()];
        flags.push("--data-dir=/srv/my data/3".into());
        flags.push(format!("--gossip-keyring-file={keyring}"));
        flags.push("--gossip-verify-incoming=false".into());
        flags
    };
    // no node reported its flags: placeholders for what is unknown
    let guess = "$ ringd --node-id=node-3 --port=8083 --data-dir=<its data dir> --zone=c";
    assert_eq!(start(&scene), format!("{guess} --seed-node=localhost:8081"));
    // gossip flags are taken from another node, except for the path of the keyring
    change_status(&mut scene, "node-2", |s| {
        s.node.start_flags = flags("node-2", "/etc/ringd/two");
    });
    let gossip = "--gossip-keyring-file=<its file> --gossip-verify-incoming=false";
    assert_eq!(
        start(&scene),
        format!("{guess} {gossip} --seed-node=localhost:8081")
    );
    // a pattern of the other nodes is named, but the operator has to check it
    change_status(&mut scene, "node-2", |s| {
        s.node.data_dir = Some("/srv/node-2/data".into());
    });
    assert!(start(&scene).contains(" --data-dir=<probably /srv/node-3/data> "));
    // with a config file, there are hardly any other flags
    change_status(&mut scene, "node-2", |s| {
        s.node.start_flags = vec!["--config=/etc/ringd/two.toml".into()];
        s.node.data_dir = None;
    });
    let config = "--config=<its config file>";
    assert_eq!(
        start(&scene),
        format!("{guess} {config} --seed-node=localhost:8081")
    );
    change_status(&mut scene, "node-3", |s| {
        s.node.start_flags = flags("node-3", "/etc/ringd/three");
    });
    assert_eq!(
        start(&scene),
        "$ ringd --node-id=node-3 --port=8083 '--data-dir=/srv/my data/3' \
         --gossip-keyring-file=/etc/ringd/three --gossip-verify-incoming=false \
         --seed-node=localhost:8081"
    );
}

#[test]
fn commands_name_an_endpoint_of_this_cluster() {
    let mut scene = fixture::healthy();
    fixture::stop_gossip(&mut scene.cluster, &[("node-2", Lifecycle::Standby)]);
    let fix = |scene: &Scene| {
        let found = findings(scene);
        found[0].fix.last().expect("a command").clone()
    };
    let start = "$ ringmaster start node-2";
    for (n, endpoint) in scene.link.endpoints.iter_mut().enumerate() {
        endpoint.address = format!("ring-{n}:9000");
    }
    scene.link.endpoint = Some("ring-1:9000".to_owned());
    assert_eq!(fix(&scene), format!("{start} --endpoint ring-1:9000"));
}

/// The console was opened after the failure: the other members remember the process.
#[test]
fn a_new_console_has_the_right_command_too() {
    let mut scene = fixture::one_dead();
    let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
    node.status = None;
    let mut remember = |unit: Option<&str>| {
        let members = scene.cluster.members.as_mut().expect("members");
        let member = members.value.cluster_members.get_mut(&id("node-3"));
        member.expect("a member").process = Some(ProcessInfo {
            pid: 2473,
            commit: "4f0c2aa".to_owned(),
            start_flags: vec!["--node-id=node-3".into(), "--data-dir=/srv/3".into()],
            program: None,
            unit: unit.map(str::to_owned),
            container: None,
        });
        findings(&scene)[0].fix.join("\n")
    };
    let start = "$ ringd --node-id=node-3 --data-dir=/srv/3 --seed-node=localhost:8081";
    assert!(remember(None).contains(start));
    let unit = remember(Some("ringd@3.service"));
    assert!(unit.contains("$ systemctl start ringd@3.service"), "{unit}");
    assert!(!unit.contains(start), "{unit}");
    let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
    node.error = Some(crate::fixture::node_error(NO_ANSWER, 0));
    let hangs = findings(&scene)[0].fix.join("\n");
    assert!(hangs.contains("$ kill -CONT 2473"), "{hangs}");
}

/// A second process could not use its port.
#[test]
fn a_process_that_hangs_is_looked_for_before_it_is_started() {
    let hang = |scene: &mut Scene, node: &str| {
        let node = scene.cluster.nodes.get_mut(&id(node)).expect("a node");
        node.error = Some(crate::fixture::node_error(NO_ANSWER, 0));
    };
    let mut scene = fixture::one_dead();
    let fix_of = |scene: &Scene, code| {
        let mut found = findings(scene).into_iter();
        found.find(|f| f.code == code).expect("a finding").fix
    };
    let refused = fix_of(&scene, Code::MemberDead);
    assert!(
        !refused.iter().any(|line| line.contains("kill -CONT")),
        "{refused:?}"
    );
    hang(&mut scene, "node-3");
    let silent = fix_of(&scene, Code::MemberDead);
    let at = |start: &str| silent.iter().position(|line| line.starts_with(start));
    assert!(
        at("$ kill -CONT 4102") < at("$ ringd --node-id=node-3"),
        "{silent:?}"
    );
    assert!(at("$ kill -CONT 4102").is_some(), "{silent:?}");

    let mut scene = fixture::two_dead();
    hang(&mut scene, "node-3");
    let outage = fix_of(&scene, Code::QuorumLost);
    assert!(
        outage.iter().any(|line| line == "$ kill -CONT 4102"),
        "{outage:?}"
    );
    let start = outage
        .iter()
        .position(|line| line.starts_with("$ ringd --node-id=node-2"));
    assert!(
        outage[start.expect("a command") - 1].contains("node-2"),
        "{outage:?}"
    );
    let is_cut_off = "If the others run, only node-1 is cut off: check its network.";
    assert_ne!(outage[0], is_cut_off, "node-2 has ended");
    hang(&mut scene, "node-2");
    assert_eq!(fix_of(&scene, Code::QuorumLost)[0], is_cut_off);
}

#[test]
fn hints_for_a_dead_node_are_part_of_its_finding() {
    let mut scene = fixture::one_dead();
    change_status(&mut scene, "node-1", |s| {
        s.storage.hints_owed.insert(id("node-3"), 493);
    });
    let status = &mut scene.cluster.status.as_mut().expect("answered").value;
    status.cluster.problems.push(Problem {
        code: "HINTS_OWED".to_owned(),
        severity: Severity::Info,
        subject: Some(id("node-3")),
        message: "493 hints pending for node-3".to_owned(),
        since: before(14),
    });
    let found = findings(&scene);
    assert_eq!(codes(&scene), [Code::MemberDead]);
    let named = |line: &String| line == "493 hints pending for it";
    assert!(found[0].evidence.iter().any(named), "{found:?}");
}

#[test]
fn commands_use_tls_if_the_console_does() {
    let fixes = |scene: &Scene| {
        let found = findings(scene).into_iter();
        found
            .flat_map(|finding| finding.fix)
            .collect::<Vec<_>>()
            .join("\n")
    };
    let mut scene = fixture::disconnected();
    scene.link.access.ca_file = Some("my certs/ca.crt".into());
    let text = fixes(&scene);
    let curl = "$ curl --cacert 'my certs/ca.crt' https://localhost:8081/api/v1/status";
    assert!(text.contains(curl), "{text}");

    scene.link.access.token_file = Some("t".into());
    let curl = "ca.crt' -H @<(sed 's/^/Authorization: Bearer /' t) https://localhost:8081/";
    let text = fixes(&scene);
    assert!(text.contains(curl), "{text}");

    let mut scene = fixture::clean_restart();
    let plain = fixes(&scene);
    assert!(
        plain.contains("$ ringmaster ") && !plain.contains("--ca-file"),
        "{plain}"
    );
    scene.link.access.ca_file = Some("ca.crt".into());
    for line in fixes(&scene)
        .lines()
        .filter(|line| line.starts_with("$ ringmaster "))
    {
        assert!(line.ends_with(" --ca-file ca.crt"), "{line}");
    }
    scene.link.access = ringmaster_client::admin::Access {
        https: true,
        ..ringmaster_client::admin::Access::default()
    };
    for line in fixes(&scene)
        .lines()
        .filter(|line| line.starts_with("$ ringmaster "))
    {
        assert!(
            line.contains(" --endpoint https://localhost:8081"),
            "{line}"
        );
    }
}

#[test]
fn the_advice_for_hints_names_what_holds_them_up() {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-1", |s| {
        s.storage.hints_owed.insert(id("node-3"), 1);
    });
    let advice = |scene: &Scene| {
        let mut found = findings(scene).into_iter();
        let hints = found.find(|f| f.code == Code::HintsPending);
        hints.expect("a finding").fix[0].clone()
    };
    assert!(advice(&scene).starts_with("Wait"));
    change_status(&mut scene, "node-3", |s| s.storage.read_only = true);
    assert!(advice(&scene).starts_with("Free space on the disk of node-3"));
    fixture::cut(&mut scene.cluster, "node-1", "node-3", 40);
    assert!(advice(&scene).contains("network"));
}

#[test]
fn a_service_that_does_not_return_has_its_journal_and_settings_checked() {
    let mut scene = fixture::healthy();
    status_of(&mut scene, "node-3", MemberStatus::Stopped);
    change_status(&mut scene, "node-3", |s| {
        s.node.unit = Some("ringd.service".to_owned());
        s.node.start_flags = vec!["--config=/etc/ringd/ringd.toml".to_owned()];
    });
    let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
    node.error = Some(crate::fixture::node_error("connection refused", 0));
    let stopped = &findings(&scene)[0];
    assert_eq!(stopped.title, "node-3 is stopped; quorum holds");
    assert_eq!(stopped.commands(), ["systemctl start ringd.service"]);
    assert_eq!(
        stopped.fix[3..5],
        [
            "$ journalctl -u ringd.service -n 50",
            "$ ringd --check --config=/etc/ringd/ringd.toml"
        ]
    );
}

#[test]
fn a_merge_uses_tls_without_a_ca_file() {
    let mut scene = fixture::changes::two_clusters();
    scene.link.access.https = true;
    let merge = findings(&scene)[0].commands().remove(0);
    assert!(merge.contains("adopt --endpoints https://"), "{merge}");
}

#[test]
fn the_advice_for_an_unreachable_node_follows_the_error() {
    for (error, advice) in [
        (
            "the token is unknown to this node, or has expired",
            "tokens file",
        ),
        ("its certificate is not for db3, but for db4", "cert create"),
        ("no CA of this system issued its certificate", "cert create"),
        (NO_ANSWER, "open its port"),
    ] {
        let mut scene = fixture::healthy();
        let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
        node.error = Some(crate::fixture::node_error(error, 0));
        let found = &findings(&scene)[0];
        assert_eq!(found.code, Code::NodeUnreachable);
        assert!(
            found.fix.last().expect("a step").contains(advice),
            "{found:?}"
        );
    }
}

#[test]
fn a_console_whose_token_is_refused_starts_no_node() {
    let mut scene = fixture::disconnected();
    for endpoint in &mut scene.link.endpoints {
        endpoint.failure = Some(crate::cluster::FailureCause::Token);
    }
    let found = &findings(&scene)[0];
    assert_eq!(
        found.title,
        "This console has no token that the nodes accept"
    );
    assert!(found.commands().is_empty(), "{found:?}");
}

#[test]
fn waiting_does_not_correct_a_clock() {
    let mut scene = fixture::healthy();
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let member = members.cluster_members.get_mut(&id("node-3"));
    member.expect("a member").lifecycle = Lifecycle::Recovering;
    change_status(&mut scene, "node-3", |s| {
        s.node.waiting_for = Some("its clock to be corrected: 2 years".to_owned());
        s.node.waiting_cause = Some(WaitingCause::WrongClock);
    });
    let found = &findings(&scene)[0];
    assert_eq!(found.code, Code::NodeRecovering);
    assert_eq!(found.commands(), ["timedatectl status"]);
}
