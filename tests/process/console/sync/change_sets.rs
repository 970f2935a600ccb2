//! Named deploys: their list, their reverts, and what other tokens and interfaces see of them.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    access::AccessFiles,
    cluster::Cluster,
    command::{LONG, endpoints, ringmaster, wait},
    dashboard::{is_well, open, quits},
    wait::{GENEROUS, eventually, same},
};

use super::Site;

pub const DEPLOY: &str = "ringmaster sync --prefix config/ --from-dir config --delete --yes";
pub const VALUES: &str = "ringmaster list config/ --values";
/// The upload of a part, and after the parts the commit.
pub const AFTER_BEGIN: &str = "POST /api/v1/change-sets/";

impl Site {
    pub async fn deploy(&self, name: &str, pool: u32) {
        self.write("config/pool", pool.to_string());
        self.run(&format!("{DEPLOY} --change-set {name}")).await;
    }

    pub async fn change_sets(&self) -> Vec<Value> {
        let listed = self.exits(0, "ringmaster history -o json").await.json();
        listed["change_sets"].as_array().expect("a list").clone()
    }
}

#[tokio::test]
async fn a_named_deploy_is_undone_exactly_and_once_without_history() {
    let site = Site::start(1).await;
    site.import([
        json!({"key": "config/pool", "value": 1}),
        json!({"key": "config/limits", "value": 1}),
        json!({"key": "config/hash", "value": {"a": "1"}, "type": "hash"}),
        json!({"key": "config/bytes", "base64": "AP8=", "expires_at": jiff::Timestamp::now() + jiff::SignedDuration::from_hours(1)}),
    ])
    .await;
    let before = site.run("ringmaster export config/").await;
    site.write("config/limits", "2");
    site.write("config/new", "2");
    site.write("config/bytes", "2");
    site.deploy("4711", 2).await;
    site.run("ringmaster put config/limits 3").await;

    let shown = site
        .run("ringmaster history --change-set 4711 --diff")
        .await;
    for part in [
        "4711",
        "live",
        "1 added, 3 replaced, 1 deleted",
        "replace  config/pool\n  - 1\n  + 2\n",
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    let deployed = site.run(VALUES).await;
    let plan = site
        .run("ringmaster revert --change-set 4711 --keep-edits --plan plan")
        .await;
    assert!(
        plan.contains("skip 1 key: changed again since then\n  config/limits\n"),
        "{plan}"
    );
    assert_eq!(site.run(VALUES).await, deployed);
    let undone = site
        .run("HOME=/nonexistent ringmaster revert --apply plan")
        .await;
    assert!(
        undone.contains("restored 3 keys\ndeleted 1 key"),
        "{undone}"
    );
    let limits = |value| format!(r#""config/limits","value":{value}"#);
    assert_eq!(
        site.run("ringmaster export config/").await,
        before.replace(&limits(1), &limits(3))
    );

    // the same values again, by another job
    site.deploy("4712", 2).await;
    let deployed = site.run(VALUES).await;
    site.exits(4, "ringmaster revert --change-set 4711 --yes")
        .await;
    assert_eq!(site.run(VALUES).await, deployed);
    let sets = site.change_sets().await;
    let states: Vec<&Value> = sets.iter().map(|set| &set["state"]).collect();
    assert_eq!(states, ["applied", "applied", "reverted"]);
    let events = site.run("ringmaster events").await;
    assert_eq!(events.matches("CHANGE_SET_ENDED").count(), 3, "{events}");
}

#[tokio::test]
async fn the_revert_of_an_empty_a_refused_or_a_paused_sync_spares_the_good_deploy() {
    let site = Site::start(1).await;
    site.deploy("good", 1).await;
    let good = site.run(VALUES).await;
    let revert = async |name: &str| {
        for _ in 0..2 {
            site.run(&format!("ringmaster revert --change-set {name} --yes"))
                .await;
            assert_eq!(site.run(VALUES).await, good, "{name}");
        }
    };
    site.deploy("empty", 1).await;
    revert("empty").await;
    let plan = "ringmaster revert --plan plan --change-set";
    site.run(&format!(
        "{plan} good; {plan} empty; ringmaster revert --apply plan"
    ))
    .await;
    assert_eq!(site.run(VALUES).await, good, "an earlier plan was applied");
    site.write("config/broken.json", "{");
    site.exits(4, &format!("{DEPLOY} --change-set refused"))
        .await;
    revert("refused").await;
    site.run("rm config/broken.json; echo 2 > config/pool")
        .await;
    let (paused, gate) = site
        .held(&format!("{DEPLOY} --change-set paused"), AFTER_BEGIN, 1)
        .await;
    revert("paused").await;
    gate.open();
    assert_eq!(wait(paused).await.code, Some(4));
    assert_eq!(site.run(VALUES).await, good);
    assert_eq!(
        site.change_sets().await.len(),
        1,
        "only the deploy is listed"
    );
    site.exits(4, "ringmaster revert --change-set unknown --yes")
        .await;
    site.exits(2, &format!("{DEPLOY} --change-set \"$UNSET\""))
        .await;
}

#[tokio::test]
async fn a_retried_job_uses_its_name_again() {
    let site = Site::start(1).await;
    site.deploy("good", 1).await;
    for pool in [2, 2] {
        site.deploy("job", pool).await;
    }
    site.run("ringmaster revert --change-set job --yes").await;
    assert_eq!(site.run(VALUES).await, "config/pool\t1\n");
    for pool in [3, 4] {
        site.deploy("job", pool).await;
    }
    let several = site
        .exits(4, "ringmaster revert --change-set job --yes")
        .await;
    for command in several.err.lines().skip(1) {
        site.run(&command.replace(" --endpoint", " --yes --endpoint"))
            .await;
    }
    assert_eq!(site.run(VALUES).await, "config/pool\t1\n");
}

#[tokio::test]
async fn the_rollback_of_one_project_spares_the_deploy_of_another() {
    let site = Site::start(1).await;
    site.deploy("41", 1).await;
    site.deploy("42", 2).await;
    site.run("ringmaster put other/pool 2").await;
    site.run("ringmaster sync --prefix other/ --from-dir config --yes --change-set 42")
        .await;
    for (code, selection) in [
        (4, "--change-set 42"),
        (4, "--change-set 42 --abort"),
        (2, "--prefix conf"),
        (0, "--change-set 42 --prefix other/"),
    ] {
        site.exits(code, &format!("ringmaster revert {selection} --yes"))
            .await;
        assert_eq!(site.run(VALUES).await, "config/pool\t2\n", "{selection}");
    }
    site.run("ringmaster revert --change-set 42 --prefix config/ --yes")
        .await;
    assert_eq!(site.run(VALUES).await, "config/pool\t1\n");
}

#[tokio::test]
async fn of_two_pipelines_with_nested_prefixes_only_one_commits() {
    let site = Site::start(1).await;
    site.write("config/web/a", "1");
    site.write("config/web/b", "1");
    site.write("web/a", "2");
    let (outer, gate) = site.held(DEPLOY, AFTER_BEGIN, 1).await;
    site.run("ringmaster sync --prefix config/web/ --from-dir web --yes")
        .await;
    gate.open();
    let outer = wait(outer).await;
    assert!(
        outer.code == Some(4) && outer.err.contains("has committed first"),
        "{outer:?}"
    );
    assert!(!outer.err.contains("to undo it"), "{outer:?}");
    assert_eq!(site.run(VALUES).await, "config/web/a\t2\n");
}

#[tokio::test]
async fn without_a_name_or_a_fixed_time_a_revert_only_prints_the_command() {
    let site = Site::of(Cluster::start_with(1, &[("RINGD_HISTORY_PREFIXES", "config/")]).await);
    for pool in ["1", "2"] {
        site.write("config/pool", pool);
        site.run(DEPLOY).await;
    }
    for line in [
        "config/pool",
        "--prefix config/ --to 0s",
        "--prefix config/ --client ringmaster",
    ] {
        let refused = site
            .exits(2, &format!("ringmaster revert {line} --yes"))
            .await;
        assert!(refused.err.contains("  ringmaster revert "), "{refused:?}");
    }
    let commands = site.run("ringmaster revert --prefix config/").await;
    assert_eq!(site.run(VALUES).await, "config/pool\t2\n");
    for _ in 0..2 {
        let undo = commands.lines().next().expect("a command");
        site.run(&format!("ringmaster lock config/lock -- {undo}"))
            .await;
        assert_eq!(site.run(VALUES).await, "config/pool\t1\n");
    }

    let deleted = site.exits(0, "ringmaster del --prefix config/ --yes").await;
    let (_, undo) = deleted.err.split_once("undoes this: ").expect("a command");
    site.run(&format!("{} --yes", undo.trim())).await;
    assert_eq!(site.run(VALUES).await, "config/pool\t1\n");
}

#[tokio::test]
async fn large_old_values_are_divided_among_parts() {
    let site = Site::start(1).await;
    let large = |n| json!({"key": format!("config/{n}"), "value": "x".repeat(700_000)});
    site.import((0..5).map(large)).await;
    let before = site.run("ringmaster export | cksum").await;
    site.deploy("small", 1).await;
    assert_eq!(site.change_sets().await[0]["parts"], 3);
    site.run("ringmaster revert --change-set small --yes").await;
    assert_eq!(site.run("ringmaster export | cksum").await, before);
}

#[tokio::test]
async fn no_interface_shows_a_hidden_key_and_a_purge_removes_the_old_values() {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "*");
    cluster.form(1).await;
    let site = Site::of(cluster);
    site.run("ringmaster put config/pool secret").await;
    site.deploy("job", 1).await;
    let id = site.cluster.statuses().await.remove(0).cluster.cluster_id;
    let (hidden, node) = (
        format!("ringmaster:change-sets/{id}/register"),
        endpoints(&site.cluster).remove(0),
    );
    for reader in [
        "list",
        "list --values",
        "list ringmaster:change-sets/",
        "list --contains secret",
        "export",
        "export ringmaster:",
        "du",
        "du ringmaster:change-sets/",
        "top",
        "history --prefix '*' --diff",
        "backup backups && zcat backups/*/*.gz",
    ] {
        let shown = site.run(&format!("ringmaster {reader}")).await;
        assert!(
            !shown.contains(&format!("sets/{id}")) && !shown.contains("ringmaster:\t"),
            "{reader}: {shown}"
        );
    }
    for route in [
        "data?delimiter=:&counts=true",
        "data?stale=true",
        "watch?prefix=&once=true",
        "versions?prefix=ringm",
        "sizes",
    ] {
        let shown = site.run(&format!("curl -sS '{node}/api/v1/{route}'")).await;
        assert!(!shown.contains("ringmaster:"), "{route}: {shown}");
    }
    for line in ["get", "del", "watch", "history", "put --ttl 1h"] {
        let value = if line.starts_with("put") { "1" } else { "" };
        let refused = site
            .exits(2, &format!("ringmaster {line} {hidden} {value}"))
            .await;
        assert!(refused.err.contains("reserved"), "{line}: {refused:?}");
    }
    let mut redis = site.cluster.redis(0).await;
    for command in [
        &["KEYS", "*"][..],
        &["SCAN", "0", "COUNT", "1000"],
        &["GET", &hidden],
        &["DEL", &hidden],
    ] {
        let reply = format!("{:?}", redis.send(command).await.expect("a reply"));
        assert!(
            reply.contains("reserved") != (command[1] != hidden) && !reply.contains(&id),
            "{command:?}: {reply}"
        );
    }

    let purged = site
        .run("ringmaster history config/pool --purge --keep-current --yes")
        .await;
    assert!(
        purged.contains("deleted the plans of 1 change set"),
        "{purged}"
    );
    site.exits(4, "ringmaster revert --change-set job --yes")
        .await;
    let part = format!(
        "/api/v1/change-sets/{}/parts/0",
        site.change_sets().await[0]["id"].as_str().expect("an ID")
    );
    let reply = site
        .cluster
        .api(0)
        .send(Method::GET, &part, None)
        .await
        .expect("sent");
    assert_eq!(reply.status, 404);
}

#[tokio::test]
async fn key_counts_omit_hidden_keys_also_after_a_restart() {
    let mut site = Site::start(1).await;
    site.deploy("first", 1).await;
    site.deploy("second", 2).await;
    for _ in 0..2 {
        eventually("one key is counted", GENEROUS, async || {
            let figures: Value = site.cluster.api(0).get("/api/v1/figures").await?;
            let expiring = site
                .cluster
                .api(0)
                .metric_sum("ringd_storage_expiring_keys")
                .await?;
            same("the keys with a TTL", &expiring, &0.0)?;
            same("the keys", &figures["keys"], &json!(1))
        })
        .await;
        site.cluster.nodes[0].stop().await;
        site.cluster.run(0, &[]).await;
    }
}

#[tokio::test]
async fn no_undo_keeps_no_replaced_value() {
    let site = Site::start(1).await;
    site.write("config/pool", "1");
    let line = format!("ringmaster put config/pool secret; {DEPLOY} --no-undo --change-set job");
    assert!(!site.exits(0, &line).await.err.contains("to undo it"));
    let refused = site
        .exits(4, "ringmaster revert --change-set job --yes")
        .await;
    assert!(refused.err.contains("--no-undo"), "{refused:?}");
    let part = format!(
        "/api/v1/change-sets/{}/parts/0",
        site.change_sets().await[0]["id"].as_str().expect("an ID")
    );
    eventually("the plan is deleted", GENEROUS, async || {
        let reply = site.cluster.api(0).send(Method::GET, &part, None).await?;
        same("the status", &reply.status, &404)
    })
    .await;
}

#[tokio::test]
async fn a_token_reaches_only_the_change_sets_of_its_prefixes() {
    let files = AccessFiles::create(1);
    for (name, right, prefix) in [
        ("deploy", "--write", "config/"),
        ("second", "--write", "config/"),
        ("drift", "--read", "config/"),
        ("other", "--write", "services/"),
    ] {
        files.add_token(name, &[right, prefix]);
    }
    let site = Site::of(Cluster::start_secure(1, &files).await);
    let (ca, node) = (
        files.path("certs/ca.crt").display().to_string(),
        endpoints(&site.cluster).remove(0),
    );
    let token = |name: &str| files.path(&format!("{name}.token")).display().to_string();
    let by = |name: &str| {
        format!(
            "export RINGMASTER_CA_FILE={ca} RINGMASTER_TOKEN_FILE={};",
            token(name)
        )
    };
    site.write("config/pool", "1");
    site.run(&format!(
        "{} ringmaster put config/pool secret; {DEPLOY} --change-set job",
        by("deploy")
    ))
    .await;
    let call = async |name: &str, route: &str, body: &str| {
        let body = if body.is_empty() {
            String::new()
        } else {
            format!("--json '{body}'")
        };
        let curl = format!(
            "curl -sS --cacert {ca} -H \"Authorization: Bearer $(cat {})\"",
            token(name)
        );
        let text = site
            .run(&format!(
                "{curl} https://{node}/api/v1/change-sets{route} {body}"
            ))
            .await;
        serde_json::from_str::<Value>(&text).expect("JSON")
    };
    let listed = call("drift", "", "").await;
    let id = listed["change_sets"][0]["id"].as_str().expect("an ID");
    assert_eq!(call("other", "", "").await["change_sets"], json!([]));
    let open = call("deploy", "", r#"{"prefix":"config/"}"#).await;
    let open = open["id"].as_str().expect("an ID");
    let entry = |key: &str| json!({"entries": [{"key": key, "context": ""}]}).to_string();
    for (name, route, body, code) in [
        (
            "drift",
            format!("/{id}/parts/0"),
            String::new(),
            "NOT_ALLOWED",
        ),
        (
            "drift",
            format!("/{open}/abort"),
            "{}".to_owned(),
            "NOT_ALLOWED",
        ),
        (
            "other",
            format!("/{id}/parts/0"),
            String::new(),
            "KEY_NOT_FOUND",
        ),
        (
            "other",
            format!("/{open}/abort"),
            "{}".to_owned(),
            "KEY_NOT_FOUND",
        ),
        (
            "other",
            String::new(),
            r#"{"prefix":""}"#.to_owned(),
            "NOT_ALLOWED",
        ),
        (
            "other",
            String::new(),
            json!({"prefix": "services/", "reverts": id}).to_string(),
            "KEY_NOT_FOUND",
        ),
        (
            "second",
            format!("/{open}/parts/0"),
            entry("config/a"),
            "NOT_ALLOWED",
        ),
        (
            "second",
            format!("/{open}/commit"),
            r#"{"parts":0}"#.to_owned(),
            "NOT_ALLOWED",
        ),
        (
            "deploy",
            format!("/{open}/parts/0"),
            entry("services/a"),
            "BAD_BODY",
        ),
    ] {
        let refused = call(name, &route, &body).await;
        assert_eq!(refused["code"], code, "{name} {route}: {refused}");
        assert!(
            name != "other" || !refused.to_string().contains("config/"),
            "{refused}"
        );
    }
    let seen = site
        .run(&format!(
            "{} ringmaster events; ringmaster history",
            by("other")
        ))
        .await;
    assert!(
        seen.contains(id) && !seen.contains("config/") && !seen.contains("job"),
        "{seen}"
    );
    for (name, code) in [("other", 4), ("drift", 4), ("second", 0)] {
        site.exits(
            code,
            &format!("{} ringmaster revert --change-set job --yes", by(name)),
        )
        .await;
    }
}

#[tokio::test]
async fn the_dashboard_lists_the_deploys_and_undoes_the_selected_one() {
    let site = Site::start(1).await;
    site.deploy("first", 1).await;
    site.deploy("bad", 2).await;
    site.write("web/port", "3");
    site.run("ringmaster sync --prefix config/web/ --from-dir web --yes --change-set later")
        .await;
    let all = endpoints(&site.cluster);
    let mut console = open(&all);
    console.wait_for("the cluster", LONG, |screen| is_well(screen, 1));
    console.press(":history config/\r");
    console.wait_for("the latest", LONG, |screen| {
        screen.contains("Change sets of config/") && screen.contains("config/web/port")
    });
    console.press("j");
    console.wait_for("the difference", LONG, |screen| {
        screen.contains("Change set bad")
            && screen.contains("replace config/pool")
            && screen.contains("+ 2")
    });
    console.press("u");
    console.wait_for("the plan", LONG, |screen| {
        screen.contains("apply it") && screen.contains("undo change set bad")
    });
    console.press("\r");
    console.wait_for("the report", LONG, |screen| {
        screen.contains("restored 1 key") && screen.contains("Enter close")
    });
    console.press("\r");
    console.wait_for("the revert", LONG, |screen| {
        screen.contains("revert of bad") && screen.contains("reverted")
    });
    let values = ringmaster(&all, &["list", "--values"]).await.out;
    assert_eq!(values, "config/pool\t1\nconfig/web/port\t3\n");
    console.press("q");
    quits(&mut console);
}

#[tokio::test]
async fn the_dashboard_applies_only_the_plan_of_a_sync_that_it_has_shown() {
    let site = Site::start(1).await;
    site.deploy("first", 1).await;
    site.write("own/pool", "3");
    let (all, own) = (endpoints(&site.cluster), site.dir.path().join("own"));
    let mut console = open(&all);
    console.wait_for("the cluster", LONG, |screen| is_well(screen, 1));
    console.press(&format!(
        ":sync --prefix config/ --delete --from-dir {}\r",
        own.display()
    ));
    console.wait_for("the plan", LONG, |screen| screen.contains("apply it"));
    site.write("config/feature", "1");
    site.deploy("second", 1).await;
    console.press("\r");
    test_support::dashboard::types_what_is_asked(&mut console);
    console.wait_for("the refusal", LONG, |screen| {
        screen.contains("make a new plan")
    });
    assert_eq!(
        site.run(VALUES).await,
        "config/feature\t1\nconfig/pool\t1\n"
    );
}

#[tokio::test]
async fn a_repeated_upload_must_have_the_same_values() {
    let site = Site::start(1).await;
    let api = site.cluster.api(0);
    let post = async |path: &str, body: Value| {
        let path = format!("/api/v1/change-sets{path}");
        api.send(Method::POST, &path, Some(&body))
            .await
            .expect("sent")
    };
    let set: Value = post("", json!({"prefix": "k"})).await.json().expect("JSON");
    let part = format!("/{}/parts/0", set["id"].as_str().expect("an ID"));
    let context = api.read("k").await.expect("sent").error().details["context"].take();
    for (value, status) in [(1, 200), (1, 200), (2, 409)] {
        let entries =
            json!({"entries": [{"key": "k", "context": context, "new": {"value": value}}]});
        assert_eq!(post(&part, entries).await.status, status);
    }
}
