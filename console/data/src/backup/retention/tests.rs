use std::{
    cell::RefCell, collections::BTreeMap, fs, ops::Range, os::unix::fs::symlink, path::PathBuf,
    time::Duration,
};

use proptest::prelude::*;
use ringmaster_client::admin::Content;
use ringmaster_shared::json_text::JsonText;
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::{
    archive::{Catalog, Choice},
    backup::age_fault,
};

const FIRST_FILE: &str = "00001.jsonl.gz";

pub(super) fn cluster(n: u8) -> ClusterId {
    ClusterId::new(&format!("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a11{n}")).expect("valid")
}

pub(super) fn day(n: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + n * 86_400).expect("a time")
}

pub(super) fn origin(id: u8, on: i64) -> Origin {
    Origin {
        cluster_time: None,
        cluster_id: cluster(id),
        started: day(on),
    }
}

pub(super) fn entry(key: u32) -> Entry {
    Entry {
        key: format!("k{key}"),
        values: vec![Content::Json(JsonText::string("v")).into()],
    }
}

/// A directory of backups, and the notices of the latest run.
struct Dir(TempDir, RefCell<Vec<String>>);

impl Dir {
    fn new() -> Self {
        Self(
            tempfile::tempdir().expect("a directory"),
            RefCell::default(),
        )
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn run(&self, origin: Origin, keys: Range<u32>, keep: usize, baseline: bool) -> Created {
        let (catalog, now) = (Catalog::lock(self.path()).expect("free"), origin.started);
        let mut draft = Draft::begin(catalog.dir(), origin, baseline).expect("begun");
        keys.for_each(|key| draft.add(&entry(key)).expect("written"));
        let created = draft
            .finish(Vec::new(), Ok(Losses::default()))
            .expect("written");
        self.1.take();
        if created.suspicion.is_none() {
            let notice = |text: &str| self.1.borrow_mut().push(text.to_owned());
            prune(
                self.path(),
                &created.backup,
                Keep {
                    last: keep as u16,
                    ..Keep::default()
                },
                now,
                notice,
            )
            .expect("pruned");
        }
        created
    }

    /// `backup --keep 2`. Returns whether it succeeds.
    fn nightly(&self, id: u8, on: i64, keys: Range<u32>) -> bool {
        let created = self.run(origin(id, on), keys, 2, false);
        created.suspicion.is_none()
    }

    /// An older backup: without a sequence, and always under a regular name.
    fn released(&self, id: u8, on: i64, keys: Range<u32>) -> Backup {
        let mut writer = Writer::create(self.path(), day(on)).expect("begun");
        keys.for_each(|key| writer.add(&entry(key)).expect("written"));
        let finished = writer.finish(Kind::Regular, Manifest::new(origin(id, on)));
        finished.expect("written")
    }

    fn choice(&self, id: u8, on: i64) -> Choice {
        Choice::of(self.path(), Some(&cluster(id)), day(on)).expect("a backup")
    }

    /// The day of the backup that a restore takes.
    fn restores(&self, id: u8, on: i64) -> Timestamp {
        self.choice(id, on).backup.manifest.origin.started
    }
}

#[test]
fn a_new_cluster_is_suspect_until_it_has_the_keys_of_the_former_one() {
    let dir = Dir::new();
    assert!(dir.nightly(1, 0, 0..0) && dir.nightly(1, 1, 0..10));
    // clients write ever more keys, and the clock of the new machine is behind
    for night in 0..4 {
        assert!(!dir.nightly(2, i64::from(night) - 100, 100..100 + 10 * night));
        assert_eq!(dir.restores(2, 9), day(1));
    }
    let suspects = dir.choice(2, 9).suspects.expect("passed over");
    assert!(suspects.starts_with("4 newer backups"), "{suspects}");
    assert!(dir.nightly(2, 10, 0..140));
    assert!(dir.1.borrow()[0].contains("2 backups of former clusters"));
    assert!(dir.choice(2, 10).suspects.is_none() && dir.nightly(2, 11, 0..140));
    let left = History::read(dir.path(), day(11)).expect("readable").all;
    assert!(left.len() == 4 && left.iter().all(|left| !left.is_suspect));
}

#[test]
fn a_cluster_that_shrinks_restores_its_latest_backup_and_keeps_the_large_one() {
    let dir = Dir::new();
    let large = dir.run(origin(1, 0), 0..10, 2, false).backup;
    for on in 1..4 {
        let Created { backup, suspicion } = dir.run(origin(1, on), 0..4, 2, false);
        assert!(matches!(suspicion, Some(Suspicion::Shrunk(_))));
        assert_eq!(backup.name(), Kind::Regular.name(day(on)));
        if on == 3 {
            // an older backup may have this name
            let name = Kind::Suspect.name(day(on));
            fs::rename(backup.path, dir.path().join(name)).expect("renamed");
        }
        let choice = dir.choice(1, on);
        assert_eq!(choice.backup.manifest.origin.started, day(on));
        assert!(choice.suspects.is_none());
        assert!(choice.larger.expect("a larger one").contains(&large.name()));
    }
    // after a restore, the small ones do not count as kept
    assert!(dir.nightly(1, 4, 0..10) && large.path.exists());
    assert!(dir.choice(1, 4).larger.is_none());
}

#[test]
fn other_keys_do_not_displace_the_backup_before_a_mass_delete() {
    let dir = Dir::new();
    let whole = dir.run(origin(1, 0), 0..40, 2, false).backup;
    assert!(!dir.nightly(1, 1, 0..4));
    assert!((2..6).all(|on| dir.nightly(1, on, 100..130)) && whole.path.exists());
    dir.run(origin(1, 6), 100..130, 2, true);
    assert!(!whole.path.exists());
}

#[test]
fn deadlines_count_with_a_wrong_clock_and_without_lifetimes_in_the_manifest() {
    let dir = Dir::new();
    let mut writer = Writer::create(dir.path(), day(0)).expect("begun");
    let mut session = entry(0);
    session.values[0].expires_at = Some(day(2));
    writer.add(&session).expect("written");
    let manifest = Manifest {
        expiring: 1,
        ..Manifest::new(origin(1, 0))
    };
    writer.finish(Kind::Regular, manifest).expect("written");
    let ahead = Origin {
        cluster_time: Some(day(1)),
        ..origin(1, 9)
    };
    let empty = dir.run(ahead, 0..0, 1, false).suspicion;
    assert!(matches!(empty, Some(Suspicion::Shrunk(_))), "{empty:?}");
}

#[test]
fn a_backup_takes_no_further_backups() {
    let dir = Dir::new();
    let why = Catalog::lock(&dir.released(1, 0, 0..1).path).expect_err("a backup");
    assert!(why.to_string().contains("is itself a backup"), "{why}");
}

#[test]
fn a_new_baseline_lasts_after_it_is_pruned() {
    for id in [1, 2] {
        let dir = Dir::new();
        assert!(dir.nightly(1, 0, 0..100) && !dir.nightly(id, 1, 0..3));
        assert!(dir.run(origin(id, 2), 0..3, 5, true).suspicion.is_none());
        for on in 3..7 {
            assert!(dir.nightly(id, on, 0..3));
            assert_eq!(dir.restores(id, on), day(on));
        }
        assert!(!dir.nightly(id, 7, 0..1));
    }
}

#[test]
fn clusters_that_share_a_directory_restore_their_own_backups() {
    let dir = Dir::new();
    assert!(dir.nightly(1, 0, 0..100) && !dir.nightly(2, 1, 200..202));
    assert!(dir.nightly(1, 2, 0..100) && dir.nightly(2, 3, 200..202));
    assert!(dir.1.borrow().is_empty());
    assert_eq!((dir.restores(1, 4), dir.restores(2, 4)), (day(2), day(3)));
}

#[test]
fn an_empty_cluster_beside_the_lost_one_does_not_hide_the_loss() {
    let dir = Dir::new();
    assert!(dir.nightly(2, 0, 0..0) && dir.nightly(1, 1, 0..20) && dir.nightly(2, 2, 0..0));
    assert!(!dir.nightly(3, 3, 0..0));
    assert_eq!(dir.restores(3, 4), day(1));
}

#[test]
fn a_cluster_that_was_replaced_long_ago_is_not_restored_for_its_size() {
    let dir = Dir::new();
    assert!(dir.nightly(1, 0, 0..100));
    dir.run(origin(2, 1), 0..5, 2, true);
    assert!(!dir.nightly(3, 2, 0..0));
    assert_eq!(dir.restores(3, 3), day(1));
}

#[test]
fn the_backup_of_a_partly_restored_cluster_does_not_hide_the_whole_one() {
    let dir = Dir::new();
    let whole = dir.run(origin(1, 0), 0..20, 2, false).backup;
    assert!(dir.nightly(2, 1, 0..11));
    assert!(!dir.1.borrow()[0].contains("rm "), "{:?}", dir.1);
    let warnings = dir.choice(2, 2).warnings;
    assert!(
        warnings[0].contains("20 keys") && warnings[0].contains(&whole.name()),
        "{warnings:?}"
    );
}

#[test]
fn an_empty_backup_is_suspect_after_one_that_cannot_be_read() {
    let dir = Dir::new();
    fs::write(dir.released(1, 0, 0..20).path.join("manifest.json"), "{").expect("written");
    assert!(!dir.nightly(2, 1, 0..0) && dir.nightly(1, 2, 0..20));
}

#[test]
fn backups_without_a_sequence_are_ordered_and_judged() {
    let dir = Dir::new();
    dir.released(1, 365, 0..10);
    dir.released(1, 1, 0..10);
    assert_eq!(dir.restores(1, 2), day(1));
    dir.released(2, 2, 0..0);
    dir.released(2, 3, 50..52);
    assert_eq!(dir.restores(2, 4), day(1));
    assert!(!dir.nightly(2, 4, 50..52));

    // the nightly job keeps the old console after one backup with the new one
    let dir = Dir::new();
    dir.nightly(1, 0, 0..10);
    dir.released(1, 1, 0..10);
    assert_eq!(dir.restores(1, 2), day(1));
}

/// The disk of the backups was lost, too, and the nightly job ran before the operator fetched their copies.
#[test]
fn backups_that_are_copied_back_come_before_those_of_the_empty_cluster() {
    let (remote, dir) = (Dir::new(), Dir::new());
    let old = remote.run(origin(1, 0), 0..10, 2, false).backup;
    assert!(dir.nightly(2, 1, 0..0) && dir.nightly(2, 2, 50..52));
    fs::rename(&old.path, dir.path().join(old.name())).expect("moved");
    assert_eq!(dir.restores(2, 3), day(0));
    assert!(!dir.nightly(2, 3, 50..52));
}

#[test]
fn a_date_in_the_future_is_not_young() {
    let backup = Dir::new().released(1, 365, 0..0);
    let passes = |on| age_fault(&backup, Duration::from_secs(26 * 3600), day(on)).is_none();
    assert_eq!([0, 365, 366, 367].map(passes), [false, true, true, false]);
}

#[test]
fn a_damaged_manifest_of_the_latest_backup_is_an_error() {
    let dir = Dir::new();
    let (old, new) = (dir.released(1, 0, 0..3), dir.released(1, 1, 0..3));
    fs::write(new.path.join("manifest.json"), "{").expect("written");
    let why = Choice::of(dir.path(), None, day(2)).expect_err("damaged");
    assert!(why.to_string().contains(&old.name()), "{why}");
    assert!(dir.nightly(1, 2, 0..3) && old.path.exists() && new.path.exists());
    assert_eq!(dir.restores(1, 2), day(2));
}

#[test]
fn only_the_exact_value_of_a_lock_is_no_data() {
    let lock = json!({
        "holder": "a@b", "pid": 7, "command": "true", "since": "2026-12-22T03:00:00Z", "id": "00112233aabbccdd",
    });
    let with = |field: &str, value| {
        let mut other = lock.clone();
        other[field] = value;
        other
    };
    for (value, expected) in [
        (lock.clone(), true),
        (json!({"released_locks": []}), true),
        (with("id", json!("job-7")), false),
        (with("note", json!("mine")), false),
        (json!([[]]), false),
    ] {
        let values = [Content::Json(JsonText::from(&value)).into()];
        assert_eq!(is_lock("k", &values), expected, "{value}");
    }
}

#[test]
fn keys_that_expire_count_until_their_deadline() {
    let dir = Dir::new();
    let save = |origin: Origin, lasting: u32, sessions: u32| {
        let deadline = origin.started + Duration::from_secs(30 * 3600);
        let mut draft = Draft::begin(dir.path(), origin, false).expect("begun");
        for key in (0..lasting).chain(1_000..1_000 + sessions) {
            let mut entry = entry(key);
            entry.values[0].expires_at = (key >= 1_000).then_some(deadline);
            draft.add(&entry).expect("written");
        }
        draft
            .finish(Vec::new(), Ok(Losses::default()))
            .expect("written")
    };
    assert_eq!(save(origin(1, 0), 4, 100).backup.manifest.format, 2);
    let early = save(origin(1, 1), 4, 0).suspicion;
    assert!(
        matches!(&early, Some(Suspicion::Shrunk(why)) if why.contains("has 104 that")),
        "{early:?}"
    );
    let quiet = save(origin(1, 2), 4, 0);
    assert_eq!((quiet.suspicion, quiet.backup.manifest.format), (None, 1));
    assert_eq!(save(origin(1, 3), 4, 100).suspicion, None);
    let small = save(origin(1, 4), 1, 100).suspicion;
    assert!(
        matches!(&small, Some(Suspicion::Shrunk(why)) if why.contains("it has 1 key")),
        "{small:?}"
    );
    let lost = save(origin(2, 5), 4, 0).suspicion;
    assert!(matches!(lost, Some(Suspicion::Lost(_))), "a new cluster");
    assert_eq!(
        save(origin(2, 6), 4, 0).suspicion,
        None,
        "they have expired"
    );
}

/// Files of other jobs, with names as close to ours as possible. `outside` has a backup of cluster 1.
fn add_foreign_files(dir: &Path, outside: &Backup) {
    let time = |on| Kind::Regular.name(day(on));
    for file in [
        "lock".to_owned(),
        "manifest.json".to_owned(),
        format!("postgres.partial/{FIRST_FILE}"),
        format!("{}.partial/dump.sql", time(-1)),
        format!("{}.partial/manifest.json", time(-1)),
        format!("{}/dump.sql", time(0)),
        format!("{}.old/manifest.json", time(1)),
        time(2),
    ] {
        let path = dir.join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, "foreign").expect("written");
    }
    symlink(&outside.path, dir.join(time(-2))).expect("linked");
    symlink(&outside.path, dir.join(time(3) + ".partial")).expect("linked");
}

/// All files below `dir` with their content, also through symbolic links.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("readable") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            all.extend(files(&path));
        } else {
            all.insert(path.clone(), fs::read(&path).expect("readable"));
        }
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn keep_removes_only_its_own_old_backups_whatever_the_clock(
        runs in prop::collection::vec(
            (
                prop::sample::select(vec![1_u8, 1, 1, 2]),
                prop_oneof![-3..4_i64, Just(365), Just(-20_000)],
                prop::sample::select(vec![0_u32, 2, 8, 9, 10, 10]),
                1..4_usize,
                // afterwards the backup is damaged, or gets a foreign file
                0..5_u8,
            ),
            1..10,
        ),
    ) {
        let (outside, dir) = (Dir::new(), Dir::new());
        add_foreign_files(dir.path(), &outside.released(1, -2, 0..10));
        // in the order of their creation, each with whether it is good
        let mut made: Vec<(Backup, bool)> = Vec::new();
        // the last whole backup of each cluster, and those of them that a much smaller one has followed
        let (mut whole, mut protected) = (BTreeMap::new(), Vec::new());
        for (id, on, keys, keep, afterwards) in runs {
            let mut expected = files(dir.path());
            let Created { backup, suspicion } = dir.run(origin(id, on), 0..keys, keep, false);
            let is_own = |old: &Backup| old.manifest.origin.cluster_id == cluster(id);
            if matches!(suspicion, Some(Suspicion::Shrunk(_))) {
                protected.extend(whole.get(&id).cloned());
            }
            if suspicion.is_none() {
                whole.insert(id, backup.path.clone());
                prop_assert_eq!(&dir.choice(id, on).backup.path, &backup.path);
                let mut good = 1;
                for at in (0..made.len()).rev() {
                    if is_own(&made[at].0) && good >= keep && !protected.contains(&made[at].0.path) {
                        let old = made.remove(at).0.path;
                        expected.remove(&old.join(FIRST_FILE));
                        expected.remove(&old.join("manifest.json"));
                    } else if is_own(&made[at].0) {
                        good += usize::from(made[at].1);
                    }
                }
            }
            archive::verify(&backup, drop).expect("undamaged");
            expected.extend(files(&backup.path));
            expected.insert(dir.path().join(".ringmaster.lock"), Vec::new());
            prop_assert_eq!(files(dir.path()), expected);
            let is_damaged = afterwards == 0 && keys > 0;
            if is_damaged {
                fs::write(backup.path.join(FIRST_FILE), "damaged").expect("written");
            } else if afterwards == 1 {
                fs::write(backup.path.join("00002.jsonl.gz"), "foreign").expect("written");
            }
            made.push((backup, suspicion.is_none() && !is_damaged));
        }
    }
}
