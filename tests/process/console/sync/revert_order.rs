//! Deploys are undone in reverse order, or all together.

use test_support::{access::AccessFiles, cluster::Cluster, command::endpoints};

use super::{
    Site,
    change_sets::{DEPLOY, VALUES},
};

#[tokio::test]
async fn deploys_of_the_same_keys_are_undone_in_reverse_order_and_can_return() {
    let site = Site::start(1).await;
    site.deploy("first", 1).await;
    site.write("config/password", "1");
    site.deploy("second", 2).await;
    site.deploy("third", 3).await;
    let (deployed, revert) = (
        site.run(VALUES).await,
        "ringmaster revert --change-set second --yes",
    );
    let refused = site.exits(4, revert).await;
    assert_eq!(site.run(VALUES).await, deployed);
    let next = refused.err.lines().find(|line| line.contains("--after"));
    let preview = site.exits(0, next.expect("the next step")).await;
    assert!(
        preview.out.contains("replace  config/pool\n  - 3\n  + 1\n"),
        "{preview:?}"
    );
    let (_, apply) = preview.err.split_once("to apply it: ").expect("a command");
    for _ in 0..2 {
        site.run(apply).await;
    }
    let plan = apply.split(' ').nth(3).expect("a path");
    assert!(
        !std::fs::read_to_string(plan)
            .expect("kept")
            .contains(r#""value":1"#)
    );
    std::fs::remove_file(plan).expect("removed");
    let live = site.run("ringmaster history | grep live").await;
    assert!(live.contains("first"), "{live}");
    assert_eq!(site.run(VALUES).await, "config/pool\t1\n");

    let undo = site.change_sets().await[0]["id"].take();
    site.run(&format!("ringmaster revert --change-set {undo} --yes"))
        .await;
    assert_eq!(
        site.run(VALUES).await,
        "config/password\t1\nconfig/pool\t3\n"
    );
    site.run("ringmaster revert --change-set third --yes").await;
    site.run(revert).await;
    assert_eq!(site.run(VALUES).await, "config/pool\t1\n");
}

#[tokio::test]
async fn a_deploy_stays_below_a_later_one_of_its_prefix_whatever_that_has_changed() {
    let revert = "ringmaster revert --change-set second";
    for later_pools in [&[2][..], &[3, 2]] {
        let site = Site::start(1).await;
        site.deploy("first", 1).await;
        site.write("config/password", "1");
        site.deploy("second", 2).await;
        site.write("config/user", "1");
        for pool in later_pools {
            site.deploy(&format!("pool-{pool}"), *pool).await;
        }
        let deployed = site.run(VALUES).await;
        site.exits(4, revert).await;
        site.exits(4, &format!("{revert} --yes")).await;
        let plan = site
            .exits(0, &format!("{revert} --out-of-order --plan plan"))
            .await;
        assert!(plan.err.contains("--apply plan"), "{plan:?}");
        assert_eq!(site.run(VALUES).await, deployed);

        site.run("cat plan | ringmaster revert --apply /dev/stdin")
            .await;
        assert_eq!(site.run(VALUES).await, "config/pool\t1\nconfig/user\t1\n");
    }
}

#[tokio::test]
async fn a_later_deploy_prevents_only_the_revert_of_keys_in_its_prefix() {
    let site = Site::start(1).await;
    site.write("config/web/port", "1");
    site.deploy("first", 1).await;
    site.deploy("second", 2).await;
    site.write("web/port", "2");
    site.run("ringmaster sync --prefix config/web/ --from-dir web --yes")
        .await;
    site.run("ringmaster revert --change-set second --yes")
        .await;

    let revert = "ringmaster revert --change-set first";
    let refused = site.exits(4, &format!("{revert} --yes")).await;
    assert!(refused.err.contains("of config/web/"), "{refused:?}");
    assert_eq!(
        site.run(VALUES).await,
        "config/pool\t1\nconfig/web/port\t2\n"
    );
    site.exits(4, &format!("{revert} --out-of-order --yes"))
        .await;
}

#[tokio::test]
async fn a_revert_to_a_time_splits_no_deploy_and_is_not_passed() {
    let site = Site::of(Cluster::start_with(1, &[("RINGD_HISTORY_PREFIXES", "config/")]).await);
    site.deploy("good", 1).await;
    site.write("config/added", "2");
    site.deploy("bad", 2).await;
    let began = site.change_sets().await[1]["began_at"].take();
    site.run(&format!(
        "ringmaster revert --prefix config/ --to {began} --yes"
    ))
    .await;
    for name in ["bad", "good"] {
        let refused = site
            .exits(4, &format!("ringmaster revert --change-set {name} --yes"))
            .await;
        assert!(
            refused.err.contains(", a revert,") && !refused.err.contains("--yes"),
            "{refused:?}"
        );
    }
    assert_eq!(site.run(VALUES).await, "config/pool\t1\n");
}

#[tokio::test]
async fn a_later_deploy_that_the_token_may_not_read_prevents_a_revert() {
    let files = AccessFiles::create(1);
    files.add_token("all", &["--write", "config/"]);
    files.add_token("web", &["--write", "config/web/"]);
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "config/");
    cluster.form_secure(1, &files).await;
    let site = Site::of(cluster);
    let ca = files.path("certs/ca.crt").display().to_string();
    let token = |name: &str| files.path(&format!("{name}.token")).display().to_string();
    let by = |name: &str, line: &str| {
        format!(
            "RINGMASTER_CA_FILE={ca} RINGMASTER_TOKEN_FILE={} {line}",
            token(name)
        )
    };
    site.write("config/web/port", "1");
    let deploy =
        "ringmaster sync --prefix config/web/ --from-dir config/web --yes --change-set web";
    site.run(&by("web", deploy)).await;
    site.write("config/pool", "1");
    site.write("config/web/host", "1");
    site.run(&by("all", &format!("{DEPLOY} --change-set secret")))
        .await;

    let revert = "ringmaster revert --change-set web --yes";
    for line in ["ringmaster revert --after web --yes", revert] {
        let refused = site.exits(4, &by("web", line)).await;
        assert!(
            refused.err.contains("may not read") && !refused.err.contains("secret"),
            "{refused:?}"
        );
    }
    let probe = format!(
        "curl -sS --cacert {ca} -H \"Authorization: Bearer $(cat {})\" https://{}/api/v1/change-sets?prefix=config/db/",
        token("web"),
        endpoints(&site.cluster)[0]
    );
    assert_eq!(
        site.run(&probe).await.trim(),
        r#"{"change_sets":[],"more":false}"#
    );

    site.run(&by("web", &format!("{revert} --out-of-order")))
        .await;
    assert_eq!(
        site.run(&by("all", VALUES)).await,
        "config/pool\t1\nconfig/web/host\t1\n"
    );
}

#[tokio::test]
async fn a_plan_to_a_time_is_not_applied_after_a_later_deploy() {
    let next = "echo 3 >config/pool; ringmaster sync --prefix config/ --from-dir config --yes --change-set next";
    for later in [
        next,
        &format!("{next}; ringmaster revert --change-set next --yes"),
        "echo 3 >config/web/port; ringmaster sync --prefix config/web/ --from-dir config/web --yes",
    ] {
        let history = [("RINGD_HISTORY_PREFIXES", "config/")];
        let site = Site::of(Cluster::start_with(1, &history).await);
        for (name, value) in [("good", 1), ("bad", 2)] {
            site.write("config/web/port", value.to_string());
            site.deploy(name, value).await;
        }
        let began = site.change_sets().await[0]["began_at"].take();
        let preview = format!("ringmaster revert --prefix config/ --before {began} --plan plan");
        site.run(&preview).await;
        site.run(later).await;

        let (deployed, apply) = (site.run(VALUES).await, "ringmaster revert --apply plan");
        let refused = site.exits(4, apply).await;
        assert!(
            refused.err.contains("make a new plan") && !refused.err.contains("--apply"),
            "{refused:?}"
        );
        assert_eq!(site.run(VALUES).await, deployed);

        site.run(&preview).await;
        for _ in 0..2 {
            site.run(apply).await;
            assert_eq!(
                site.run(VALUES).await,
                "config/pool\t1\nconfig/web/port\t1\n"
            );
        }
    }
}
