//! Job control: the console restores the terminal before it stops, and leaves it alone in the background.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use rustix::{
    process::{Signal, kill_current_process_group},
    termios::tcgetpgrp,
};
use signal_hook::flag;

use crate::{
    process_ids,
    signals::{Signals, wanted},
};

const TSTP: i32 = Signal::TSTP.as_raw();

pub enum Change {
    StopRequested,
    Continued,
}

pub struct Job {
    signals: Signals,
    /// While set, SIGTSTP stops this process at once.
    may_stop: Arc<AtomicBool>,
    /// `signals` only wakes the console: it also reports those that arrived during [`Self::stoppable`].
    is_stop_requested: Arc<AtomicBool>,
    is_continued: Arc<AtomicBool>,
}

impl Job {
    pub fn new() -> io::Result<Self> {
        let [may_stop, is_stop_requested, is_continued]: [Arc<AtomicBool>; 3] = Default::default();
        flag::register(Signal::CONT.as_raw(), Arc::clone(&is_continued))?;
        let mut caught = vec![Signal::CONT];
        // Without a shell, as under `ssh -t`, nothing would continue the console. The kernel then ignores SIGTSTP.
        let has_shell = process_ids::of("self").is_some_and(|ids| ids.session != ids.group);
        if has_shell && !wanted([TSTP]).is_empty() {
            flag::register(TSTP, Arc::clone(&is_stop_requested))?;
            flag::register_conditional_default(TSTP, Arc::clone(&may_stop))?;
            caught.push(Signal::TSTP);
        }
        Ok(Self {
            signals: Signals::of(&caught)?,
            may_stop,
            is_stop_requested,
            is_continued,
        })
    }

    pub async fn next(&mut self) -> Change {
        loop {
            self.signals.next().await;
            if self.is_continued.swap(false, Ordering::SeqCst) {
                return Change::Continued;
            }
            if self.is_stop_requested.swap(false, Ordering::SeqCst) {
                return Change::StopRequested;
            }
        }
    }

    /// SIGTSTP stops the console while `work` runs, as after Ctrl+Z in an editor.
    pub fn stoppable<T>(&self, work: impl FnOnce() -> T) -> T {
        self.may_stop.store(true, Ordering::SeqCst);
        let done = work();
        self.may_stop.store(false, Ordering::SeqCst);
        self.is_stop_requested.store(false, Ordering::SeqCst);
        self.is_continued.store(false, Ordering::SeqCst);
        done
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.may_stop.store(true, Ordering::SeqCst);
    }
}

/// Signals the whole process group, as the terminal does for Ctrl+Z outside raw mode: the shell waits until every
/// process of the job has stopped, including other parts of a pipeline.
pub fn stop() -> io::Result<()> {
    Ok(kill_current_process_group(Signal::TSTP)?)
}

/// In the background, a change of the terminal's modes would stop the console again, before it handles a SIGTERM.
pub fn is_in_background() -> bool {
    tcgetpgrp(io::stdout()).is_ok()
        && process_ids::of("self").is_some_and(|ids| ids.foreground != ids.group)
}
