//! Measures `ringmaster sync` between two prefixes: its rate compared with `import --overwrite`, and how its time and
//! memory grow with ten times the keys.

use std::{
    fs::File,
    io::{BufWriter, Write},
    path::Path,
};

use anyhow::ensure;

use crate::{
    backup::{Run, ringmaster_run},
    ringd::Ringd,
};

/// Imports and syncs of both sizes take turns, and the median of each counts.
const TURNS: usize = 3;

pub async fn run(keys: u64, value_bytes: usize, ringd: &Path, dir: &Path) -> anyhow::Result<()> {
    ensure!(keys >= 10, "--sync needs at least 10 keys");
    let (console, file) = (ringd.with_file_name("ringmaster"), dir.join("keys.jsonl"));
    let undo = dir.display().to_string();
    let change = async |size: &Size, arguments: &[&str], outcome: &str| {
        let mut arguments = [arguments, &["--yes"]].concat();
        if arguments[0] != "sync" {
            arguments.extend(["--undo-dir", &undo]);
        }
        let run = ringmaster_run(&console, &size.cluster.target(), &arguments).await?;
        ensure!(run.answer[outcome] == size.keys, "{}", run.answer);
        Ok(run)
    };
    let import = async |size: &Size, prefix: &str, version: usize| {
        let mut out = BufWriter::new(File::create(&file)?);
        for n in 0..size.keys {
            let value = format!("{:x<value_bytes$}", format!("{version} {n} "));
            writeln!(out, r#"{{"key":"{prefix}{n:010}","value":"{value}"}}"#)?;
        }
        out.flush()?;
        let (file, outcome) = (
            file.display().to_string(),
            if version == 0 { "added" } else { "replaced" },
        );
        change(size, &["import", &file, "--overwrite"], outcome).await
    };
    let mut sizes = [
        Size::start(keys / 10, ringd).await?,
        Size::start(keys, ringd).await?,
    ];
    for size in &sizes {
        import(size, "from/", 0).await?;
        import(size, "to/", 0).await?;
    }
    let sync = ["sync", "--prefix=to/", "--from-prefix=from/", "--delete"];
    for version in 1..=TURNS {
        for size in &mut sizes {
            let imported = import(size, "from/", version).await?;
            let synced = change(size, &sync, "replaced").await?;
            size.imports.push(imported);
            size.syncs.push(synced);
        }
    }
    let [small, large] = sizes.map(Size::report);
    let more_bytes = (large.resident_mb - small.resident_mb) * 1024.0 * 1024.0;
    println!(
        "ten times the keys take {:.1} times as long, and {:.0} bytes more memory for each",
        large.seconds / small.seconds,
        more_bytes / (keys - keys / 10) as f64
    );
    Ok(())
}

/// A cluster with so many keys under each prefix, and the runs that have replaced them all.
struct Size {
    keys: u64,
    cluster: Ringd,
    imports: Vec<Run>,
    syncs: Vec<Run>,
}

impl Size {
    async fn start(keys: u64, ringd: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            keys,
            cluster: Ringd::start(ringd).await?,
            imports: Vec::new(),
            syncs: Vec::new(),
        })
    }

    /// Returns the median sync.
    fn report(self) -> Run {
        let (keys, import, sync) = (self.keys, median(self.imports), median(self.syncs));
        println!(
            "{keys} keys: import --overwrite {:.0} keys/s, sync {:.0} keys/s ({:.2} times the rate); the sync takes {:.0} MiB",
            keys as f64 / import.seconds,
            keys as f64 / sync.seconds,
            import.seconds / sync.seconds,
            sync.resident_mb
        );
        sync
    }
}

fn median(mut runs: Vec<Run>) -> Run {
    runs.sort_by(|a, b| a.seconds.total_cmp(&b.seconds));
    runs.swap_remove(runs.len() / 2)
}
