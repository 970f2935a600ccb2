//! All signals that the console catches. A caught signal has lost its default action until the process ends.

use std::{fs, future::poll_fn, io, task::Poll};

use futures_util::{Stream, StreamExt, stream};
use ringmaster_shared::signals::{is_ignored, is_new_request};
use rustix::process::Signal;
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

/// Drops the signals that this process was started to ignore, as SIGHUP by `nohup`. SIGINT and SIGTERM always count.
pub fn wanted(numbers: impl IntoIterator<Item = i32>) -> Vec<i32> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let always = [Signal::INT, Signal::TERM].map(Signal::as_raw);
    let counts = |number: &i32| always.contains(number) || !is_ignored(&status, *number);
    numbers.into_iter().filter(counts).collect()
}

/// Catches its signals from its creation on.
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub fn of(signals: &[Signal]) -> io::Result<Self> {
        let listen = |&signal: &Signal| Ok((signal, unix::signal(signal.as_raw().into())?));
        signals
            .iter()
            .map(listen)
            .collect::<io::Result<_>>()
            .map(Self)
    }

    /// The [`wanted`] ones of [`STOPS`].
    pub fn stops() -> io::Result<Self> {
        let numbers = wanted(STOPS.map(Signal::as_raw)).into_iter();
        let signals: Vec<Signal> = numbers.filter_map(Signal::from_named_raw).collect();
        Self::of(&signals)
    }

    pub async fn next(&mut self) -> Signal {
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
    interrupt: Signals,
    others: Signals,
}

impl DashboardSignals {
    pub fn new() -> io::Result<Self> {
        let others: Vec<Signal> = STOPS.into_iter().filter(|s| *s != Signal::INT).collect();
        Ok(Self {
            interrupt: Signals::of(&[Signal::INT])?,
            others: Signals::of(&others)?,
        })
    }

    /// Drops a SIGINT that has already arrived.
    pub fn ignore_interrupt(&mut self) -> io::Result<()> {
        self.interrupt = Signals::of(&[Signal::INT])?;
        Ok(())
    }

    pub async fn next(&mut self) -> Exit {
        tokio::select! {
            _ = self.interrupt.next() => exit::INTERRUPTED,
            _ = self.others.next() => exit::OK,
        }
    }
}

/// Returns at SIGINT, which it catches from its first poll on.
pub async fn ctrl_c() {
    // a process that cannot catch the signal stops as if it had arrived
    let _ = tokio::signal::ctrl_c().await;
}

/// Each request to stop; see [`requests`].
pub fn interrupts() -> io::Result<impl Stream<Item = ()>> {
    let next = |mut signals: Signals| async move { Some((signals.next().await, signals)) };
    Ok(requests(stream::unfold(Signals::stops()?, next)))
}

/// Drops signals that repeat the first request, such as SIGHUP after Ctrl+C.
fn requests(signals: impl Stream<Item = Signal>) -> impl Stream<Item = ()> {
    let mut first: Option<Instant> = None;
    signals.filter_map(move |kind| {
        let counts = if let Some(first) = first {
            is_new_request(kind == Signal::HUP, first.elapsed())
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
        let [interrupt, hangup] = [Signal::INT, Signal::HUP];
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
