//! All signals that the console catches. A caught signal has lost its default action until the process ends.

use std::{
    fs,
    future::poll_fn,
    io,
    process::{self, ExitCode},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
};

use futures_util::{Stream, StreamExt, stream};
use ringmaster_shared::signals::{is_ignored, is_new_request};
use rustix::process::{DumpableBehavior, Signal, set_dumpable_behavior};
use signal_hook::{flag, low_level::emulate_default_handler};
use tokio::{signal::unix, time::Instant};

use crate::exit::{self, Exit};

/// The signals that ask a verb to stop. Uncaught, each would end the process without its cleanup.
pub const STOPS: [Signal; 7] = [
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
];

/// Beyond [`STOPS`]. SIGSEGV, SIGBUS, SIGILL and SIGFPE are missing: a process cannot continue after its own fault.
const RARE: [Signal; 10] = [
    Signal::TRAP,
    Signal::ABORT,
    Signal::STKFLT,
    Signal::XCPU,
    Signal::XFSZ,
    Signal::VTALARM,
    Signal::PROF,
    Signal::IO,
    Signal::POWER,
    Signal::SYS,
];
/// C libraries reserve the real-time signals below these.
const REAL_TIME: std::ops::RangeInclusive<i32> = 34..=64;

/// What the signal handlers share with the process.
struct State {
    is_uncaught: Arc<AtomicBool>,
    has_arrived: Arc<AtomicBool>,
}

fn state(number: i32) -> &'static State {
    static ALL: LazyLock<[State; 128]> = LazyLock::new(|| {
        std::array::from_fn(|_| State {
            is_uncaught: Arc::new(true.into()),
            has_arrived: Arc::default(),
        })
    });
    &ALL[number.unsigned_abs() as usize]
}

/// The kernel drops uncaught signals for the first process of a container, so `docker stop` would have no effect.
pub fn emulate_defaults_in_process_1() {
    if process::id() == 1 {
        for number in wanted(STOPS.map(Signal::as_raw)) {
            let is_uncaught = Arc::clone(&state(number).is_uncaught);
            let _ = flag::register_conditional_shutdown(number, 128 + number, is_uncaught);
        }
    }
}

/// Dies by a signal that has arrived, if shells report that as `code`. Only then does Ctrl+C stop a bash script.
pub fn die_if_ended_by_signal(code: ExitCode) {
    let is_cause = |&number: &i32| {
        state(number).has_arrived.load(Ordering::SeqCst) && code == Exit::of_signal(number).into()
    };
    // process 1 cannot die by its own signal
    if let Some(number) = all_endings().find(is_cause).filter(|_| process::id() != 1) {
        // a core dump of this process could replace that of its command
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        // returns for the signals that only Linux has
        let _ = emulate_default_handler(number);
    }
}

fn all_endings() -> impl Iterator<Item = i32> {
    let named = STOPS.into_iter().chain(RARE).map(Signal::as_raw);
    named.chain(REAL_TIME)
}

/// The [`wanted`] ones of all signals that would end this process.
pub fn endings() -> Vec<i32> {
    wanted(all_endings())
}

/// Drops the signals that this process was started to ignore, as SIGHUP by `nohup`. SIGINT and SIGTERM always count.
pub fn wanted(numbers: impl IntoIterator<Item = i32>) -> Vec<i32> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let always = [Signal::INT, Signal::TERM].map(Signal::as_raw);
    let counts = |number: &i32| always.contains(number) || !is_ignored(&status, *number);
    numbers.into_iter().filter(counts).collect()
}

/// Catches its signals from its creation on.
pub struct Signals(Vec<(i32, unix::Signal)>);

impl Signals {
    pub fn of(signals: &[Signal]) -> io::Result<Self> {
        Self::numbered(signals.iter().map(|signal| signal.as_raw()))
    }

    pub fn numbered(numbers: impl IntoIterator<Item = i32>) -> io::Result<Self> {
        let listen = |number: i32| {
            flag::register(number, Arc::clone(&state(number).has_arrived))?;
            let listener = unix::signal(number.into())?;
            state(number).is_uncaught.store(false, Ordering::SeqCst);
            Ok((number, listener))
        };
        let listeners: io::Result<_> = numbers.into_iter().map(listen).collect();
        listeners.map(Self)
    }

    /// The [`wanted`] ones of [`STOPS`].
    pub fn stops() -> io::Result<Self> {
        Self::numbered(wanted(STOPS.map(Signal::as_raw)))
    }

    pub async fn next(&mut self) -> i32 {
        poll_fn(|context| {
            let mut listeners = self.0.iter_mut();
            let arrived = listeners.find_map(|(signal, listener)| {
                listener.poll_recv(context).is_ready().then_some(*signal)
            });
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// The signals that end the dashboard. SIGHUP counts also under `nohup`, because the terminal is gone.
pub struct DashboardSignals {
    typed: Signals,
    others: Signals,
}

impl DashboardSignals {
    /// Ctrl+C and Ctrl+\.
    const TYPED: [Signal; 2] = [Signal::INT, Signal::QUIT];

    pub fn new() -> io::Result<Self> {
        let others = STOPS.into_iter().filter(|s| !Self::TYPED.contains(s));
        Ok(Self {
            typed: Signals::of(&Self::TYPED)?,
            others: Signals::of(&others.collect::<Vec<_>>())?,
        })
    }

    /// Drops the signals that were typed for another program.
    pub fn ignore_typed(&mut self) -> io::Result<()> {
        self.typed = Signals::of(&Self::TYPED)?;
        Ok(())
    }

    pub async fn next(&mut self) -> Exit {
        tokio::select! {
            signal = self.typed.next() => if signal == Signal::INT.as_raw() { exit::INTERRUPTED } else { exit::OK },
            _ = self.others.next() => exit::OK,
        }
    }
}

/// Returns at SIGINT, which it catches from its first poll on.
pub async fn ctrl_c() {
    // a process that cannot catch the signal stops as if it had arrived
    if let Ok(mut interrupt) = Signals::of(&[Signal::INT]) {
        interrupt.next().await;
    }
}

/// Each request to stop; see [`requests`].
pub fn interrupts() -> io::Result<impl Stream<Item = ()>> {
    let next = |mut signals: Signals| async move { Some((signals.next().await, signals)) };
    Ok(requests(stream::unfold(Signals::stops()?, next)))
}

/// Drops signals that repeat the first request, such as SIGHUP after Ctrl+C.
fn requests(signals: impl Stream<Item = i32>) -> impl Stream<Item = ()> {
    let mut first: Option<Instant> = None;
    signals.filter_map(move |kind| {
        let counts = if let Some(first) = first {
            is_new_request(kind == Signal::HUP.as_raw(), first.elapsed())
        } else {
            first = Some(Instant::now());
            true
        };
        std::future::ready(counts.then_some(()))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_signals_count_as_one_request() {
        let [interrupt, hangup] = [Signal::INT, Signal::HUP].map(Signal::as_raw);
        // milliseconds before each signal
        for (signals, counted) in [
            (vec![(0, hangup), (300, hangup)], 1),
            (vec![(0, interrupt), (300, hangup), (0, hangup)], 1),
            (vec![(0, hangup), (0, hangup), (300, interrupt)], 2),
            (vec![(0, interrupt), (1, interrupt)], 1),
            (vec![(0, interrupt), (300, interrupt), (0, interrupt)], 3),
        ] {
            let signals = stream::iter(signals).then(|(ms, kind)| async move {
                tokio::time::sleep(Duration::from_millis(ms)).await;
                kind
            });
            assert_eq!(requests(signals).count().await, counted);
        }
    }
}
