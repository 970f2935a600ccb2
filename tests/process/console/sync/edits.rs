//! What a revert and `history` do about the keys that clients have written since a deploy.

use test_support::cluster::Cluster;

use super::{
    Site,
    change_sets::{DEPLOY, VALUES},
};

#[tokio::test]
async fn an_edit_refuses_the_whole_revert_until_a_person_chooses() {
    let site = Site::start(1).await;
    for (name, value) in [("good", 1), ("bad", 2)] {
        site.write("config/host", value.to_string());
        site.deploy(name, value).await;
    }
    let revert = "ringmaster revert --change-set bad --yes";
    site.run("ringmaster put config/host 3").await;
    let refused = site.exits(4, revert).await;
    for part in ["config/host", "--overwrite", "--keep-edits"] {
        assert!(refused.err.contains(part), "{refused:?}");
    }
    let locked = "ringmaster del config/host; ringmaster lock config/host --";
    site.exits(4, &format!("{locked} {revert} --overwrite"))
        .await;
    site.run("ringmaster put config/host 3").await;
    for (code, flag, host, pool) in [
        (4, "", 3, 2),
        (0, "--keep-edits", 3, 1),
        (4, "", 3, 1),
        (0, "--overwrite", 1, 1),
        (0, "", 1, 1),
    ] {
        site.exits(code, &format!("{revert} {flag}")).await;
        assert_eq!(
            site.run(VALUES).await,
            format!("config/host\t{host}\nconfig/pool\t{pool}\n"),
            "{flag}"
        );
    }
    // the bad value is back, so "reverted already" would be false
    site.run("ringmaster put config/pool 2").await;
    site.exits(4, revert).await;
}

#[tokio::test]
async fn history_and_the_plan_of_a_sync_name_the_keys_written_since_the_live_deploy() {
    for covered in ["config/", "other/"] {
        let site = Site::of(Cluster::start_with(1, &[("RINGD_HISTORY_PREFIXES", covered)]).await);
        site.write("config/host", "1");
        site.deploy("first", 1).await;
        site.deploy("good", 2).await;
        site.run("ringmaster put config/host 9; ringmaster put config/extra 9")
            .await;
        let plan = site.exits(0, &DEPLOY.replace(" --delete --yes", "")).await;
        assert!(
            plan.err.contains("since the live deploy: config/host\n"),
            "{plan:?}"
        );

        // the revert brings the edit back
        site.write("config/extra", "9");
        site.deploy("bad", 3).await;
        site.run("ringmaster revert --change-set bad --yes").await;
        let shown = site.exits(0, "ringmaster history --prefix config/").await;
        let live = shown.out.lines().filter(|line| line.contains(" live "));
        assert!(
            live.map(|line| line.contains(" good ")).eq([true]),
            "{shown:?}"
        );
        let named = "2 keys since change set good of config/: config/extra, config/host\n";
        assert!(shown.err.contains(named), "{shown:?}");
    }
}

#[tokio::test]
async fn a_revert_to_a_time_spares_the_key_of_a_client_that_a_revert_has_restored() {
    let site = Site::of(Cluster::start_with(1, &[("RINGD_HISTORY_PREFIXES", "config/")]).await);
    site.deploy("good", 1).await;
    let time = jiff::Timestamp::now();
    site.run("ringmaster put config/mine 5").await;
    site.deploy("bad", 2).await;
    site.run("ringmaster revert --change-set bad --yes").await;
    site.run(&format!(
        "ringmaster revert --prefix config/ --to {time:.9} --yes"
    ))
    .await;
    assert_eq!(site.run(VALUES).await, "config/mine\t5\nconfig/pool\t1\n");
}

#[tokio::test]
async fn files_delete_no_key_with_a_ttl() {
    let site = Site::start(1).await;
    site.run("ringmaster put config/lease 1 --ttl 1h; ringmaster put config/old 1")
        .await;
    site.deploy("first", 1).await;
    assert_eq!(site.run(VALUES).await, "config/lease\t1\nconfig/pool\t1\n");
    site.run(&DEPLOY.replace("--yes", "--check")).await;
}
