//! Access that is not enforced yet, and its files.

use std::collections::BTreeMap;

use ringmaster_shared::api::health::{
    AccessStatus, ChainCertificate, ExpiringToken, InsufficientToken,
};

use super::*;

fn findings(scene: &Scene) -> Vec<Printed> {
    let of_access = super::findings(scene)
        .into_iter()
        .filter(|f| f.code == Code::AccessNotEnforced);
    of_access.collect()
}

#[test]
fn what_will_be_refused_is_listed_until_all_nodes_enforce_access() {
    let mut scene = fixture::healthy();
    let mut set = |node: &str, access: AccessStatus| {
        let node = scene.cluster.nodes.get_mut(&id(node)).expect("a node");
        node.status.as_mut().expect("answered").value.access = Some(access);
        findings(&scene)
    };
    let enforced = || AccessStatus {
        tls: true,
        login: true,
        enforced: true,
        ..AccessStatus::default()
    };
    let refused = |token: Option<&str>, missing: &str| InsufficientToken {
        token: token.map(str::to_owned),
        address: Some("10.0.0.7".into()),
        missing: missing.into(),
        last: fixture::utc(),
    };
    let found = set(
        "node-1",
        AccessStatus {
            enforced: false,
            plain_nodes: BTreeMap::from([("b:1".into(), "it does not use TLS".into())]),
            insufficient: vec![refused(Some("shop"), "write"), refused(None, "token")],
            ..enforced()
        },
    );
    assert_eq!(
        found[0].evidence,
        [
            "a client at 10.0.0.7 sends no valid token",
            "node-1 reached b:1 without TLS in the last three minutes: it does not use TLS",
            "the token of shop lacks write, used at 10.0.0.7",
        ]
    );
    let found = set("node-1", enforced());
    assert!(
        found[0].title.contains("node-2 and node-3"),
        "{}",
        found[0].title
    );
    assert!(found[0].fix[0].starts_with("Remove"), "{:?}", found[0].fix);
    set("node-2", enforced());
    assert_eq!(set("node-3", enforced()).len(), 0);
}

#[test]
fn an_empty_list_says_little_after_a_restart() {
    let mut scene = fixture::healthy();
    let mut fix = |uptime: u64| {
        let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
        let status = &mut node.status.as_mut().expect("answered").value;
        status.node.uptime_seconds = uptime;
        status.access = Some(AccessStatus {
            tls: true,
            ..AccessStatus::default()
        });
        findings(&scene).remove(0).fix
    };
    assert_eq!(fix(3_600).len(), 1);
    assert!(fix(20)[0].starts_with("Let each client send a request first"));
}

#[test]
fn files_of_every_node_are_looked_at() {
    let mut scene = fixture::healthy();
    let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
    let status = &mut node.status.as_mut().expect("answered").value;
    status.cluster.problems.push(Problem {
        code: "FILE_NOT_LOADED".into(),
        severity: Severity::Warning,
        subject: None,
        message: "node-3 does not use a new file".into(),
        since: fixture::utc(),
    });
    assert_eq!(codes(&scene), [Code::FileNotLoaded]);
}

/// All nodes enforce access, and report this problem.
fn reporting(code: &str, access: &AccessStatus) -> Vec<Printed> {
    let mut scene = fixture::healthy();
    for node in scene.cluster.nodes.values_mut() {
        let status = &mut node.status.as_mut().expect("answered").value;
        status.timestamp = fixture::utc().as_second();
        status.access = Some(AccessStatus {
            tls: true,
            enforced: true,
            ..access.clone()
        });
        status.cluster.problems.push(Problem {
            code: code.into(),
            severity: Severity::Warning,
            subject: None,
            message: "it expires".into(),
            since: fixture::utc(),
        });
    }
    super::findings(&scene)
}

#[test]
fn a_ca_that_expires_is_named_and_is_not_asked_for_new_certificates() {
    let hours = |n| fixture::utc() + jiff::SignedDuration::from_hours(n);
    for (warning_from, title, fix) in [
        (-1, "The CA \"CN=Ring\" expires at", "If the CA is renewed"),
        (1, "3 nodes need", "Renew them"),
    ] {
        let ca = ChainCertificate {
            subject: "CN=Ring".into(),
            ca: true,
            file: "ca.crt".into(),
            expires: hours(100),
            warning_from: hours(warning_from),
        };
        let access = AccessStatus {
            chain: vec![ca],
            ..AccessStatus::default()
        };
        let found = reporting("CERTIFICATE_EXPIRES", &access).remove(0);
        assert!(found.title.starts_with(title), "{}", found.title);
        assert!(found.fix[0].starts_with(fix), "{:?}", found.fix);
    }
}

#[test]
fn each_expiring_token_is_listed_once() {
    let token = |name: &str, hours| ExpiringToken {
        name: name.into(),
        expires: fixture::utc() + jiff::SignedDuration::from_hours(hours),
    };
    let access = AccessStatus {
        expiring_tokens: vec![token("old", -5), token("shop", 5)],
        ..AccessStatus::default()
    };
    let found = reporting("TOKEN_EXPIRES", &access);
    assert_eq!((found.len(), found[0].code), (1, Code::TokenExpires));
    let (title, evidence) = (&found[0].title, &found[0].evidence);
    assert!(
        title.starts_with("The token old expired") && title.ends_with("(and 1 more)"),
        "{title}"
    );
    assert!(
        evidence.len() == 1 && evidence[0].starts_with("shop expires"),
        "{evidence:?}"
    );
}
