//! Runs processes under callgrind, with clocks that can be slowed down, and collects their profiles.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
    time::{Duration, Instant, UNIX_EPOCH},
};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use tempfile::TempDir;
use tokio::process::Command;

use super::profile::Counts;

const CLOCK_SOURCE: &str = include_str!("clock.c");
/// Offsets in the file that `clock.c` reads.
const SLOW_FROM: u64 = 0;
const SLOW_UNTIL: u64 = 8;
/// A size that no copy reaches.
const NEVER: u32 = 1 << 30;
const IDLE_POLL: Duration = Duration::from_micros(200);
const IDLE_DEADLINE: Duration = Duration::from_secs(60);

pub struct Callgrind {
    dir: TempDir,
    clock: File,
}

impl Callgrind {
    pub async fn prepare() -> anyhow::Result<Self> {
        let valgrind = run(Command::new("valgrind").arg("--version")).await;
        valgrind.context("the counts need valgrind (Debian: apt-get install valgrind)")?;
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("clock.c"), CLOCK_SOURCE)?;
        let flags = ["-O2", "-shared", "-fPIC", "-o", "clock.so", "clock.c"];
        run(Command::new("cc").args(flags).current_dir(&dir)).await?;
        let clock = File::create(dir.path().join("clock"))?;
        clock.write_all_at(&[i64::MAX.to_ne_bytes(); 2].concat(), 0)?;
        Ok(Self { dir, clock })
    }

    /// The command that runs a program, which follows it. Nothing is counted before [`Self::begin`].
    pub fn wrapper(&self) -> Vec<String> {
        let dir = self.dir.path().display();
        vec![
            "env".into(),
            format!("LD_PRELOAD={dir}/clock.so"),
            format!("BENCH_CLOCK={dir}/clock"),
            // several workers would steal tasks from each other by chance
            "RINGD_LIMITS_THREADS=1".into(),
            // the same for the echo server, and for nodes without that setting
            "TOKIO_WORKER_THREADS=1".into(),
            // valgrind counts an instruction for each byte of `rep movsb`, which glibc uses for large copies
            format!(
                "GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold={NEVER}:glibc.cpu.x86_rep_stosb_threshold={NEVER}"
            ),
            "valgrind".into(),
            "--tool=callgrind".into(),
            "--instr-atstart=no".into(),
            "--fair-sched=yes".into(),
            "--separate-threads=yes".into(),
            "--separate-recs=1".into(),
            "--compress-strings=no".into(),
            "--dump-line=no".into(),
            self.pipes(),
            format!("--callgrind-out-file={dir}/profile-%p"),
        ]
    }

    /// Slows the clocks of all processes down, once.
    pub fn slow_clocks(&self) -> anyhow::Result<()> {
        self.write_time(SLOW_FROM)
    }

    pub fn release_clocks(&self) -> anyhow::Result<()> {
        self.write_time(SLOW_UNTIL)
    }

    fn write_time(&self, offset: u64) -> anyhow::Result<()> {
        let ns = i64::try_from(UNIX_EPOCH.elapsed()?.as_nanos())?;
        Ok(self.clock.write_all_at(&ns.to_ne_bytes(), offset)?)
    }

    pub async fn begin(&self, pids: &[u32]) -> anyhow::Result<()> {
        self.order(pids, &["instrumentation", "on"]).await
    }

    /// Discards what was counted so far.
    pub async fn zero(&self, pids: &[u32]) -> anyhow::Result<()> {
        self.order(pids, &["zero"]).await
    }

    /// The counts of each process since the last call, or since [`Self::zero`].
    pub async fn take(&self, pids: &[u32]) -> anyhow::Result<Vec<Counts>> {
        self.order(pids, &["dump"]).await?;
        pids.iter().map(|pid| self.read(*pid)).collect()
    }

    /// Reads and removes the profiles that a process has written, one for each thread. It writes the last
    /// ones when it exits.
    pub fn read(&self, pid: u32) -> anyhow::Result<Counts> {
        let mut counts = Counts::default();
        let prefixes = [format!("profile-{pid}."), format!("profile-{pid}-")];
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
                let text = fs::read(entry.path())?;
                counts.add(&Counts::of_thread(&String::from_utf8_lossy(&text)), 1.0);
                fs::remove_file(entry.path())?;
            }
        }
        Ok(counts)
    }

    async fn order(&self, pids: &[u32], words: &[&str]) -> anyhow::Result<()> {
        let one = async |pid| {
            let flags = [self.pipes(), format!("--pid={pid}")];
            run(Command::new("vgdb").args(flags).args(words)).await
        };
        try_join_all(pids.iter().map(one)).await?;
        Ok(())
    }

    /// A killed process leaves its pipes behind.
    fn pipes(&self) -> String {
        format!("--vgdb-prefix={}/pipe", self.dir.path().display())
    }
}

async fn run(command: &mut Command) -> anyhow::Result<()> {
    let program = command.as_std().get_program().display().to_string();
    let output = command.kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("cannot start {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed: {errors}");
    Ok(())
}

/// Blocks until all threads sleep. Otherwise a late replica would share a sync or a packet with the next
/// request, by chance.
pub fn wait_until_idle(pids: &[u32]) -> anyhow::Result<()> {
    let began = Instant::now();
    // twice, because a thread may wake one that was already seen, and then sleep
    while !pids.iter().chain(pids).all(|pid| is_idle(*pid)) {
        ensure!(
            began.elapsed() < IDLE_DEADLINE,
            "the processes {pids:?} are still busy after {} s",
            IDLE_DEADLINE.as_secs()
        );
        std::thread::sleep(IDLE_POLL);
    }
    Ok(())
}

fn is_idle(pid: u32) -> bool {
    let sleeps = |task: &Path| {
        let stat = fs::read_to_string(task.join("stat")).unwrap_or_default();
        let state = stat.rsplit_once(") ");
        state.is_none_or(|(_, state)| state.starts_with('S'))
    };
    let tasks = fs::read_dir(format!("/proc/{pid}/task"));
    let mut tasks = tasks.into_iter().flatten().flatten();
    tasks.all(|task| sleeps(&task.path()))
}
