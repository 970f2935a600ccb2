//! The table on a disk that is many of sled's writes behind.

use std::{env, fmt, io::Write, process::Command, sync::mpsc, thread, time::Duration};

use parking_lot::{Condvar, Mutex};
use tracing::{Event, Subscriber, field::Field};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt},
};

use super::compaction::open_table;
use crate::testing::record;

/// Set for the process in which the disk is slow.
const CHILD: &str = "RINGD_TEST_SLOW_DISK";
/// The writes that the disk lets pile up; sled has seven threads for them.
const BEHIND: usize = 16;
const QUIET_STEP: Duration = Duration::from_millis(10);

static POOL: Mutex<Pool> = Mutex::new(Pool {
    writes: 0,
    truncations: 0,
    near_deadlocks: 0,
    quiet: QUIET_STEP,
});
static WRITE_QUEUED: Condvar = Condvar::new();

/// The work that waits in sled's pool.
#[derive(Debug)]
struct Pool {
    writes: usize,
    truncations: usize,
    /// How often sled has wanted a new segment while a truncation waited.
    near_deadlocks: usize,
    /// The disk continues when sled has queued no write for this long.
    quiet: Duration,
}

/// Follows sled through its messages. It lets writes pile up, and stalls while a truncation is behind them.
struct SlowDisk;

impl<S: Subscriber> Layer<S> for SlowDisk {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "message" {
                // some messages hold whole pages, so the formatting ends with an error
                let mut start = [0; 32];
                let _ = write!(&mut start[..], "{value:?}");
                follow(&start);
            }
        });
    }
}

fn follow(message: &[u8]) {
    let mut pool = POOL.lock();
    if message.starts_with(b"asynchronously writing") {
        pool.writes += 1;
        WRITE_QUEUED.notify_all();
    } else if message.starts_with(b"write_to_log") {
        let quiet = pool.quiet;
        while (pool.writes < BEHIND || pool.truncations > 0)
            && !WRITE_QUEUED.wait_for(&mut pool, quiet).timed_out()
        {}
        pool.writes -= 1;
    } else if message.starts_with(b"asynchronously truncating") {
        pool.truncations += 1;
    } else if message.starts_with(b"truncating file") {
        pool.truncations -= 1;
    } else if message.starts_with(b"rolling to new segment") && pool.truncations > 0 {
        pool.near_deadlocks += 1;
    }
}

/// Overwrites one key in bursts, so that the file grows and shrinks.
fn write_in_bursts() {
    let dir = tempfile::tempdir().expect("temp dir");
    let table = open_table(dir.path());
    let mut lsn = 0;
    for burst in [100, 20, 60].into_iter().cycle() {
        let end = lsn + burst;
        while lsn < end || POOL.lock().truncations > 0 {
            lsn += 1;
            let version = record("a", lsn, lsn, 60_000);
            table.records.put(b"key", &version, lsn).expect("stored");
        }
        table.checkpoint(lsn).expect("durable");
        let mut pool = POOL.lock();
        if pool.near_deadlocks >= 2 {
            return;
        }
        // on a slow machine, writes pile up only if the disk waits longer
        pool.quiet += QUIET_STEP;
    }
}

#[test]
fn a_truncation_behind_many_writes_does_not_stop_the_table() {
    // a process of its own, because all tables of a process share sled's pool
    if env::var_os(CHILD).is_none() {
        let thread = thread::current();
        let test_name = thread.name().expect("named by the test harness");
        let child = Command::new(env::current_exe().expect("the test binary"))
            .args([test_name, "--exact"])
            .env(CHILD, "1")
            .output()
            .expect("started");
        let said = String::from_utf8_lossy(&child.stdout);
        assert!(said.contains(" 1 passed"), "{said}");
        return;
    }
    let slow_disk = tracing_subscriber::registry().with(SlowDisk);
    tracing::subscriber::set_global_default(slow_disk).expect("the only one");
    let (done, ended) = mpsc::channel();
    thread::spawn(move || {
        write_in_bursts();
        done.send(())
    });
    let ended = ended.recv_timeout(Duration::from_secs(120));
    assert!(ended.is_ok(), "{ended:?} with {:?}", POOL.lock());
}
