//! The events of this node on disk, so that they outlast its process.
//!
//! Two files of JSON lines: the current one, and the full one before it. A thread of its own writes them: a disk
//! that hangs must not hold up whoever reports an event. Events that it cannot take in time are only in memory.

use std::{
    collections::VecDeque,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    path::Path,
    sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel},
    thread,
    time::Duration,
};

use ringmaster_shared::event::Event;

pub const FILE_NAME: &str = "events.jsonl";
pub const FULL_NAME: &str = "events.old.jsonl";
/// A full file is set aside, and the one before it deleted.
const FILE_BYTES_MAX: u64 = 512 * 1024;
/// Events that wait for the disk.
const QUEUE: usize = 256;
/// How long a process that ends waits for the disk.
const FLUSH_TIME: Duration = Duration::from_millis(500);

enum Job {
    Write(Vec<u8>),
    Flush(Sender<()>),
}

/// Writes events; dropped with the last handle of the events.
pub struct History {
    jobs: SyncSender<Job>,
}

impl History {
    /// Continues the files in `dir`; also returns their newest events, oldest first.
    pub fn open(dir: &Path, most: usize) -> (Self, VecDeque<Event>) {
        let kept = newest(dir, most);
        let (jobs, received) = sync_channel(QUEUE);
        let dir = dir.to_owned();
        thread::spawn(move || write_all(&dir, &received));
        (Self { jobs }, kept)
    }

    pub fn write(&self, event: &Event) {
        if let Ok(mut line) = serde_json::to_vec(event) {
            line.push(b'\n');
            // full: the disk hangs
            let _ = self.jobs.try_send(Job::Write(line));
        }
    }

    /// Returns when all events are written, or the disk takes too long.
    pub fn flush(&self) {
        let (done, wait) = channel();
        if self.jobs.try_send(Job::Flush(done)).is_ok() {
            let _ = wait.recv_timeout(FLUSH_TIME);
        }
    }
}

/// Parses only the newest lines, because clients wait for a restart. A crash may have cut the last one.
fn newest(dir: &Path, most: usize) -> VecDeque<Event> {
    let texts = [FILE_NAME, FULL_NAME].map(|name| fs::read(dir.join(name)).unwrap_or_default());
    let lines = texts
        .iter()
        .flat_map(|text| text.rsplit(|byte| *byte == b'\n'));
    let events = lines.filter_map(|line| serde_json::from_slice(line).ok());
    let mut kept: Vec<Event> = events.take(most).collect();
    kept.reverse();
    kept.into()
}

fn write_all(dir: &Path, jobs: &Receiver<Job>) {
    let mut file: Option<CurrentFile> = None;
    let mut failed = false;
    while let Ok(job) = jobs.recv() {
        let line = match job {
            Job::Write(line) => line,
            Job::Flush(done) => {
                let _ = done.send(());
                continue;
            }
        };
        let current = file.take().map_or_else(|| CurrentFile::open(dir), Ok);
        match current.and_then(|current| current.append(dir, &line)) {
            Ok(current) => {
                file = Some(current);
                failed = false;
            }
            // the next event tries again
            Err(why) if !std::mem::replace(&mut failed, true) => {
                tracing::warn!("cannot write {}: {why}", dir.join(FILE_NAME).display());
            }
            Err(_) => {}
        }
    }
}

struct CurrentFile {
    file: File,
    bytes: u64,
}

impl CurrentFile {
    fn open(dir: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let mut file = options
            .append(true)
            .create(true)
            .open(dir.join(FILE_NAME))?;
        let bytes = file.metadata()?.len();
        if bytes > 0 {
            // ends a line that a crash has cut
            file.write_all(b"\n")?;
        }
        Ok(Self { file, bytes })
    }

    fn append(mut self, dir: &Path, line: &[u8]) -> io::Result<Self> {
        if self.bytes + line.len() as u64 > FILE_BYTES_MAX {
            fs::rename(dir.join(FILE_NAME), dir.join(FULL_NAME))?;
            self = Self::open(dir)?;
        }
        self.file.write_all(line)?;
        self.bytes += line.len() as u64;
        Ok(self)
    }
}
