use super::*;
use crate::testing::{key, number, record};

fn line(old: Option<u64>, new: Option<u64>, compared: &Record) -> Line {
    let write = Write {
        key: key("k"),
        context: compared.clock.clone(),
        new: new.map(number),
    };
    let old = old.map(number);
    Line { write, old }
}

fn stored(counter: u64, value: Option<u64>) -> Record {
    let mut record = record("a", counter, counter);
    (record.siblings[0].value, record.siblings[0].hlc) = (value.map(number), Hlc(counter));
    record
}

#[test]
fn a_read_decides_what_is_left_to_do() {
    let (nothing, one, deleted) = (Record::default(), stored(20, Some(1)), stored(20, None));
    let write = |record: &Record| Verdict::Write(record.clock.clone());
    for (why, line, found, verdict) in [
        (
            "unchanged",
            line(Some(1), Some(2), &one),
            one.clone(),
            write(&one),
        ),
        (
            "written",
            line(Some(1), Some(2), &one),
            stored(21, Some(2)),
            Verdict::Done,
        ),
        (
            "replaced",
            line(Some(1), Some(2), &one),
            stored(21, Some(3)),
            Verdict::Skip,
        ),
        (
            "rewritten",
            line(Some(1), Some(2), &one),
            stored(21, Some(1)),
            Verdict::Skip,
        ),
        (
            "deleted",
            line(Some(1), Some(2), &one),
            stored(21, None),
            Verdict::Skip,
        ),
        (
            "deleted and collected",
            line(Some(1), Some(2), &one),
            nothing.clone(),
            Verdict::Skip,
        ),
        (
            "deleted as planned",
            line(Some(1), None, &one),
            stored(21, None),
            Verdict::Done,
        ),
        (
            "collected",
            line(None, Some(2), &deleted),
            nothing.clone(),
            write(&nothing),
        ),
        (
            "a collected one returns",
            line(None, Some(2), &nothing),
            stored(5, None),
            write(&stored(5, None)),
        ),
        (
            "created and deleted",
            line(None, Some(2), &nothing),
            stored(21, None),
            Verdict::Skip,
        ),
    ] {
        assert_eq!(line.verdict(&found, Hlc(10), 0), verdict, "{why}");
    }
}

#[test]
fn deletes_follow_all_puts() {
    let (put, delete) = (
        line(None, Some(1), &Record::default()),
        line(Some(1), None, &Record::default()),
    );
    let mut manifest = Manifest::default();
    for part in [vec![delete.clone()], vec![put.clone(), delete], vec![put]] {
        manifest.add(&part).expect("small");
    }
    let steps: Vec<_> = manifest
        .steps()
        .map(|step| (step.part, step.deletes))
        .collect();
    assert_eq!(steps, [(1, false), (2, false), (0, true), (1, true)]);
}

#[test]
fn a_plan_past_a_limit_is_refused() {
    let part = [line(None, Some(1), &Record::default())];
    for (keys, bytes, fits) in [
        (KEYS_MAX - 1, 0, true),
        (KEYS_MAX, 0, false),
        (0, PLAN_BYTES_MAX, false),
    ] {
        let mut manifest = Manifest {
            keys,
            bytes,
            ..Manifest::default()
        };
        assert_eq!(manifest.add(&part).is_ok(), fits);
    }
}

#[test]
fn the_stored_forms_stay_readable() {
    let lines = vec![line(Some(1), None, &Record::default())];
    let bytes = postcard::to_stdvec(&lines).expect("encodes");
    assert_eq!(bytes, b"\x01\x01k\x00\x00\x01\x00\x011");
    let keys = PlanKeys::of_hashes(vec![PlanKeys::hash(&key("a")), 1]);
    assert_eq!(&keys.encode()[..], b"\x01\0\0\0\x1f\x4e\x96\x1e");
    assert!(PlanKeys::decode(&keys.encode()).contains(&key("a")) && !keys.contains(&key("b")));
}
