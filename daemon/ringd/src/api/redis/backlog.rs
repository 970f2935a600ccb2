//! How long the commands in the input of a connection have waited for earlier ones. Pure.

use std::time::Duration;

/// Faster commands are no stall, however long their pipeline is.
const SLOW: Duration = Duration::from_millis(200);
/// A backlog is a queue from so many steps on, if they take so long in all. Libraries send shorter ones for one call.
const QUEUE_STEPS: u32 = 8;
const QUEUE_TIME: Duration = Duration::from_millis(10);

/// The steps since the input was last empty.
#[derive(Default)]
pub struct Backlog {
    steps: u32,
    time: Duration,
    /// The time of the slow steps.
    pub stalled: Duration,
}

impl Backlog {
    /// Returns whether this step has made it a queue.
    pub fn add(&mut self, took: Duration) -> bool {
        let was_queue = self.is_queue();
        self.steps = self.steps.saturating_add(1);
        self.time += took;
        if took > SLOW {
            self.stalled += took;
        }
        self.is_queue() && !was_queue
    }

    fn is_queue(&self) -> bool {
        self.steps >= QUEUE_STEPS && self.time >= QUEUE_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_steps_that_take_long_are_a_queue_and_only_once() {
        for (steps, us, queues) in [(2, 900_000, 0), (50, 100, 0), (8, 2000, 1), (900, 2000, 1)] {
            let mut backlog = Backlog::default();
            let found = (0..steps).filter(|_| backlog.add(Duration::from_micros(us)));
            assert_eq!(found.count(), queues, "{steps} steps of {us} µs");
        }
    }
}
