use jiff::SignedDuration;
use ringmaster_shared::api::change_sets::StalledChangeSet;

use super::*;

#[test]
fn a_change_set_that_stalls_on_several_nodes_is_one_warning() {
    let mut scene = fixture::healthy();
    for (seconds, node) in (30..).zip(scene.cluster.nodes.values_mut()) {
        node.status
            .as_mut()
            .expect("answered")
            .value
            .stalled_change_sets = vec![StalledChangeSet {
            id: "abc".to_owned(),
            since: scene.utc - SignedDuration::from_secs(seconds),
            error: "disks are nearly full".to_owned(),
        }];
    }
    let [finding] = &findings(&scene)[..] else {
        panic!("one finding");
    };
    assert_eq!(
        (finding.code, finding.severity),
        (Code::ChangeSetStalled, Severity::Warning)
    );
    assert_eq!(
        finding.title,
        "Change set abc has made no progress for 32 s"
    );
}
