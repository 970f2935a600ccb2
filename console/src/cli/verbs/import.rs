//! `ringmaster import`: a restore from the export of a cluster, of etcd or of Consul, or from a live Redis.

use std::path::Path;

use ringmaster_client::Client;
use ringmaster_data::{
    archive::{Input, Rules, Skipped},
    bulk::{Cluster, Connected, value_limit},
    redis_import,
    restore::Plan,
};
use ringmaster_ops::format;

use super::restore::{NAMED, apply, begin, preview, undo_directory};
use crate::{
    cli::{
        args::ImportArgs,
        error::Result,
        long_work::{OBSERVER, off_thread},
    },
    exit::{self, Exit},
    output::{notice, report},
};

pub async fn run(client: &Client, args: &ImportArgs) -> Result<Exit> {
    let rules = Rules {
        raw: args.raw,
        with_leases: args.with_leases,
        empty_values: args.empty_values,
    };
    let file = args.file.clone();
    let (input, skipped) = if redis_import::is_url(&file) {
        let Connected {
            cluster, status, ..
        } = Cluster::connect(client, |_| {}).await?;
        let ring = cluster.ring().await?;
        let cluster = redis_import::Abilities {
            has_databases: ring.has_redis_databases,
            clock: cluster.clock(&ring).await?.refined(),
            value_bytes_max: value_limit(&status).unwrap_or(usize::MAX),
        };
        let password = std::env::var("REDISCLI_AUTH").ok();
        off_thread(move || redis_import::read(&file, password, cluster, OBSERVER)).await?
    } else {
        off_thread(move || Input::read(&file, rules)).await?
    };
    let is_whole = report_skipped(&skipped);
    if input.keys() == 0 {
        report!("warning: the input has no keys to import");
    }
    let cluster = Cluster::connect(client, notice).await?;
    let plan = Plan {
        overwrite: args.overwrite,
        skip_expiring: args.skip_expiring,
        ..Plan::default()
    };
    let undo_dir = undo_directory(&plan, args.undo_dir.as_deref(), Path::new("."))?;
    let restore = begin(cluster, input, plan).await?;
    if args.yes {
        apply(client, &restore, undo_dir.as_deref(), args.output.output).await?;
    } else {
        preview(&restore, undo_dir.as_deref(), args.output.output).await?;
    }
    Ok(exit::ok_if(is_whole))
}

/// Returns whether everything that can be imported was.
fn report_skipped(skipped: &Skipped) -> bool {
    let count = |n: usize| format::plural(n, "key");
    if skipped.leases > 0 {
        let keys = count(skipped.leases as usize);
        report!(
            "left out {keys} with a lease or a session, which would never expire; --with-leases imports them"
        );
    }
    if skipped.folders > 0 {
        report!(
            "left out {} a folder",
            format::plural_of(
                skipped.folders as usize,
                "key that only names",
                "keys that only name"
            )
        );
    }
    if skipped.is_part {
        report!("the file says that there are more keys: export them without a limit");
    }
    for key in skipped.keys.iter().take(NAMED) {
        report!("left out {key:?}, because it is not UTF-8");
    }
    if skipped.keys.len() > NAMED {
        report!("left out {} that are not UTF-8", count(skipped.keys.len()));
    }
    for (why, (all, named)) in &skipped.unsupported {
        report!("left out {}, because {why}:", count(*all));
        for key in named {
            report!("  {key:?}");
        }
        if *all > named.len() {
            report!("  and {} more", all - named.len());
        }
    }
    skipped.keys.is_empty() && skipped.unsupported.is_empty() && !skipped.is_part
}
