//! Owns the long-running tasks of a node, and remembers those that have panicked.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use tokio::task::{Id, JoinError, JoinSet};

#[derive(Debug, Default)]
pub(super) struct Supervisor(Mutex<Workers>);

#[derive(Debug, Default)]
struct Workers {
    tasks: JoinSet<()>,
    names: HashMap<Id, &'static str>,
    failures: BTreeMap<&'static str, String>,
}

impl Supervisor {
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let mut workers = self.0.lock();
        let id = workers.tasks.spawn(work).id();
        workers.names.insert(id, name);
    }

    pub fn clear(&self) {
        *self.0.lock() = Workers::default();
    }

    /// The message of each panic, by the name of its task.
    pub fn failures(&self) -> BTreeMap<&'static str, String> {
        let mut workers = self.0.lock();
        while let Some(ended) = workers.tasks.try_join_next_with_id() {
            let id = ended.as_ref().map_or_else(JoinError::id, |(id, ())| *id);
            let name = workers.names.remove(&id);
            if let (Some(name), Err(Ok(panic))) = (name, ended.map_err(JoinError::try_into_panic)) {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
                let why = format!("panicked: {}", text.unwrap_or("no message"));
                workers.failures.insert(name, why);
            }
        }
        workers.failures.clone()
    }
}
