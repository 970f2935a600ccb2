//! Ninety nights of backups with accidents: a backup from before each one remains for as long as the options promise.

use std::collections::BTreeSet;

use rand::{Rng, SeedableRng, rngs::StdRng};

use super::{
    tests::{entry, origin},
    *,
};

const KEEP: Keep = Keep {
    last: 2,
    daily: 5,
    weekly: 4,
};

/// Keys that have disappeared, and the last night on which a backup must still have them.
struct Accident {
    keys: Vec<u32>,
    until: i64,
}

fn keys_in(backup: &Backup) -> BTreeSet<String> {
    let entries = Input::Backup(backup.clone().into())
        .entries()
        .expect("readable");
    entries.map(|entry| entry.expect("intact").key).collect()
}

fn play(seed: u64) -> [usize; 2] {
    let (dir, mut random) = (
        tempfile::tempdir().expect("a directory"),
        StdRng::seed_from_u64(seed),
    );
    // each key with the night before which it was written
    let mut keys: Vec<(u32, i64)> = (0..40).map(|key| (key, -100)).collect();
    let (mut next, mut losses, mut accidents) = (40, Losses::default(), Vec::<Accident>::new());
    let (mut checked, mut pruned, mut last_jump) = (0, 0, 0);
    for night in 0..90 {
        keys.extend((next..next + 3).map(|key| (key, night)));
        next += 3;
        let most = keys.len() * 2 / 3;
        let (mut date, mut is_asked, mut is_baseline) = (night, true, false);
        // a key that was written in the week of the accident may be in no weekly backup
        let mut remove = |count: usize, until: i64| {
            let gone = keys.drain(..count).filter(|(_, since)| night - since > 21);
            let keys = gone.map(|(key, _)| key).collect();
            accidents.push(Accident { keys, until });
        };
        // the current week counts, and so does one wrong date
        let by_age = night + 7 * (i64::from(KEEP.weekly) - 3);
        match random.random_range(0..30) {
            _ if night < 8 => {}
            0 => {
                remove(3, i64::MAX);
                losses.past = [format!("node-1 {night}")].into();
                is_asked = random.random();
            }
            1 | 2 => remove(3, by_age),
            3 => remove(most, by_age),
            4 | 5 => is_asked = false,
            6 => date -= 400,
            7 if night > last_jump + 28 => (date, last_jump) = (night + 400, night),
            8 => {
                is_baseline = true;
                for accident in accidents
                    .iter_mut()
                    .filter(|accident| accident.until == i64::MAX)
                {
                    accident.until = 0;
                }
            }
            _ => {}
        }
        let origin = origin(1, date);
        let mut draft = Draft::begin(dir.path(), origin.clone(), is_baseline).expect("begun");
        for (key, _) in &keys {
            draft.add(&entry(*key)).expect("written");
        }
        let report = is_asked.then(|| losses.clone()).ok_or_else(String::new);
        let created = draft.finish(Vec::new(), report).expect("written");
        assert!(
            is_asked || created.suspicion.is_some(),
            "seed {seed}, night {night}"
        );
        if created.suspicion.is_none() {
            prune(dir.path(), &created.backup, KEEP, origin.started, |_| {}).expect("pruned");
        }
        let left = History::read(dir.path(), origin.started)
            .expect("readable")
            .all;
        pruned = usize::try_from(night).expect("not negative") + 1 - left.len();
        let left: Vec<_> = left.iter().map(|listed| keys_in(&listed.backup)).collect();
        for accident in accidents.iter().filter(|accident| night <= accident.until) {
            let has_all = |saved: &BTreeSet<String>| {
                accident
                    .keys
                    .iter()
                    .all(|key| saved.contains(&entry(*key).key))
            };
            assert!(
                left.iter().any(has_all),
                "seed {seed}, night {night}: {:?} are gone",
                accident.keys
            );
            checked += accident.keys.len();
        }
    }
    [checked, pruned]
}

#[test]
fn a_backup_from_before_each_accident_remains() {
    for seed in 0..3 {
        let [checked, pruned] = play(seed);
        assert!(
            checked > 0 && pruned > 45,
            "seed {seed}: checked {checked}, pruned {pruned}"
        );
    }
}
