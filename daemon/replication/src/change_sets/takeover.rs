//! Finds the change sets whose applier has stopped. Each replica of the register looks at its own copy, so an idle
//! cluster sends no message for this.

use std::collections::HashMap;

use rand::Rng;
use ringd_base::failpoints::broken;
use tokio::time::{Instant, sleep};

use super::ChangeSets;

/// A change set that another node should be applying.
struct Observed {
    steps: Option<usize>,
    /// Unless there are more steps by then, this node takes over.
    due: Instant,
}

impl ChangeSets {
    pub(super) async fn take_over_stalled(self) {
        let patience = self.0.settings.takeover_after;
        let mut observed: HashMap<String, Observed> = HashMap::new();
        while !broken("set-takeover") {
            sleep(patience / 10).await;
            let register = self.ledger().local_register().await.unwrap_or_default();
            observed.retain(|id, _| register.applying_with_id(id).is_some());
            for (_, commit) in register.applying() {
                let record = self.ledger().record(&commit.id).await.ok().flatten();
                let steps = record.map(|record| record.progress.steps);
                // the replicas wait for different times, so that usually only one takes over
                let due = Instant::now() + patience.mul_f64(rand::rng().random_range(0.8..1.1));
                let known = observed.entry(commit.id.clone());
                let known = known.or_insert(Observed { steps, due });
                if steps > known.steps {
                    *known = Observed { steps, due };
                } else if Instant::now() >= known.due {
                    self.apply_here(&commit.id, true);
                }
            }
        }
        std::future::pending::<()>().await;
    }
}
