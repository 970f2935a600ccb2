//! A key history that is reported as complete lacks no acknowledged write.

use std::{collections::BTreeMap, time::SystemTime};

use ringmaster_shared::{
    api::versions::{ChangeKind, VersionsResponse},
    json_text::JsonText,
};

use super::record::Op;
use crate::{client::Api, history::Recorder};

/// Returns the number of writes that it has examined.
pub async fn check(recorder: &Recorder, api: &Api) -> usize {
    let mut by_key: BTreeMap<String, Vec<Op>> = BTreeMap::new();
    for op in recorder.writes() {
        by_key.entry(op.key.clone()).or_default().push(op);
    }
    let mut examined = 0;
    for (key, writes) in by_key {
        let path = format!("/api/v1/versions?key={key}&versions=1000&values=true");
        let found: VersionsResponse = api.get(&path).await.expect("a history");
        let (Some(since), false) = (found.coverage.complete_since, found.keys[0].more) else {
            continue;
        };
        let (since, versions) = (
            SystemTime::from(since) + recorder.skew(),
            &found.keys[0].versions,
        );
        // a coordinator combines writes that wait together, also forwarded ones, and stores only the last
        let is_alone = |op: &Op, ended| {
            let overlaps = |other: &&Op| {
                other.called <= ended && other.ended().is_none_or(|end| end >= op.called)
            };
            writes.iter().filter(overlaps).count() == 1
        };
        let is_due = |op: &&Op| {
            op.ended().is_some_and(|ended| is_alone(op, ended))
                && recorder.wall_time(op.called) > since
        };
        let mut deletes = 0;
        for op in writes.iter().filter(is_due) {
            let write = op.write().expect("a write");
            let value = Some(write.id.to_string());
            let is_shown = versions
                .iter()
                .any(|v| v.value.as_ref().map(JsonText::as_str) == value.as_deref());
            assert!(
                write.deletes || is_shown,
                "the history lacks {op}: {found:#?}"
            );
            deletes += usize::from(write.deletes);
            examined += 1;
        }
        let shown = versions.iter().filter(|v| v.change == ChangeKind::Deleted);
        assert!(
            shown.count() >= deletes,
            "the history lacks one of {deletes} deletes: {found:#?}"
        );
    }
    examined
}
