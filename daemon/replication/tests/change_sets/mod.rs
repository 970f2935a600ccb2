//! Change sets on real coordinators and stores, whose messages are held or lost. Each scenario fails without its rule.

use std::{sync::Mutex, time::Duration};

use futures_util::future::join_all;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use ringd_base::failpoints::while_broken;
use ringd_rpc::frames::Request;
use ringmaster_shared::{
    api::{
        change_sets::{BeginRequest, ChangeSet, ChangeSetState, ChangeSetsQuery},
        top::ClientId,
        versions::Keys,
    },
    key::HIDDEN_PREFIX,
};
use tokio::time::{sleep, timeout};

use super::{
    Beginning, ChangeSetError, ChangeSetSettings, ChangeSets, Ledger, Record, Write, plan::Manifest,
};
use crate::{
    coordinator::ListRequest,
    testing::{
        found, key,
        lab::{PARTITIONS, PATIENCE, TestCluster, Wire, cluster, plain, settled, until},
        number, page_of,
    },
};

const NAMES: [&str; 3] = ["a", "b", "c"];
const TAKEOVER: Duration = Duration::from_millis(200);
/// For what must not happen. It bounds only how long a test looks.
const LOOK: Duration = Duration::from_secs(2);

struct Lab {
    cluster: TestCluster,
    sets: [ChangeSets; 3],
}

/// The scenario returns whether its promise has held.
fn needs(rule: &'static str, scenario: impl AsyncFn(Lab) -> bool) {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime
            .expect("a runtime")
            .block_on(async { scenario(Lab::start(PATIENCE)).await })
    };
    assert!(run(), "with {rule}");
    assert!(!while_broken(rule, run), "{rule} is not needed");
}

fn is_for_users_keys(_: &str, request: &Request) -> bool {
    format!("{request:?}").contains("Key(\"k/")
}

fn unknown_room() -> super::requests::Room {
    Box::pin(std::future::ready(None))
}

fn sets_of(cluster_of: &TestCluster, name: &str, timeout: Duration) -> ChangeSets {
    let settings = ChangeSetSettings {
        max_age: Duration::ZERO,
        plan_bytes: 0,
        takeover_after: TAKEOVER,
    };
    let coordinator = cluster_of.node(name).coordinator.clone();
    ChangeSets::start(Ledger::new(coordinator, &cluster(), timeout), settings)
}

impl Lab {
    fn start(timeout: Duration) -> Self {
        let cluster = TestCluster::start(&settled(1, &NAMES), &NAMES);
        let sets = NAMES.map(|name| sets_of(&cluster, name, timeout));
        Self { cluster, sets }
    }

    async fn begin_with(&self, at: usize, request: BeginRequest) -> super::Result<Record> {
        let (client, scope) = (ClientId::default(), 0);
        let set = self.sets[at]
            .begin(Beginning {
                request,
                client,
                scope,
            })
            .await?;
        self.sets[at]
            .ledger()
            .record(&set.id)
            .await?
            .ok_or(ChangeSetError::Unknown)
    }

    async fn begin(&self, at: usize, prefix: &str) -> super::Result<Record> {
        let request = BeginRequest {
            prefix: prefix.to_owned(),
            name: Some("deploy".to_owned()),
            ..BeginRequest::default()
        };
        self.begin_with(at, request).await
    }

    /// Begins a change set, and uploads a part for each key.
    async fn plan(
        &self,
        at: usize,
        prefix: &str,
        keys: &[&str],
        value: u64,
    ) -> super::Result<Record> {
        let record = self.begin(at, prefix).await?;
        for (part, name) in (0..).zip(keys) {
            let write = Write {
                key: key(name),
                context: self
                    .cluster
                    .get(NAMES[at], name)
                    .await?
                    .record
                    .clock
                    .clone(),
                new: Some(number(value)),
            };
            self.sets[at].upload(&record, part, vec![write]).await?;
        }
        Ok(record)
    }

    async fn deploy(
        &self,
        at: usize,
        prefix: &str,
        keys: &[&str],
        value: u64,
    ) -> super::Result<ChangeSet> {
        let record = self.plan(at, prefix, keys, value).await?;
        self.sets[at]
            .commit(record, keys.len() as u32, unknown_room())
            .await
    }

    /// As if its node died directly after the commit.
    async fn commit_and_die(&self, record: &Record, parts: u32) {
        let (ledger, claim, mut manifest) = (
            self.sets[0].ledger(),
            record.claim.clone(),
            Manifest::default(),
        );
        for part in 0..parts {
            let lines = ledger.part(record.id(), part).await.expect("read");
            manifest.add(&lines.expect("uploaded")).expect("small");
        }
        let commit = ledger.edit_register(move |register| register.commit(&claim, &manifest, 0));
        commit.await.expect("committed");
    }

    async fn value(&self, name: &str) -> Option<u64> {
        found(&self.cluster.get("a", name).await.expect("read").record)
    }

    async fn list(&self) -> Vec<ChangeSet> {
        self.sets[0]
            .list(&ChangeSetsQuery::default())
            .await
            .expect("listed")
    }

    async fn until_idle(&self) {
        while !self.sets[0]
            .ledger()
            .register()
            .await
            .is_ok_and(|register| register.is_idle(""))
        {
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn hidden_keys(&self, folder: &str) -> usize {
        let ledger = self.sets[0].ledger();
        ledger
            .list(ledger.listing_of(folder))
            .await
            .expect("listed")
            .keys
            .len()
    }
}

#[test]
fn of_two_overlapping_change_sets_only_the_first_commits() {
    for rule in ["set-commit-checks", "set-nested"] {
        needs(rule, async |lab| {
            let inner = lab
                .plan(0, "k/x/", &["k/x/1", "k/x/2"], 1)
                .await
                .expect("planned");
            lab.deploy(1, "k/", &["k/x/1"], 2).await.expect("applied");
            let refused = matches!(
                lab.sets[2].commit(inner, 2, unknown_room()).await,
                Err(ChangeSetError::Refused(_))
            );
            refused && lab.value("k/x/2").await.is_none()
        });
    }
}

#[test]
fn a_change_set_begins_only_after_the_end_of_an_overlapping_one() {
    needs("set-begin-waits", async |lab| {
        let first = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
        lab.cluster.hold(is_for_users_keys);
        lab.commit_and_die(&first, 1).await;
        lab.begin(1, "other/").await.expect("it does not wait");
        timeout(LOOK / 2, lab.begin(1, "k/x/")).await.is_err()
    });
}

#[test]
fn a_key_that_a_client_has_changed_stays_and_is_named() {
    needs("set-conditional", async |lab| {
        let record = lab
            .plan(0, "k/", &["k/1", "k/2"], 1)
            .await
            .expect("planned");
        lab.cluster.put("b", "k/2", 7).await.expect("written");
        lab.sets[0]
            .commit(record, 2, unknown_room())
            .await
            .expect("committed");
        lab.until_idle().await;
        let counts = lab.list().await.remove(0).counts;
        (lab.value("k/1").await, lab.value("k/2").await) == (Some(1), Some(7))
            && counts.skipped_keys == ["k/2"]
    });
}

#[test]
fn the_nodes_complete_a_change_set_whose_node_has_died() {
    needs("set-takeover", async |lab| {
        let record = lab
            .plan(0, "k/", &["k/1", "k/2"], 1)
            .await
            .expect("planned");
        lab.commit_and_die(&record, 2).await;
        let patience = if ringd_base::failpoints::broken("set-takeover") {
            LOOK
        } else {
            PATIENCE
        };
        timeout(patience, lab.until_idle()).await.is_ok()
            && lab.value("k/2").await == Some(1)
            && lab.list().await[0].counts.added == 2
    });
}

#[test]
fn a_change_set_does_not_end_while_a_write_fails_and_its_stall_is_reported() {
    needs("set-end-decided", async |lab| {
        let record = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
        lab.cluster.hold(is_for_users_keys);
        let hasty = sets_of(&lab.cluster, "a", TAKEOVER);
        lab.commit_and_die(&record, 1).await;
        hasty.apply_here(record.id(), false);
        until("a stall or the end", || {
            !hasty.stalled().is_empty() || hasty.0.appliers.lock().is_empty()
        })
        .await;
        let is_applying = lab.list().await[0].state == ChangeSetState::Applying;
        lab.cluster.hold(|_, _| false);
        lab.until_idle().await;
        is_applying && lab.value("k/1").await == Some(1)
    });
}

#[test]
fn an_applier_that_was_paused_writes_nothing_after_the_end() {
    needs("set-still-applying", async |lab| {
        let record = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
        lab.cluster.hold(is_for_users_keys);
        lab.commit_and_die(&record, 1).await;
        until("a takeover", || lab.cluster.held() > 0).await;
        lab.sets[0].abort(&record, true).await.expect("aborted");
        lab.cluster.hold(|_, _| false);
        let written = async {
            while lab.value("k/1").await.is_none() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(LOOK, written).await.is_err()
    });
}

#[test]
fn no_change_set_begins_while_the_writes_of_an_aborted_one_may_arrive() {
    needs("set-abort-waits", async |lab| {
        let record = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
        lab.cluster.hold(is_for_users_keys);
        lab.commit_and_die(&record, 1).await;
        lab.sets[0].abort(&record, true).await.expect("aborted");
        timeout(LOOK / 2, lab.begin(1, "k/")).await.is_err()
    });
}

#[test]
fn an_older_job_does_not_commit_after_an_empty_one_which_no_reader_notices() {
    needs("set-empty", async |lab| {
        let older = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
        lab.deploy(1, "k/", &[], 0).await.expect("applied");
        let register = lab.sets[0].ledger().register().await.expect("read");
        register.commits_after(0, "k/").count() == 0
            && lab.sets[0].commit(older, 1, unknown_room()).await.is_err()
    });
}

#[test]
fn a_key_is_created_although_its_tombstone_was_collected_after_the_comparison() {
    needs("set-gc", async |lab| {
        let coordinator = &lab.cluster.node("a").coordinator;
        coordinator
            .write(plain("k/1", None))
            .await
            .expect("deleted");
        lab.cluster.converge(&["k/1"]).await;
        let record = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
        for name in NAMES {
            let store = &lab.cluster.node(name).replica.store;
            let tombstone = store.get(&key("k/1")).expect("read").expect("stored");
            let forgetting = store.forget_tombstones(
                key("k/1").partition(PARTITIONS),
                vec![(key("k/1"), tombstone.fingerprint())],
                tombstone.max_hlc(),
            );
            forgetting.await.expect("collected");
        }
        lab.sets[0]
            .commit(record, 1, unknown_room())
            .await
            .expect("committed");
        lab.until_idle().await;
        lab.value("k/1").await == Some(1)
    });
}

#[test]
fn a_paused_change_set_does_not_commit_after_its_abort_and_another_one_does() {
    needs("set-abort", async |lab| {
        let paused = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
        let other = lab.plan(1, "k/", &["k/2"], 2).await.expect("planned");
        lab.sets[2].abort(&paused, false).await.expect("aborted");
        lab.sets[0].commit(paused, 1, unknown_room()).await.is_err()
            && lab.sets[1].commit(other, 1, unknown_room()).await.is_ok()
    });
}

#[test]
fn commits_order_the_change_sets_whatever_their_times() {
    needs("set-order", async |lab| {
        let first = lab.deploy(0, "k/", &["k/1"], 1).await.expect("applied");
        let ahead = lab.sets[0]
            .ledger()
            .edit_record(&first.id, |record| record.began_at += 60_000);
        ahead.await.expect("edited");
        let second = lab.deploy(1, "k/", &["k/1"], 2).await.expect("applied");
        let empty = lab.deploy(2, "k/", &[], 0).await.expect("applied");
        lab.list()
            .await
            .into_iter()
            .map(|set| set.id)
            .eq([empty.id, second.id, first.id])
    });
}

#[test]
fn a_read_that_meets_a_commit_is_repeated_and_a_later_page_is_refused() {
    needs("set-listing", async |lab| {
        let (reads, lab) = (&Mutex::new(0), &lab);
        let read = || async move {
            let first = lab.value("k/1").await;
            if std::mem::replace(&mut *reads.lock().expect("a lock"), 1) == 0 {
                lab.deploy(1, "k/", &["k/1", "k/2"], 1).await?;
            }
            super::Result::Ok((first, lab.value("k/2").await))
        };
        let (values, number) = lab.sets[0]
            .read_between("k/", None, read)
            .await
            .expect("read");
        lab.deploy(1, "other/", &["other/1"], 1)
            .await
            .expect("applied");
        lab.sets[2]
            .read_between("k/", Some(number), read)
            .await
            .expect("nothing overlaps");
        lab.deploy(1, "k/", &["k/1"], 2).await.expect("applied");
        values == (Some(1), Some(1))
            && lab.sets[2]
                .read_between("k/", Some(number), read)
                .await
                .is_err()
    });
}

#[tokio::test]
async fn a_repeated_upload_keeps_the_old_values_and_a_missing_part_changes_nothing() {
    let lab = Lab::start(PATIENCE);
    lab.cluster.put("a", "k/1", 7).await.expect("written");
    let record = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
    let part = async || {
        lab.sets[0]
            .ledger()
            .part(record.id(), 0)
            .await
            .expect("read")
            .expect("stored")
    };
    let (stored, mut write) = (part().await, part().await.remove(0).write);
    lab.cluster.put("a", "k/1", 8).await.expect("written");
    assert_eq!(
        lab.sets[1]
            .upload(&record, 0, vec![write.clone()])
            .await
            .expect("repeated"),
        1
    );
    assert_eq!(part().await, stored);
    write.key = key("k/2");
    assert!(lab.sets[1].upload(&record, 0, vec![write]).await.is_err());
    for parts in [2, 1] {
        let refused = lab.sets[0]
            .commit(record.clone(), parts, unknown_room())
            .await;
        assert!(
            matches!(refused, Err(ChangeSetError::Refused(_))),
            "{refused:?}"
        );
    }
}

#[tokio::test]
async fn a_late_repetition_of_a_beginning_begins_nothing() {
    let lab = Lab::start(PATIENCE);
    let request = |prefix: &str| BeginRequest {
        nonce: Some(7),
        prefix: prefix.to_owned(),
        ..BeginRequest::default()
    };
    let first = lab.begin_with(0, request("k/")).await.expect("begun");
    lab.sets[0]
        .commit(first, 0, unknown_room())
        .await
        .expect("applied");
    lab.begin_with(1, request("k/")).await.expect("repeated");
    assert!(lab.begin_with(1, request("other/")).await.is_err());
    let states = lab.list().await.into_iter().map(|set| set.state);
    assert!(states.eq([ChangeSetState::Applied]));
}

#[tokio::test]
async fn a_change_set_whose_plan_is_lost_ends_incomplete() {
    let lab = Lab::start(2 * LOOK);
    let record = lab.plan(0, "k/", &["k/1"], 1).await.expect("planned");
    let (ledger, claim) = (lab.sets[0].ledger(), record.claim.clone());
    let mut manifest = Manifest::default();
    manifest
        .add(
            &ledger
                .part(record.id(), 0)
                .await
                .expect("read")
                .expect("stored"),
        )
        .expect("small");
    lab.sets[0].delete_plan(record.id()).await.expect("deleted");
    let commit = ledger.edit_register(move |register| register.commit(&claim, &manifest, 0));
    commit.await.expect("committed");
    lab.until_idle().await;
    assert_eq!(lab.list().await[0].state, ChangeSetState::Incomplete);
}

#[tokio::test]
async fn plans_go_with_their_limit_a_purge_or_their_cluster() {
    let lab = Lab::start(PATIENCE);
    let merged = format!("{HIDDEN_PREFIX}merged/parts/x/0");
    lab.cluster.put("a", &merged, 1).await.expect("written");
    for (prefix, name) in [("k/", "k/1"), ("k/", "k/2"), ("other/", "other/1")] {
        lab.deploy(0, prefix, &[name], 1).await.expect("applied");
    }
    lab.sets[1].clean_up(0).await.expect("cleaned");
    let plans = async || {
        lab.list()
            .await
            .iter()
            .map(|set| set.has_plan)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (plans().await, lab.value(&merged).await),
        (vec![true, true, false], None)
    );
    let purge = async |keys| lab.sets[2].purge(&keys).await.expect("purged");
    assert_eq!(purge(Keys::Key("k/1".into())).await, 0);
    assert_eq!(purge(Keys::Key("k/2".into())).await, 1);
    assert_eq!(purge(Keys::Prefix(String::new())).await, 1);
    assert_eq!(
        lab.hidden_keys("parts/").await + lab.hidden_keys("keys/").await,
        0
    );
    let all = lab
        .cluster
        .node("b")
        .coordinator
        .list(&page_of("", None, 100), PATIENCE)
        .await;
    assert_eq!(
        all.expect("listed").keys,
        ["k/1", "k/2", "other/1"].map(key)
    );
}

/// Three pipelines deploy nested prefixes while one node after the other is cut off, so that outcomes are unknown and
/// several nodes apply one change set.
#[tokio::test]
async fn racing_deploys_under_faults_leave_only_whole_states() {
    const ALL: [&str; 4] = ["k/x/1", "k/x/2", "k/1", "k/2"];
    let lab = &Lab::start(Duration::from_millis(500));
    let pipeline = async |at: usize| {
        let (mut applied, mut value) = (0, at as u64 * 1_000_000);
        let (prefix, keys) = if at == 0 {
            ("k/x/", &ALL[..2])
        } else {
            ("k/", &ALL[..])
        };
        while applied < 10 {
            value += 1;
            applied += u32::from(lab.deploy(at, prefix, keys, value).await.is_ok());
            sleep(Duration::from_millis(value % 7 * 5)).await;
        }
    };
    let faults = async {
        let rng = &mut StdRng::seed_from_u64(1);
        loop {
            let name = NAMES.choose(rng).expect("not empty");
            lab.cluster.wire(
                name,
                *[Wire::Cut, Wire::Held, Wire::BatchesLost]
                    .choose(rng)
                    .expect("not empty"),
            );
            sleep(Duration::from_millis(rng.random_range(0..60))).await;
            lab.cluster.wire(name, Wire::Up);
        }
    };
    let reads = &Mutex::new(0);
    let reader = async {
        let request = ListRequest {
            values: true,
            ..page_of("k/", None, 10)
        };
        let list = || async {
            super::Result::Ok(
                lab.cluster
                    .node("b")
                    .coordinator
                    .list(&request, LOOK)
                    .await?,
            )
        };
        loop {
            if let Ok((page, _)) = lab.sets[1].read_between("k/", None, list).await {
                let values: Vec<_> = page.records.iter().map(|record| found(record)).collect();
                assert!(
                    values
                        .chunks(2)
                        .all(|pair| pair.len() == 2 && pair[0] == pair[1]),
                    "{values:?}"
                );
                *reads.lock().expect("a lock") += 1;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = join_all([0, 1, 2].map(pipeline)) => {}
        () = faults => {}
        () = reader => {}
    }
    for name in NAMES {
        lab.cluster.wire(name, Wire::Up);
    }
    lab.until_idle().await;
    assert!(lab.list().await.iter().all(|set| set.counts.skipped == 0));
    assert!(*reads.lock().expect("a lock") > 0);
}
