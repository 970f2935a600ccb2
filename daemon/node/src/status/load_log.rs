//! The load of this node over time, in memory and in a file, so that graphs outlive the process.
//!
//! The file is never synced and never needed: one that is missing, torn or of another node is ignored. It is written
//! only after the node had work, and when the process ends.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    path::Path,
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use ringd_base::identity::{LOAD_HISTORY_NAME, LOAD_HISTORY_TEMP_NAME};
use ringmaster_shared::{
    api::history::{HistoryResponse, Seconds},
    id::NodeId,
    load_history::{LoadDetails, LoadHistory, LoadSample},
};
use tokio::time::{sleep, timeout};

use super::metrics::rates::Summary;
use crate::membership::LocalMember;

const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// How long a process that ends waits for the disk.
const LAST_SAVE_TIME: Duration = Duration::from_millis(500);
/// More than an hour with hints for the most targets takes.
const FILE_BYTES_MAX: u64 = 2 << 20;
/// So many seconds that a late timer has skipped get their samples. A longer pause stays a gap.
const CATCH_UP_S: u64 = 3;

/// The last save may overlap with a regular one.
static WRITING: Mutex<()> = Mutex::new(());

#[derive(Default)]
pub(crate) struct LoadLog {
    hour: LoadHistory,
    details: LoadDetails,
    /// When this process last sampled.
    sampled_s: Option<u64>,
    has_unsaved_work: bool,
}

impl LoadLog {
    /// Continues the file in `dir`.
    pub fn open(dir: &Path, node: &NodeId) -> Self {
        let mut log = Self::default();
        if let Some(stored) = read(dir).filter(|stored| stored.node_id == *node) {
            stored.fill(&mut log.hour, &mut log.details, 0);
        }
        log
    }

    pub fn is_due(&self, now_s: u64) -> bool {
        self.sampled_s != Some(now_s)
    }

    /// `sample` has the rates of the last ten seconds; `in_second` gives those of one. `hints` is `None` while the
    /// store is closed.
    pub fn record(
        &mut self,
        now_s: u64,
        sample: LoadSample,
        hints: Option<&BTreeMap<NodeId, u64>>,
        in_second: impl Fn(u64) -> Summary,
    ) {
        self.hour.record(now_s, sample);
        let first = self.sampled_s.replace(now_s).unwrap_or(now_s);
        for second in first.max(now_s.saturating_sub(CATCH_UP_S))..now_s {
            let requests = in_second(second);
            let sample = LoadSample {
                puts_per_s: requests.puts_per_s,
                gets_per_s: requests.gets_per_s,
                refused_per_s: requests.refused_per_s,
                ..sample
            };
            self.details.seconds.record(second, sample);
        }
        let hints_changed = hints.is_some_and(|hints| self.details.hints.record(now_s, hints));
        let has_requests =
            sample.puts_per_s > 0 || sample.gets_per_s > 0 || sample.refused_per_s > 0;
        self.has_unsaved_work |= hints_changed || has_requests || sample.sync_us.is_some();
    }

    pub fn response(&self, node: &NodeId) -> HistoryResponse {
        HistoryResponse::new(node.clone(), Timestamp::now(), &self.hour, &self.details)
    }

    pub fn latest_seconds(&self, count: u64) -> Option<Seconds> {
        Seconds::latest_of(&self.details.seconds, count)
    }
}

pub(crate) async fn keep_saving(node: &LocalMember, log: &Mutex<LoadLog>) {
    let mut has_failed = false;
    loop {
        sleep(SAVE_INTERVAL).await;
        if !std::mem::take(&mut log.lock().has_unsaved_work) {
            continue;
        }
        let saved = save(node, log).await;
        if !std::mem::replace(&mut has_failed, saved.is_err())
            && let Err(why) = saved
        {
            tracing::warn!(
                "cannot write {LOAD_HISTORY_NAME}; a restart will shorten the graphs: {why}"
            );
        }
    }
}

/// For a process that ends. A failure costs only the last samples.
pub(crate) async fn save_at_end(node: &LocalMember, log: &Mutex<LoadLog>) {
    let _ = timeout(LAST_SAVE_TIME, save(node, log)).await;
}

async fn save(node: &LocalMember, log: &Mutex<LoadLog>) -> io::Result<()> {
    // the last free space belongs to the store
    if node.store_stats().read_only.is_some() {
        return Ok(());
    }
    let history = log.lock().response(&node.facts.id);
    let dir = node.config.data_dir.clone();
    let (done, written) = tokio::sync::oneshot::channel();
    // not a blocking task: the runtime would wait for it at the end, however long the disk hangs
    std::thread::Builder::new().spawn(move || done.send(write(&dir, &history)))?;
    written.await.map_err(io::Error::other)?
}

fn write(dir: &Path, history: &HistoryResponse) -> io::Result<()> {
    let text = serde_json::to_vec(history)?;
    let temp = dir.join(LOAD_HISTORY_TEMP_NAME);
    let _turn = WRITING.lock();
    let path = dir.join(LOAD_HISTORY_NAME);
    let written = ringd_base::durable::create_successor(&path, &temp)
        .and_then(|mut file| io::Write::write_all(&mut file, &text))
        .and_then(|()| fs::rename(&temp, path));
    written.inspect_err(|_| drop(fs::remove_file(&temp)))
}

fn read(dir: &Path) -> Option<HistoryResponse> {
    let file = File::open(dir.join(LOAD_HISTORY_NAME)).ok()?;
    let mut text = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut text).ok()?;
    serde_json::from_slice(&text).ok()
}

#[cfg(test)]
mod tests {
    use test_base::ids::id;

    use super::*;

    fn busy() -> LoadLog {
        let mut log = LoadLog::default();
        let sample = LoadSample {
            puts_per_s: 1,
            ..LoadSample::default()
        };
        let in_second = |second| Summary {
            puts_per_s: second as u32,
            ..Summary::default()
        };
        for now_s in [100, 101, 103, 109] {
            log.record(now_s, sample, Some(&[(id("b"), now_s)].into()), in_second);
        }
        log
    }

    #[test]
    fn each_second_has_its_own_requests_and_a_pause_is_a_gap() {
        let seconds = busy().latest_seconds(60).expect("samples");
        assert_eq!(seconds.since.as_second(), 100);
        let puts = seconds
            .samples
            .iter()
            .map(|s| s.map_or(0, |s| s.puts_per_s));
        assert_eq!(
            puts.collect::<Vec<_>>(),
            [100, 101, 102, 0, 0, 0, 106, 107, 108]
        );
    }

    #[test]
    fn an_idle_node_has_nothing_to_save_even_with_pending_hints() {
        let mut log = busy();
        assert!(std::mem::take(&mut log.has_unsaved_work));
        let hints = [(id("b"), 109)].into();
        log.record(110, LoadSample::default(), Some(&hints), |_| {
            Summary::default()
        });
        assert!(!log.has_unsaved_work);
    }

    #[test]
    fn only_a_whole_file_of_the_same_node_is_continued() {
        let (dir, log) = (tempfile::tempdir().expect("a directory"), busy());
        let is_empty = |node| LoadLog::open(dir.path(), &id(node)).hour.latest().is_none();
        assert!(is_empty("a"));
        write(dir.path(), &log.response(&id("a"))).expect("written");
        let next = LoadLog::open(dir.path(), &id("a"));
        assert_eq!((next.hour, next.details), (log.hour, log.details));
        assert!(is_empty("other"));
        let file = dir.path().join(LOAD_HISTORY_NAME);
        let text = fs::read(&file).expect("readable");
        fs::write(&file, &text[..text.len() / 2]).expect("written");
        assert!(is_empty("a"));
    }
}
