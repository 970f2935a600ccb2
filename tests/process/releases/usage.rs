//! Reports of load, sizes and locks in a cluster that is being upgraded.

use ringmaster_shared::api::{
    contents::{LocksResponse, SizesResponse},
    top::{Absence, TopResponse},
};
use serde_json::json;
use test_support::{
    binaries::{Binaries, binaries},
    cluster::{Cluster, id},
    released::Release,
    wait::{GENEROUS, eventually, holds, same},
};

test_support::with_releases!(older_members_are_named_and_old_locks_are_found:
    earlier_release_e74669e V0_2_0, earlier_release_97328c3 V0_3_0);

async fn older_members_are_named_and_old_locks_are_found(_: Release, programs: &Binaries) {
    let mut cluster = Cluster::empty();
    cluster.set_program(&programs.ringd);
    cluster.form(3).await;
    let (api, lock) = (
        cluster.api(0),
        json!({"holder": "h", "pid": 1, "command": "c", "since": "2026-01-01T00:00:00Z", "id": "1"}),
    );
    assert_eq!(
        api.put("lock", &lock).await.expect("a response").status,
        200
    );
    for upgraded in 0..2 {
        cluster.nodes[upgraded].stop().await;
        cluster.nodes[upgraded].set_program(binaries().ringd.clone());
        cluster.run(upgraded, &cluster.seed(2)).await;
        cluster.agree().await;
        let old = (upgraded + 1..3)
            .map(|n| (id(n), Absence::TooOld))
            .collect();
        eventually("the reports", GENEROUS, async || {
            let top: TopResponse = api.get("/api/v1/top").await?;
            same("missing", &top.missing, &old)?;
            let locks: LocksResponse = api.get("/api/v1/locks").await?;
            same("partial", &locks.partial, &(upgraded == 0))?;
            let sizes: SizesResponse = api.get("/api/v1/sizes").await?;
            let is_found = locks.locks.len() == 1 && sizes.total.keys == 1;
            holds(upgraded == 0 || is_found, format!("{locks:?} {sizes:?}"))
        })
        .await;
    }
}
