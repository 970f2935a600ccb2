//! The moment that all graphs and the events show: now, or one in the last hour.

use jiff::Timestamp;
use ringmaster_shared::{
    api::top::WINDOW_SECONDS,
    load_history::{SAMPLES_MAX, STEP_S},
};

use super::Context;

/// The clock at a step.
pub fn time_of(step: u64) -> Timestamp {
    let seconds = i64::try_from(step * STEP_S).unwrap_or_default();
    Timestamp::from_second(seconds).unwrap_or_default()
}

impl Context {
    /// The latest step of time of which the load of a node is known.
    pub fn latest_step(&self) -> u64 {
        let nodes = self.shown().nodes.values();
        let latest = nodes.filter_map(|node| node.load_history.latest()).max();
        latest.unwrap_or_else(|| u64::try_from(self.utc.as_second()).unwrap_or_default() / STEP_S)
    }

    /// Moves the cursor to the step of the last hour with the most requests.
    pub fn move_to_peak(&mut self) -> Result<(), String> {
        let latest = self.latest_step();
        let requests = |step| -> u64 {
            let nodes = self.shown().nodes.values();
            let samples = nodes.filter_map(|node| node.load_history.at(step));
            let rates = samples.flat_map(|s| [s.puts_per_s, s.gets_per_s, s.refused_per_s]);
            rates.map(u64::from).sum()
        };
        let steps = latest.saturating_sub(SAMPLES_MAX as u64 - 1)..=latest;
        // Only a sample at the end of a period of Top covers the same seconds. The latest may cover half of one.
        let ends_period = |step: u64| (step * STEP_S).is_multiple_of(WINDOW_SECONDS as u64);
        let steps = steps.filter(|step| ends_period(*step) || *step == latest);
        let peak =
            steps.max_by_key(|step| requests(*step) * if ends_period(*step) { 2 } else { 1 });
        let peak = peak.filter(|step| requests(*step) > 0);
        let peak = peak.ok_or("the last hour had no requests")?;
        self.moment = Some(peak);
        Ok(())
    }

    /// Moves the cursor by so many steps. After the latest one it is live again.
    pub fn move_in_time(&mut self, steps: i64) {
        let latest = self.latest_step();
        let to = self.moment.unwrap_or(latest).saturating_add_signed(steps);
        let oldest = latest.saturating_sub(SAMPLES_MAX as u64 - 1);
        self.moment = (to < latest).then_some(to.max(oldest));
    }
}
