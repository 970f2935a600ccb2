//! Measures the clients before, during and after one background job, and prints its row.

use std::time::{Duration, Instant};

use super::{
    Setup,
    rig::{Rig, holds_within, wait_for},
};
use crate::{load::Figures, workload::Kind};

/// Of the clients alone, before and after the job.
pub const BASELINE: Duration = Duration::from_secs(3);
/// The most that is measured of a job. Beside clients, a throttled job would take minutes.
pub const WINDOW: Duration = Duration::from_secs(8);
const START_LIMIT: Duration = Duration::from_secs(120);
pub const END_LIMIT: Duration = Duration::from_secs(3600);

pub struct Job {
    name: &'static str,
    keys: u64,
    /// The clients use the first so many nodes.
    nodes: usize,
    /// `None` without clients.
    before: Option<Figures>,
    /// Requests cost more after the job, so only the rate afterwards is the baseline.
    has_lasting_cost: bool,
}

pub fn print_header(setup: Setup) {
    print!("{:<16} {:>9} ", "job", "keys");
    if setup.is_idle {
        println!("{:>8} {:>12}", "seconds", "cpu us a key");
    } else {
        println!(
            "{:>12} {:>9} {:>9} {:>9} {:>6} {:>7} {:>9} {:>6} {:>6}",
            "clients keep",
            "before/s",
            "during/s",
            "after/s",
            "for s",
            "p99 ms",
            "p99 alone",
            "failed",
            "steal"
        );
    }
}

impl Job {
    /// Measures the clients alone. The cluster must be complete and at rest.
    pub async fn expect(
        rig: &Rig<'_>,
        name: &'static str,
        keys: u64,
        nodes: usize,
    ) -> anyhow::Result<Self> {
        let mut job = Self {
            name,
            keys,
            nodes,
            before: None,
            has_lasting_cost: false,
        };
        if !rig.setup.is_idle {
            job.before = Some(job.clients_alone(rig).await?);
        }
        Ok(job)
    }

    pub fn with_lasting_cost(mut self) -> Self {
        self.has_lasting_cost = true;
        self
    }

    pub async fn follow(
        self,
        rig: &Rig<'_>,
        has_started: impl AsyncFnMut() -> anyhow::Result<bool>,
        mut has_ended: impl AsyncFnMut() -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        wait_for("the job to start", START_LIMIT, has_started).await?;
        let (name, keys) = (self.name, self.keys);
        let Some(before) = &self.before else {
            let (began, cpu) = (Instant::now(), rig.cpu_seconds());
            wait_for("the job to end", END_LIMIT, has_ended).await?;
            let seconds = began.elapsed().as_secs_f64();
            let cpu_us = (rig.cpu_seconds() - cpu) * 1e6 / keys as f64;
            println!("{name:<16} {keys:>9} {seconds:>8.1} {cpu_us:>12.1}");
            return Ok(());
        };
        let (clients, target) = (rig.clients(), rig.target(self.nodes));
        let window = holds_within(WINDOW, &mut has_ended);
        let (during, _) = clients.run_during(&target, Kind::Mixed, window).await?;
        wait_for("the job to end", END_LIMIT, has_ended).await?;
        rig.rest().await;
        let after = self.clients_alone(rig).await?;

        let rates = [before, &during, &after].map(Figures::per_second);
        let steal = [before, &during, &after].map(Figures::steal_percent);
        let baseline = if self.has_lasting_cost {
            rates[2]
        } else {
            f64::midpoint(rates[0], rates[2])
        };
        let mut alone = before.clone();
        alone.add(after);
        let mut failed = during.failed.clone();
        failed.add(&alone.failed);
        println!(
            "{name:<16} {keys:>9} {:>10.0} % {:>9.0} {:>9.0} {:>9.0} {:>6.1} {:>7.2} {:>9.2} {:>6} {:>4.0} %{}{}",
            100.0 * rates[1] / baseline,
            rates[0],
            rates[1],
            rates[2],
            during.seconds,
            during.percentile_ms(99),
            alone.percentile_ms(99),
            failed.count(),
            steal.into_iter().fold(0.0, f64::max),
            failed.note(),
            if during.seconds < 1.0 {
                "  too short to rely on"
            } else {
                ""
            },
        );
        Ok(())
    }

    async fn clients_alone(&self, rig: &Rig<'_>) -> anyhow::Result<Figures> {
        let target = rig.target(self.nodes);
        rig.clients().run(&target, Kind::Mixed, BASELINE).await
    }
}
