//! Puts per second of one store: `cargo test --release -p ringd-storage tests::bench -- --ignored
//! --nocapture`. Also measures an append and fdatasync loop on the same disk, and repeats the run with
//! slow syncs. Asserts nothing about time.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use super::config;
use crate::{
    Store,
    commit_log::disk::{FileDisk, LogDisk, LogFile},
    testing::{key, record},
};

const RUN: Duration = Duration::from_secs(4);
/// Approximate duration of a sync on a disk whose cache does not survive a power failure.
const SLOW_SYNC: Duration = Duration::from_millis(4);

/// Where to measure: the disk of the sources, or `RINGD_BENCH_DIR` (in memory, to exclude the disk).
fn place() -> std::path::PathBuf {
    let place = std::env::var_os("RINGD_BENCH_DIR");
    place
        .unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into())
        .into()
}

fn raw(dir: &Path) -> f64 {
    let mut file = File::create(dir.join("raw")).expect("created");
    let started = Instant::now();
    let mut count = 0_u32;
    while started.elapsed() < RUN / 2 {
        file.write_all(&[7; 150]).expect("written");
        file.sync_data().expect("synced");
        count += 1;
    }
    f64::from(count) / started.elapsed().as_secs_f64()
}

/// A disk with a minimum duration of syncs.
struct Slow<T>(T, Duration);

impl LogDisk for Slow<FileDisk> {
    fn create(&mut self, path: &Path) -> io::Result<Box<dyn LogFile>> {
        Ok(Box::new(Slow(self.0.create(path)?, self.1)))
    }

    fn reopen(&mut self, path: &Path, at: u64) -> io::Result<Box<dyn LogFile>> {
        Ok(Box::new(Slow(self.0.reopen(path, at)?, self.1)))
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }
}

impl LogFile for Slow<Box<dyn LogFile>> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.append(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        thread::sleep(self.1);
        self.0.sync()
    }

    fn cut(&mut self, len: u64) -> io::Result<()> {
        self.0.cut(len)
    }
}

fn measure(writers: u64, sync: Duration) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .build()
        .expect("a runtime");
    let dir = tempfile::tempdir_in(place()).expect("temp dir");
    let mut config = config(dir.path());
    config.partition_count = 256;
    config.segment_bytes = 64 << 20;
    config.cache_bytes = 64 << 20;
    let disk = FileDisk::new(config.segment_bytes);
    let disk: Box<dyn LogDisk> = if sync.is_zero() {
        Box::new(disk)
    } else {
        Box::new(Slow(disk, sync))
    };
    let (store, _) = Store::open_on(&config, disk).expect("opens");
    let started = Instant::now();
    let mut micros: Vec<u128> = runtime.block_on(async {
        let mut tasks = tokio::task::JoinSet::new();
        for w in 0..writers {
            let store = store.clone();
            tasks.spawn(async move {
                let mut micros = Vec::new();
                for n in 0_u64.. {
                    if started.elapsed() > RUN {
                        break;
                    }
                    let name = key(&format!("w{w:03}-{n:08}"));
                    let put = Instant::now();
                    let stored = store.merge(name, record("a", 1, n, 100)).await;
                    stored.expect("stored");
                    micros.push(put.elapsed().as_micros());
                }
                micros
            });
        }
        tasks.join_all().await.concat()
    });
    let seconds = started.elapsed().as_secs_f64();
    micros.sort_unstable();
    let stats = store.stats();
    assert_eq!(stats.keys, micros.len() as u64);
    println!(
        "{writers} writers: {:.0} puts/s, p50 {} us, p99 {} us, {:.1} puts a sync",
        micros.len() as f64 / seconds,
        micros[micros.len() / 2],
        micros[micros.len() * 99 / 100],
        stats.log_records as f64 / stats.log_syncs.max(1) as f64,
    );
}

#[test]
#[ignore = "a measurement, not a test"]
fn manual_run_puts_per_second() {
    let dir = tempfile::tempdir_in(place()).expect("temp dir");
    println!("raw append + fdatasync: {:.0}/s", raw(dir.path()));
    for sync in [Duration::ZERO, SLOW_SYNC] {
        if !sync.is_zero() {
            println!("with syncs of {} ms:", sync.as_millis());
        }
        for writers in [1, 2, 16, 64, 256] {
            measure(writers, sync);
        }
    }
}

/// Starts after a crash, with `RINGD_BENCH_KEYS` keys: once as the crash left the store, then again.
#[test]
#[ignore = "a measurement, not a test"]
fn manual_run_starts_after_a_crash() {
    let keys =
        std::env::var("RINGD_BENCH_KEYS").map_or(1_000_000, |n| n.parse().expect("a number"));
    let dir = tempfile::tempdir_in(place()).expect("temp dir");
    let mut config = config(dir.path());
    config.partition_count = 256;
    config.segment_bytes = 64 << 20;
    config.cache_bytes = 64 << 20;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .build()
        .expect("a runtime");
    let (store, _) = Store::open(config.clone()).expect("opens");
    let began = Instant::now();
    runtime.block_on(async {
        for first in (0..keys).step_by(1000) {
            let name = |n: u64| {
                key(&format!(
                    "user:{:016x}",
                    n.wrapping_mul(0x9e37_79b9_7f4a_7c15)
                ))
            };
            let part = (first..first + 1000).map(|n| (name(n), record("node-1", 1, n, 100)));
            store.merge_many(part.collect()).await.expect("stored");
        }
    });
    println!("{keys} keys written in {:.1?}", began.elapsed());
    drop(store);
    for _ in 0..3 {
        let began = Instant::now();
        let (store, report) = Store::open(config.clone()).expect("opens");
        let took = began.elapsed();
        println!(
            "opened in {took:.1?}: {} entries replayed, counted {}",
            report.replayed, report.counted
        );
        assert_eq!(store.stats().keys, keys);
        drop(store);
    }
}
