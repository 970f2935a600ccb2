//! Stops a node of the demo that the user has started again by hand. It is no child of this process.

use std::{
    fs::{self, File, TryLockError},
    path::Path,
    time::Instant,
};

use rustix::process::{Signal, kill_process};

use super::{POLL, STOP_DEADLINE, to_pid};

/// Interrupts the process that uses this data directory, if any, and waits until it has released it.
pub async fn stop(data_dir: &Path) {
    let lock = data_dir.join("lock");
    let is_held = || {
        File::open(&lock).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
    };
    let holder = || to_pid(fs::read_to_string(&lock).ok()?.trim().parse().ok()?);
    if is_held()
        && let Some(pid) = holder()
        && kill_process(pid, Signal::INT).is_ok()
    {
        let deadline = Instant::now() + STOP_DEADLINE;
        while is_held() && Instant::now() < deadline {
            tokio::time::sleep(POLL).await;
        }
    }
}
