//! Measures `ringmaster` with many keys: import, backup, restore into another cluster, and what clients
//! notice of a backup. The second cluster must end up with the same keys.

use std::{
    fs::File,
    io::{BufWriter, Write},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use rand::{Rng, SeedableRng, distr::Alphanumeric, rngs::StdRng};
use serde_json::Value;
use tokio::process::Command;

use crate::{
    client::Target,
    keys,
    load::{Figures, Load, cpu_seconds, memory_mb},
    ringd::Ringd,
    workload::Kind,
};

const CLIENTS: Load = Load {
    connections: 6,
    value_bytes: 100,
    preloaded: 0,
};
/// How often the memory of a command is read.
const WATCH: Duration = Duration::from_millis(50);

/// One run of `ringmaster`.
pub struct Run {
    pub answer: Value,
    pub seconds: f64,
    pub resident_mb: f64,
}

pub async fn run(
    keys: u64,
    value_bytes: usize,
    turn: Duration,
    ringd: &Path,
    dir: &Path,
) -> anyhow::Result<()> {
    let ringmaster = ringd.with_file_name("ringmaster");
    let file = dir.join("keys.jsonl");
    write_keys(&file, keys, value_bytes)?;
    let text_mb = file.metadata()?.len() as f64 / 1e6;
    println!("{keys} keys with values of {value_bytes} bytes, {text_mb:.0} MB as text\n");
    println!(
        "{:<28} {:>9} {:>9} {:>9} {:>13}",
        "", "seconds", "keys/s", "MB/s", "resident, MB"
    );

    let first = Ringd::start(ringd).await?;
    let target = first.target();
    let command = async |name: &str, target: &Target, args: &[&str]| {
        let run = ringmaster_run(&ringmaster, target, args).await;
        let run = run.with_context(|| name.to_owned())?;
        println!(
            "{name:<28} {:>9.1} {:>9.0} {:>9.1} {:>13.0}",
            run.seconds,
            keys as f64 / run.seconds,
            text_mb / run.seconds,
            run.resident_mb
        );
        anyhow::Ok(run.answer)
    };
    let path = |name: &str| dir.join(name).display().to_string();
    command("import", &target, &["import", &path("keys.jsonl"), "--yes"]).await?;
    wait_until_idle(&ringmaster, &target).await?;
    let saved = command("backup", &target, &["backup", &path("ring")]).await?;
    command("verify", &target, &["verify", &path("ring")]).await?;
    clients(&ringmaster, &target, &path("beside"), turn).await?;
    drop(first);

    let second = Ringd::start(ringd).await?;
    let target = second.target();
    command("restore", &target, &["restore", &path("ring"), "--yes"]).await?;
    wait_until_idle(&ringmaster, &target).await?;
    let copy = command(
        "backup of the restored",
        &target,
        &["backup", &path("copy")],
    )
    .await?;
    drop(second);
    ensure!(
        saved["manifest"]["files"] == copy["manifest"]["files"],
        "the restored cluster has other keys"
    );
    println!("\nboth backups are equal, byte for byte");
    Ok(())
}

/// Restores one backup with each `ringd`, and the console beside it, into a new cluster.
pub async fn compare_restores(
    count: u64,
    value_bytes: usize,
    programs: &[&Path],
    dir: &Path,
) -> anyhow::Result<()> {
    let path = |name: &str| dir.join(name).display().to_string();
    // the binary of `--against` is the older one, and may not read newer backups
    let oldest = programs.last().context("a program")?;
    let save = async |target: &Target, name: &str| {
        let console = oldest.with_file_name("ringmaster");
        wait_until_idle(&console, target).await?;
        let saved = ringmaster_run(&console, target, &["backup", &path(name)]).await?;
        anyhow::Ok(saved.answer["manifest"]["files"].clone())
    };
    let source = Ringd::start(oldest).await?;
    keys::preload(&source.target(), count, value_bytes).await?;
    let files = save(&source.target(), "ring").await?;
    drop(source);

    let mut seconds = Vec::new();
    for (n, program) in programs.iter().enumerate() {
        let cluster = Ringd::start(program).await?;
        let (target, console) = (cluster.target(), program.with_file_name("ringmaster"));
        let cpu = cpu_seconds(&target.pids);
        let run = ringmaster_run(&console, &target, &["restore", &path("ring"), "--yes"]).await?;
        println!(
            "{}: {count} keys restored in {:.1} s, {:.0} keys/s; {:.0} us a key on the nodes; the console takes {:.0} MB",
            program.display(),
            run.seconds,
            count as f64 / run.seconds,
            (cpu_seconds(&target.pids) - cpu) * 1e6 / count as f64,
            run.resident_mb
        );
        let restored = save(&target, &format!("copy-{n}")).await?;
        ensure!(restored == files, "the restored cluster has other keys");
        seconds.push(run.seconds);
    }
    if let [first, other] = seconds[..] {
        println!("{:.2} times as fast as the other binary", other / first);
    }
    Ok(())
}

/// Waits until the nodes do not count the requests of the last command as those of active clients.
async fn wait_until_idle(ringmaster: &Path, target: &Target) -> anyhow::Result<()> {
    loop {
        let members = ringmaster_run(ringmaster, target, &["members"]).await?;
        let members = members.answer["cluster_members"].as_object().cloned();
        let members = members.context("a list of members")?;
        if members.values().all(|m| m["load"]["puts_per_s"] == 0) {
            return Ok(());
        }
        tokio::time::sleep(WATCH).await;
    }
}

fn write_keys(file: &Path, keys: u64, value_bytes: usize) -> anyhow::Result<()> {
    let mut out = BufWriter::new(File::create(file)?);
    let mut random = StdRng::seed_from_u64(keys);
    for n in 0..keys {
        let value = (&mut random).sample_iter(Alphanumeric).take(value_bytes);
        let value: String = value.map(char::from).collect();
        writeln!(out, r#"{{"key":"user:{n:010}","value":"{value}"}}"#)?;
    }
    out.flush()?;
    Ok(())
}

/// Runs a command to its end. Its answer is JSON.
pub async fn ringmaster_run(program: &Path, target: &Target, args: &[&str]) -> anyhow::Result<Run> {
    let errors = tempfile::NamedTempFile::new()?;
    let began = Instant::now();
    let mut child = Command::new(program)
        .args(args)
        .args([
            "--output",
            "json",
            "--endpoint",
            &target.addresses.join(","),
        ])
        .stdout(Stdio::piped())
        .stderr(errors.reopen()?)
        .kill_on_drop(true)
        .spawn()?;
    let pid = child.id().context("it runs")?;
    let mut out = child.stdout.take().context("piped")?;
    let mut answer = Vec::new();
    let read = tokio::io::AsyncReadExt::read_to_end(&mut out, &mut answer);
    let mut read = std::pin::pin!(read);
    let mut resident_mb = 0.0_f64;
    loop {
        resident_mb = resident_mb.max(memory_mb(pid, "VmHWM").unwrap_or(0.0));
        if let Ok(read) = tokio::time::timeout(WATCH, &mut read).await {
            read?;
            break;
        }
    }
    let ended = child.wait().await?;
    ensure!(
        ended.success(),
        "{ended}: {}{}",
        std::fs::read_to_string(&errors)?,
        String::from_utf8_lossy(&answer)
    );
    Ok(Run {
        answer: serde_json::from_slice(&answer)?,
        seconds: began.elapsed().as_secs_f64(),
        resident_mb,
    })
}

/// Small reads and writes alone and beside backups, in turns.
async fn clients(
    ringmaster: &Path,
    target: &Target,
    dir: &str,
    turn: Duration,
) -> anyhow::Result<()> {
    let all = [Kind::Get, Kind::Put];
    let mut figures = [(); 2].map(|()| (Figures::default(), Figures::default()));
    CLIENTS.write_own_keys(target).await?;
    for _ in 0..2 {
        for (kind, (alone, beside)) in all.iter().zip(&mut figures) {
            alone.add(CLIENTS.run(target, *kind, turn).await?);
            let backups = async {
                loop {
                    ringmaster_run(ringmaster, target, &["backup", dir, "--keep", "1"]).await?;
                }
            };
            tokio::select! {
                some = CLIENTS.run(target, *kind, turn) => beside.add(some?),
                ended = backups => { let ended: anyhow::Result<()> = ended; ended?; }
            }
        }
    }
    println!();
    for (kind, (alone, beside)) in all.iter().zip(&figures) {
        println!(
            "{:<4} of {} clients: p99 {:.2} ms, beside a backup {:.2} ms ({:.2} times); {:.0} and {:.0} per second, {} failed",
            kind.name(target.protocol),
            CLIENTS.connections,
            alone.percentile_ms(99),
            beside.percentile_ms(99),
            beside.percentile_ms(99) / alone.percentile_ms(99),
            alone.per_second(),
            beside.per_second(),
            beside.failed,
        );
    }
    println!();
    Ok(())
}
