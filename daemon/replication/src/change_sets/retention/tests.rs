use serde_json::json;

use super::{Keep::*, *};
use crate::change_sets::plan::Manifest;

/// In the stored form. `bytes` is `None` for one that has not ended.
fn record(prefix: &str, keeps_plan: bool, bytes: Option<u64>) -> super::Record {
    let range = json!({"start": 0, "end": 0});
    let end = bytes.map(|bytes| {
        let manifest =
            json!({"parts": 1, "keys": bytes, "bytes": bytes, "puts": range, "deletes": range});
        json!({"number": 1, "at": 0, "manifest": manifest, "is_complete": true})
    });
    let record = json!({
        "claim": {"id": "x", "prefix": prefix, "scope": 0, "began_after": 0},
        "name": null, "client": {"token": "ci", "address": "::1", "agent": ""}, "began_at": 0, "expires_at": 1,
        "keeps_plan": keeps_plan, "is_revert": false, "reverts": null, "reverted_by": null, "end": end,
        "progress": {"steps": 0, "counts": {"added": 0, "replaced": 0, "deleted": 0, "skipped": 0}},
    });
    serde_json::from_value(record).expect("valid")
}

#[test]
fn the_latest_plan_of_a_prefix_stays_and_earlier_ones_share_the_budget() {
    let (records, wanted): (Vec<_>, Vec<_>) = [
        (record("a/", true, Some(0)), Record),
        (record("a/", false, Some(5)), Record),
        (record("a/", true, Some(500)), RecordAndPlan),
        (record("a/", true, Some(70)), RecordAndPlan),
        (record("b/", true, Some(60)), RecordAndPlan),
        (record("b/", true, Some(40)), Record),
        (record("b/", true, Some(30)), RecordAndPlan),
        (record("a/", true, Some(1)), Record),
    ]
    .into_iter()
    .unzip();
    assert_eq!(verdicts(&records, &Register::default(), 100, 0), wanted);
}

#[test]
fn no_plan_stays_behind_a_dropped_record_of_an_overlapping_prefix() {
    let mut records = vec![record("a/web/", false, Some(1)); BARE_RECORDS_MAX + 1];
    records.extend([record("a/", true, Some(1)), record("b/", true, Some(1))]);
    let all = verdicts(&records, &Register::default(), 100, 0);
    assert_eq!(all[BARE_RECORDS_MAX..], [Nothing, Record, RecordAndPlan]);
}

#[test]
fn an_upload_stays_while_it_can_commit_or_is_being_applied() {
    let (records, mut register) = ([record("a/", false, None)], Register::default());
    let late = 2 * OPEN_FOR.as_millis() as u64;
    assert_eq!(verdicts(&records, &register, 0, 0), [RecordAndPlan]);
    assert_eq!(verdicts(&records, &register, 0, late), [Record]);
    let mut aborted = register.clone();
    aborted.abort(&records[0].claim, 0);
    assert_eq!(verdicts(&records, &aborted, 0, 0), [Record]);
    register.commit(&records[0].claim, &Manifest::default(), 0);
    assert_eq!(verdicts(&records, &register, 0, late), [RecordAndPlan]);
}

#[test]
fn empty_deploys_displace_no_plan_and_a_token_has_a_limit() {
    let kept = |records: &[super::Record]| {
        let all = verdicts(records, &Register::default(), 100, 0);
        (
            all.iter().filter(|keep| **keep != Nothing).count(),
            all[all.len() - 1],
        )
    };
    let mut empty = vec![record("a/", true, Some(0)); 6000];
    empty.push(record("a/", true, Some(9)));
    assert_eq!(kept(&empty), (BARE_RECORDS_MAX + 1, RecordAndPlan));
    let idle = (0..6000).map(|n| record(&format!("a/{}/", n % 40), true, Some(0)));
    let idle: Vec<_> = idle.chain([record("a/1/", true, Some(9))]).collect();
    assert_eq!(kept(&idle), (RECORDS_PER_TOKEN_MAX + 1, RecordAndPlan));
    let flood: Vec<_> = (0..6000)
        .map(|n| record(&format!("a/{n}/"), true, Some(1)))
        .collect();
    assert_eq!(kept(&flood), (RECORDS_PER_TOKEN_MAX, Nothing));
}

#[test]
fn neither_empty_runs_nor_a_rollback_displace_a_deploy() {
    let last = |records: &[super::Record]| verdicts(records, &Register::default(), 100, 0).pop();
    let mut runs = vec![record("a/", false, Some(0)); 2 * BARE_RECORDS_MAX];
    runs.push(record("a/", false, Some(9)));
    assert_eq!(last(&runs), Some(Record));
    let mut rollback = vec![record("a/", true, Some(45)); 3];
    (rollback[0].is_revert, rollback[1].reverted_by) = (true, Some("x".into()));
    assert_eq!(last(&rollback), Some(RecordAndPlan));
}
