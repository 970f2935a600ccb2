//! Stops the command of `lock --ttl` before its lock can expire, whatever happens to the holder.
//!
//! After each renewal, the holder writes the next [`StopTimes`] into a pipe. The guard keeps these times in another
//! process and session, so a stopped or starved holder cannot delay them. It has a thread of its own that prints
//! nothing, because standard error may block.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write},
    os::fd::{AsRawFd, RawFd},
    path::Path,
    process,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI32, Ordering},
    },
    thread,
    time::Duration,
};

use ringmaster_client::{Lock, Lost};
use ringmaster_data::lock::expiring::{Expiring, StopTimes};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::ioctl_fionbio,
    process::{Pid, Signal},
};

use super::processes::{descendants, send};
use crate::output::report;

/// Timeouts stand still while the machine is suspended, so the guard reads the clock this often.
const TICK: Duration = Duration::from_millis(100);
/// A process may fork while the others are killed.
const KILL_INTERVAL: Duration = Duration::from_millis(20);

/// The boot clock, in steps of 10 ms. Unlike an `Instant`, it counts suspension, and two processes can compare it.
pub fn since_boot() -> Duration {
    let read = || {
        let text = fs::read_to_string("/proc/uptime").ok()?;
        Duration::try_from_secs_f64(text.split(' ').next()?.parse().ok()?).ok()
    };
    read().unwrap_or_else(|| {
        // of holder and guard, each kills the command when the other one dies
        report!("cannot read /proc/uptime, which --ttl needs; mount /proc");
        process::abort()
    })
}

/// One report. A pipe passes so few bytes in one piece.
type Message = [[u8; 8]; 2];

fn encode(times: StopTimes) -> Message {
    [times.terminate, times.kill].map(|time| time.as_secs_f64().to_le_bytes())
}

fn decode(message: Message) -> StopTimes {
    let time = |bytes| Duration::try_from_secs_f64(f64::from_le_bytes(bytes)).unwrap_or_default();
    let [terminate, kill] = message.map(time);
    StopTimes { terminate, kill }
}

/// The holder's side.
pub struct Reporter<'a> {
    lock: &'a Lock,
    expiring: Expiring,
    /// The guard opens it through `/proc`. An inherited descriptor would reach the command, too.
    reader: PipeReader,
    writer: PipeWriter,
}

impl<'a> Reporter<'a> {
    pub fn new(lock: &'a Lock, expiring: Expiring) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        ioctl_fionbio(&writer, true)?;
        let reporter = Self {
            lock,
            expiring,
            reader,
            writer,
        };
        reporter.send(expiring.unless_renewed(lock.last_sent()));
        Ok(reporter)
    }

    pub fn pipe(&self) -> RawFd {
        self.reader.as_raw_fd()
    }

    pub fn fence(&self) -> u64 {
        self.lock.fence()
    }

    /// Reports each renewal, and then the loss.
    pub async fn until_lost(&self) -> Lost {
        loop {
            let sent = self.lock.last_sent();
            self.send(self.expiring.unless_renewed(sent));
            tokio::select! {
                () = self.lock.renewed_since(sent) => {}
                lost = self.lock.lost() => {
                    if lost == Lost::Taken {
                        self.send(self.expiring.after_taken(sent));
                    }
                    return lost;
                }
            }
        }
    }

    /// The pipe is full only if the guard is stopped; it then keeps earlier times.
    fn send(&self, times: StopTimes) {
        let _ = (&self.writer).write(encode(times).as_flattened());
    }
}

/// Why the guard has stopped the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    LockLost,
    HolderKilled,
}

/// The supervisor's side. It signals all descendants of its process.
#[derive(Clone, Default)]
pub struct Guard {
    stop: Arc<OnceLock<Stop>>,
    /// 0 unless it runs.
    command: Arc<AtomicI32>,
}

impl Guard {
    /// `pipe` is [`Reporter::pipe`] of the holder. Start no command if [`Self::stop`] returns a reason.
    pub fn start(holder: Pid, pipe: &OsStr) -> io::Result<Self> {
        let path = Path::new(&format!("/proc/{}/fd", holder.as_raw_nonzero())).join(pipe);
        let mut reports = Reports::open(&path).map_err(|error| {
            let why = format!("cannot open {}, which --ttl needs: {error}", path.display());
            io::Error::new(error.kind(), why)
        })?;
        let guard = Self::default();
        if let Some(why) = reports.reason_to_stop() {
            guard.stop.get_or_init(|| why);
            return Ok(guard);
        }
        let shared = guard.clone();
        let keep = move || keep_times(reports, &shared);
        thread::Builder::new()
            .name("guard".to_owned())
            .spawn(keep)?;
        Ok(guard)
    }

    pub fn stop(&self) -> Option<Stop> {
        self.stop.get().copied()
    }

    pub fn set_command(&self, command: Option<Pid>) {
        self.command.store(Pid::as_raw(command), Ordering::SeqCst);
    }

    fn signal_all(&self, signals: &[Signal]) {
        for process in descendants(Pid::from_raw(self.command.load(Ordering::SeqCst))) {
            for signal in signals {
                send(process, signal.as_raw());
            }
        }
    }
}

/// Runs until the process ends, which it does when no descendant is left.
fn keep_times(mut reports: Reports, guard: &Guard) {
    let why = loop {
        match reports.reason_to_stop() {
            Some(why) => break why,
            None => reports.wait(reports.times.terminate),
        }
    };
    guard.stop.get_or_init(|| why);
    if why == Stop::LockLost {
        // a stopped process handles no signal
        guard.signal_all(&[Signal::TERM, Signal::CONT]);
        let kill = reports.times.kill;
        while since_boot() < kill && reports.read() {
            reports.wait(kill);
        }
    }
    loop {
        guard.signal_all(&[Signal::KILL]);
        thread::sleep(KILL_INTERVAL);
    }
}

/// The guard's end of the pipe.
struct Reports {
    pipe: File,
    /// The latest ones.
    times: StopTimes,
}

impl Reports {
    fn open(path: &Path) -> io::Result<Self> {
        let pipe = File::open(path)?;
        ioctl_fionbio(&pipe, true)?;
        let times = decode(Message::default());
        Ok(Self { pipe, times })
    }

    fn reason_to_stop(&mut self) -> Option<Stop> {
        if !self.read() {
            return Some(Stop::HolderKilled);
        }
        (since_boot() >= self.times.terminate).then_some(Stop::LockLost)
    }

    /// Takes all reports that have arrived. `false`: the holder has died.
    fn read(&mut self) -> bool {
        let mut message = Message::default();
        loop {
            match self.pipe.read_exact(message.as_flattened_mut()) {
                Ok(()) => self.times = decode(message),
                Err(error) => return error.kind() == ErrorKind::WouldBlock,
            }
        }
    }

    /// Returns at a report, and no later than `until`.
    fn wait(&self, until: Duration) {
        let time = Timespec::try_from(until.saturating_sub(since_boot()).min(TICK));
        let mut polled = [PollFd::new(&self.pipe, PollFlags::IN)];
        let _ = poll(&mut polled, Some(&time.unwrap_or_default()));
    }
}
