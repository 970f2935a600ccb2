//! The load of the last hour: a small sample of every ten seconds, and an event for each burst.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use ringd_base::{events::Events, time::unix_ms};
use ringmaster_shared::{
    api::top::{Load, PAST_SECONDS, TopResponse, WINDOW_SECONDS},
    event::EventCode,
    id::NodeId,
};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    Recorder, Scope,
    load::{self, ClientFilter},
    request_sample::Second,
};

const PERIOD_S: u64 = WINDOW_SECONDS as u64;
/// The periods whose mean is the usual load, and how many a burst needs before it.
const USUAL_PERIODS: usize = 30;
const USUAL_PERIODS_MIN: usize = 3;
/// A burst has this many times the usual rate, and at least these requests or refusals a second.
const BURST_FACTOR: f64 = 4.0;
const BURST_REQUESTS_MIN: f64 = 200.0;
const BURST_REFUSALS_MIN: f64 = 20.0;

#[derive(Default)]
pub(super) struct Past {
    /// The oldest first. Each has the time of its last second.
    periods: VecDeque<Arc<Second>>,
    totals: VecDeque<Load>,
    is_in_burst: bool,
}

impl Past {
    /// The period with this second; `None` if it has not ended yet.
    pub fn at(&self, unix_s: u64) -> Option<Arc<Second>> {
        self.periods
            .iter()
            .find(|period| unix_s <= period.unix_s)
            .cloned()
    }

    /// Returns whether a burst begins with it.
    fn add(&mut self, period: Arc<Second>, total: Load) -> bool {
        let kept = period.unix_s.saturating_sub(PAST_SECONDS)..period.unix_s;
        self.periods
            .retain(|earlier| kept.contains(&earlier.unix_s));
        self.periods.push_back(period);
        let exceeds = |rate: fn(&Load) -> f64, least: f64| {
            let usual = self.totals.iter().map(rate).sum::<f64>() / self.totals.len() as f64;
            self.totals.len() >= USUAL_PERIODS_MIN
                && rate(&total) >= least.max(usual * BURST_FACTOR)
        };
        let is_burst = exceeds(|load| load.requests, BURST_REQUESTS_MIN)
            || exceeds(|load| load.refused, BURST_REFUSALS_MIN);
        if self.totals.len() == USUAL_PERIODS {
            self.totals.pop_front();
        }
        self.totals.push_back(total);
        !std::mem::replace(&mut self.is_in_burst, is_burst) && is_burst
    }
}

pub(crate) async fn run(recorder: Arc<Recorder>, events: Events, id: NodeId) {
    loop {
        // a little after the end of a period, which is the same on all nodes
        sleep(Duration::from_millis(
            PERIOD_S * 1000 - unix_ms() % (PERIOD_S * 1000) + 50,
        ))
        .await;
        let (recorder, events, id) = (recorder.clone(), events.clone(), id.clone());
        drop(spawn_blocking(move || end_period(&recorder, &events, &id)).await);
    }
}

fn end_period(recorder: &Recorder, events: &Events, id: &NodeId) {
    let now_s = unix_ms() / 1000;
    let seconds = recorder.sample.lock().window(now_s);
    let period = Arc::new(Second::summary(now_s - 1, &seconds));
    let everything = (&Scope::default(), &ClientFilter::default());
    let report = load::rates(std::slice::from_ref(&period), now_s, everything, 1);
    if recorder.past.lock().add(period, report.total) {
        let message = describe_burst(&report, now_s - PERIOD_S / 2);
        events.info(EventCode::LoadBurst, Some(id), message);
    }
}

/// It names no key, because every token can read events.
fn describe_burst(report: &TopResponse, unix_s: u64) -> String {
    let Load {
        requests, refused, ..
    } = report.total;
    let from = report.clients.first().map(|row| {
        let (name, percent) = (
            row.client.name().escape_debug(),
            100.0 * row.load.requests / requests,
        );
        format!(", {percent:.0} % from {name} at {}", row.client.address)
    });
    let at = jiff::Timestamp::from_second(unix_s.cast_signed()).unwrap_or_default();
    format!(
        "a burst of {requests:.0} requests a second{}; {refused:.0} a second were refused. `ringmaster top --at {at}` names the keys",
        from.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Access, Client, request_sample::RequestSample},
        *,
    };
    use ringmaster_shared::api::top::Operation;

    #[test]
    fn a_period_keeps_a_hot_key_and_its_client_among_many_others_in_little_memory() {
        let mut sample = RequestSample::new(1);
        let client = |agent| Client {
            token: "",
            address: [10, 0, 0, 1].into(),
            agent,
        };
        for n in 0..50_000 {
            let long = format!("{n:0>900}");
            let (agent, key) = if n % 5 == 0 {
                ("flood", "hot")
            } else {
                ("shop", &*long)
            };
            let access = Access::of(Operation::Get, Some(key), false, 0, 10);
            sample.add(100 + n / 5000, client(agent), &access);
        }
        let period = Arc::new(Second::summary(109, &sample.window(110)));
        assert!(period.memory_bytes() * 360 < 6 << 20);
        let report = load::rates(
            &[period],
            110,
            (&Scope::default(), &ClientFilter::default()),
            5,
        );
        assert_eq!(report.keys[0].key, "hot");
        assert!(
            (700.0..1300.0).contains(&report.keys[0].load.requests),
            "{:?}",
            report.keys[0]
        );
        assert!(report.clients.iter().any(|row| row.client.agent == "flood"));
    }

    #[test]
    fn a_burst_is_reported_once() {
        let mut past = Past::default();
        let rates = [300, 0, 100, 100, 5000, 5000, 100, 100].map(f64::from);
        let begins = (1..).zip(rates).map(|(n, requests)| {
            let total = Load {
                requests,
                ..Load::default()
            };
            past.add(Arc::new(Second::summary(n * 10 - 1, &[])), total)
        });
        let begins: Vec<bool> = begins.collect();
        assert_eq!(
            begins,
            [false, false, false, false, true, false, false, false]
        );
        assert_eq!(past.at(45).map(|period| period.unix_s), Some(49));
        assert!(past.at(80).is_none());
    }
}
