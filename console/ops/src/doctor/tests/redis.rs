//! What Redis clients lack: a warning only while it goes on, or while applications share their keys.

use jiff::SignedDuration;
use ringmaster_shared::api::{
    health::{RedisQueues, RedisRefusal},
    top::ClientId,
};

use super::*;

/// Each node has the refusals with this need, count and age in seconds.
fn found(refusals: &[(&str, u64, i64)]) -> Vec<(Code, Severity)> {
    let mut scene = fixture::healthy();
    let refusal = |&(lacks, count, age): &(&str, u64, i64)| RedisRefusal {
        client: ClientId::default(),
        lacks: lacks.to_owned(),
        is_of_database: lacks.starts_with("database"),
        count,
        last: scene.utc - SignedDuration::from_secs(age),
    };
    let refusals: Vec<_> = refusals.iter().map(refusal).collect();
    for node in scene.cluster.nodes.values_mut() {
        let status = &mut node.status.as_mut().expect("answered").value;
        status.redis_refusals.clone_from(&refusals);
    }
    findings(&scene)
        .iter()
        .map(|f| (f.code, f.severity))
        .collect()
}

#[test]
fn refusals_add_up_over_the_nodes_and_age() {
    let code = Code::RedisUnsupported;
    assert_eq!(found(&[("LPUSH", 1, 0)]), [(code, Severity::Info)]);
    assert_eq!(found(&[("LPUSH", 4, 50)]), [(code, Severity::Warning)]);
    assert_eq!(found(&[("LPUSH", 900, 70)]), [(code, Severity::Info)]);
    assert_eq!(found(&[("LPUSH", 900, 4000)]), []);
}

#[test]
fn one_database_is_harmless_and_two_are_shared() {
    let (code, one, two) = (
        Code::RedisDatabasesShared,
        ("database 1", 900, 0),
        ("database 2", 1, 9000),
    );
    assert_eq!(found(&[one]), [(code, Severity::Info)]);
    assert_eq!(found(&[one, two]), [(code, Severity::Warning)]);
}

#[test]
fn only_repeated_and_recent_queues_get_a_hint() {
    for (count, age, hints) in [(2, 0, 0), (50, 0, 1), (50, 700, 0)] {
        let mut scene = fixture::healthy();
        let last = scene.utc - SignedDuration::from_secs(age);
        for node in scene.cluster.nodes.values_mut() {
            let (status, client) = (node.status.as_mut().expect("answered"), ClientId::default());
            status.value.redis_queues = Some(RedisQueues {
                client,
                count,
                last,
            });
        }
        let found = findings(&scene).into_iter().map(|f| (f.code, f.severity));
        let hint = (Code::RedisCommandsQueue, Severity::Info);
        assert_eq!(found.collect::<Vec<_>>(), vec![hint; hints]);
    }
}
