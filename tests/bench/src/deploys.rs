//! Measures deploys and their reverts with the console beside each daemon: a small sync until a live map has it, and
//! a sync and a revert of many keys, the return across many deploys, and many syncs at once.

use std::{
    cell::Cell,
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::ensure;
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use ringmaster_client::Client;
use test_support::cluster::Cluster;

use crate::{
    backup::{Run, ringmaster_run},
    ringd::{NODES, target_of},
};

const SMALL_KEYS: usize = 400;
const SMALL_TURNS: usize = 31;
const LARGE_TURNS: usize = 3;
const RETURNED: usize = 20;
const PREFIXES: usize = 500;
const AT_ONCE: usize = 200;

struct Site {
    cluster: Cluster,
    console: PathBuf,
    dir: PathBuf,
}

pub async fn run(keys: usize, programs: &[&Path], dir: &Path) -> anyhow::Result<()> {
    let mut sites = Vec::new();
    for ringd in programs {
        let mut cluster = Cluster::empty();
        cluster.set_program(ringd);
        cluster.form(NODES).await;
        let (console, dir) = (ringd.with_file_name("ringmaster"), dir.to_owned());
        sites.push(Site {
            cluster,
            console,
            dir,
        });
    }
    let mut small = vec![Vec::new(); sites.len()];
    for version in 0..SMALL_TURNS {
        for (site, times) in sites.iter().zip(&mut small) {
            times.push(site.until_a_map_has(version).await?);
        }
    }
    let mut syncs: Vec<Vec<Run>> = sites.iter().map(|_| Vec::new()).collect();
    let mut reverts: Vec<Vec<Run>> = sites.iter().map(|_| Vec::new()).collect();
    for site in &sites {
        site.sync("large/", keys, 0).await?;
    }
    for version in 1..=LARGE_TURNS {
        for (at, site) in sites.iter().enumerate() {
            syncs[at].push(site.sync("large/", keys, version).await?);
            let name = format!("--change-set=large/{version}");
            let revert = site.console(&["revert", &name, "--yes"]).await?;
            ensure!(
                revert.answer["applied"]["restored"] == keys,
                "{}",
                revert.answer["applied"]
            );
            reverts[at].push(revert);
        }
    }
    for (at, program) in programs.iter().enumerate() {
        println!("{}", program.display());
        let ms = 1000.0 * median(small[at].iter().copied());
        println!("  sync of {SMALL_KEYS} keys, until a live map has them: {ms:.0} ms");
        for (what, runs) in [("sync", &syncs[at]), ("revert", &reverts[at])] {
            let seconds = median(runs.iter().map(|run| run.seconds));
            let memory = median(runs.iter().map(|run| run.resident_mb));
            println!("  {what} of {keys} keys: {seconds:.2} s, and {memory:.0} MiB in the console");
        }
    }
    // the release to compare with may lack these
    sites[0].print_returns().await?;
    sites[0].print_syncs_at_once().await
}

impl Site {
    async fn print_returns(&self) -> anyhow::Result<()> {
        for keys in [SMALL_KEYS, 10 * SMALL_KEYS] {
            let (mut ones, mut alls) = (Vec::new(), Vec::new());
            for turn in 0..LARGE_TURNS {
                let prefix = format!("return-{keys}-{turn}/");
                for version in 0..=RETURNED + 1 {
                    self.sync(&prefix, keys, version).await?;
                }
                let one = format!("--change-set={prefix}{}", RETURNED + 1);
                ones.push(self.console(&["revert", &one, "--yes"]).await?);
                let all = format!("--after={prefix}0");
                alls.push(self.console(&["revert", &all, "--yes"]).await?);
                ensure!(
                    alls[turn].answer["applied"]["restored"] == keys,
                    "{}",
                    alls[turn].answer
                );
            }
            let [one, all] = [&ones, &alls].map(|runs| median(runs.iter().map(|run| run.seconds)));
            let memory = median(alls.iter().map(|run| run.resident_mb));
            println!(
                "revert of {keys} keys: {one:.3} s; across {RETURNED} deploys: {all:.3} s, and {memory:.0} MiB"
            );
        }
        Ok(())
    }

    async fn print_syncs_at_once(&self) -> anyhow::Result<()> {
        let sync = async |(n, version)| self.sync(&format!("fleet/service-{n}/"), 2, version).await;
        let all = stream::iter(0..PREFIXES)
            .map(|n| sync((n, 0)))
            .buffer_unordered(8);
        all.try_for_each(|_| async { Ok(()) }).await?;
        // two pages
        self.sync("fleet/read/", 6000, 0).await?;
        let (client, began) = (
            Client::new(&target_of(&self.cluster).addresses)?,
            Instant::now(),
        );
        let syncs = try_join_all((0..AT_ONCE).map(|n| sync((n, 1))));
        let listings = Cell::new(0);
        let reader = async {
            loop {
                let items: Vec<_> = client.items::<String>("fleet/read/").try_collect().await?;
                ensure!(items.len() == 6000, "{} items", items.len());
                listings.set(listings.get() + 1);
            }
        };
        tokio::select! {
            synced = syncs => drop(synced?),
            failed = reader => return failed,
        }
        let (seconds, listings) = (began.elapsed().as_secs_f64(), listings.get());
        println!(
            "{AT_ONCE} syncs at once among {PREFIXES} prefixes, beside {listings} listings: {seconds:.1} s, none failed"
        );
        Ok(())
    }

    async fn console(&self, arguments: &[&str]) -> anyhow::Result<Run> {
        ringmaster_run(&self.console, &target_of(&self.cluster), arguments).await
    }

    /// Writes a file of 100 bytes for each key, and returns the arguments that deploy them.
    fn files(&self, prefix: &str, keys: usize, version: usize) -> anyhow::Result<[String; 5]> {
        let source = self.dir.join(prefix);
        fs::create_dir_all(&source)?;
        for key in 0..keys {
            fs::write(
                source.join(key.to_string()),
                format!("{:x<100}", format!("{version} ")),
            )?;
        }
        Ok([
            "sync".to_owned(),
            "--yes".to_owned(),
            format!("--prefix={prefix}"),
            format!("--from-dir={}", source.display()),
            format!("--change-set={prefix}{version}"),
        ])
    }

    async fn sync(&self, prefix: &str, keys: usize, version: usize) -> anyhow::Result<Run> {
        let arguments = self.files(prefix, keys, version)?;
        self.console(&arguments.each_ref().map(String::as_str))
            .await
    }

    /// In seconds, from the start of the console.
    async fn until_a_map_has(&self, version: usize) -> anyhow::Result<f64> {
        let client = Client::new(&target_of(&self.cluster).addresses[1..])?;
        let mut map = client.live_map::<String>("small/").await?;
        let (arguments, start) = (
            self.files("small/", SMALL_KEYS, version)?,
            format!("{version} "),
        );
        let (arguments, began) = (arguments.each_ref().map(String::as_str), Instant::now());
        let has_all = async {
            while map
                .changed()
                .await?
                .iter()
                .filter(|(_, value)| value.starts_with(&start))
                .count()
                < SMALL_KEYS
            {}
            anyhow::Ok(began.elapsed().as_secs_f64())
        };
        Ok(tokio::try_join!(has_all, self.console(&arguments))?.0)
    }
}

fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}
