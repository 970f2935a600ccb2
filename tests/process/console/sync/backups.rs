//! Reads of all keys while a deploy runs.

use serde_json::json;
use test_support::command::{endpoints, wait};

use super::{Site, change_sets::DEPLOY, gate::Gate};

const PARTITION: &str = "GET /api/v1/records?";
const PAGE: &str = "GET /api/v1/data?";
const HALF_OF_THE_PARTITIONS: usize = 128;

impl Site {
    /// Gives each key below `config/` a new name. With these many, some move to a partition that is read earlier.
    fn rename_all(&self, name: &str, value: &str) {
        let _ = std::fs::remove_dir_all(self.dir.path().join("config"));
        for n in 0..20 {
            self.write(&format!("config/{name}-{n}"), value);
            self.write(&format!("config/web/{name}-{n}"), value);
        }
    }

    async fn deployed(value: &str) -> Self {
        let site = Self::start(1).await;
        site.import((0..40).map(|n| json!({"key": format!("other/{n}"), "value": n})))
            .await;
        site.rename_all("first", value);
        site.run(DEPLOY).await;
        site
    }

    async fn has_the_backup_of_now(&self, backup: tokio::process::Child) {
        let ended = wait(backup).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let saved = self.run("zcat backups/*/*.gz | sort | cut -c-60").await;
        assert_eq!(
            saved,
            self.run("ringmaster export | sort | cut -c-60").await
        );
        self.run("ringmaster verify backups").await;
        assert_eq!(self.run("jq .keys backups/*/manifest.json").await, "80\n");
    }

    /// Returns a backup that has read half of the partitions, its gate there, and a gate after `pages` pages of prefixes.
    async fn half_saved(&self, pages: usize) -> (tokio::process::Child, Gate, Gate) {
        let listing = Gate::before(endpoints(&self.cluster).remove(0), PAGE, pages).await;
        let partitions =
            Gate::before(listing.address.clone(), PARTITION, HALF_OF_THE_PARTITIONS).await;
        let backup = self.spawn(&format!(
            "exec ringmaster backup backups --endpoint {}",
            partitions.address
        ));
        partitions.holds_a_request().await;
        (backup, partitions, listing)
    }
}

#[tokio::test]
async fn a_backup_has_a_whole_deploy_also_if_a_wider_one_follows() {
    let site = Site::deployed("1").await;
    let (backup, partitions, listing) = site.half_saved(0).await;
    site.rename_all("second", "2");
    site.run("ringmaster sync --prefix config/web/ --from-dir config/web --delete --yes")
        .await;
    partitions.open();
    listing.holds_a_request().await;
    site.rename_all("third", "3");
    site.run(DEPLOY).await;
    listing.open();
    site.has_the_backup_of_now(backup).await;
}

#[tokio::test]
async fn a_backup_reads_a_prefix_again_after_a_deploy_between_two_pages() {
    let site = Site::deployed("1").await;
    let (backup, partitions, listing) = site.half_saved(1).await;
    site.rename_all("second", &"x".repeat(150_000));
    site.run(DEPLOY).await;
    partitions.open();
    listing.holds_a_request().await;
    site.rename_all("third", "3");
    site.run(DEPLOY).await;
    listing.open();
    site.has_the_backup_of_now(backup).await;
}

#[tokio::test]
async fn an_export_of_all_keys_fails_instead_of_showing_a_part_of_a_deploy() {
    let site = Site::deployed("1").await;
    let (export, gate) = site
        .held("ringmaster export", PARTITION, HALF_OF_THE_PARTITIONS)
        .await;
    site.rename_all("second", "2");
    site.run(DEPLOY).await;
    gate.open();
    let ended = wait(export).await;
    assert!(
        ended.code == Some(1) && ended.err.contains("a deploy of \"config/\""),
        "{ended:?}"
    );
}
