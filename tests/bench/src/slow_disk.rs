//! Reads through each node while the syncs of one are slow, and conditional writes go through all.

use std::{path::Path, time::Duration};

use futures_util::future::try_join_all;
use test_support::cluster::Cluster;

use crate::{
    client::Target, distance::delays::Delays, keys, load::Load, ringd::target_of, workload::Kind,
};

const SYNC: Duration = Duration::from_millis(800);
const LENGTH: Duration = Duration::from_secs(30);

pub async fn run(ringd: &Path) -> anyhow::Result<()> {
    let mut cluster = Cluster::empty();
    cluster.set_program(ringd);
    cluster.form(3).await;
    let load = Load {
        connections: 1,
        value_bytes: 100,
        preloaded: 1000,
    };
    keys::preload(&target_of(&cluster), load.preloaded, load.value_bytes).await?;
    cluster.nodes[0].stop().await;
    cluster.nodes[0].add_wrapper(
        Delays {
            sync: SYNC,
            ..Delays::default()
        }
        .wrapper(),
    );
    cluster.run(0, &[]).await;
    cluster.agree().await;

    let all = target_of(&cluster);
    let read = async |address: &String| {
        let one = Target {
            addresses: vec![address.clone()],
            ..all.clone()
        };
        load.run(&one, Kind::GetAny, LENGTH).await
    };
    let creators = Load {
        connections: 6,
        ..load
    };
    let (writes, reads) = creators
        .run_during(
            &all,
            Kind::Create,
            try_join_all(all.addresses.iter().map(read)),
        )
        .await?;
    println!(
        "each sync of node-1 takes {SYNC:?}; {:.0} conditional writes a second",
        writes.per_second()
    );
    for (node, reads) in cluster.nodes.iter().zip(reads) {
        let [p50, p99, longest] = [50, 99, 100].map(|percent| reads.percentile_ms(percent));
        println!(
            "{}: {:.0} reads a second, p50 {p50:.2} ms, p99 {p99:.2} ms, longest {longest:.0} ms",
            node.id,
            reads.per_second()
        );
    }
    Ok(())
}
