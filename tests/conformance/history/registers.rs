//! Reads, plain writes, compare-and-set and updates. Every written value is unique.
//!
//! Each kind of write has its own keys, so no exception of `docs/guarantees.md` about mixed writes applies.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use linearizability::{Action, Effect, Expect, NEVER, Operation, Step, Timing};
use serde_json::{Value, json};
use test_support::{
    client::Api,
    wait::{GENEROUS, eventually},
};

use super::{Broken, Run, Violations};
use crate::driver::{Handle, Reply};

pub const KINDS: [&str; 3] = ["put", "compare-and-set", "update"];
/// The load moves to new keys after so many writes, which bounds the checker's search.
const WRITES_PER_KEY: u64 = 100;

#[derive(Default)]
struct Key {
    operations: Vec<Operation>,
    /// The values of writes with the outcome `none`.
    refused: Vec<u64>,
}

pub struct Registers<'a> {
    run: &'a Run,
    last_value: Cell<u64>,
    /// The keys of reads, plain writes and compare-and-set.
    scalars: RefCell<BTreeMap<String, Key>>,
    /// The lists to which updates append.
    lists: RefCell<BTreeMap<String, Key>>,
}

impl<'a> Registers<'a> {
    pub fn new(run: &'a Run) -> Self {
        Self {
            run,
            last_value: Cell::new(0),
            scalars: RefCell::default(),
            lists: RefCell::default(),
        }
    }

    pub async fn work(&self, client: &Handle, kinds: &[&str]) {
        while !self.run.is_over.get() {
            let value = self.last_value.get() + 1;
            self.last_value.set(value);
            let kind = kinds[self.run.draw(0..kinds.len() as u64) as usize];
            let key = format!("{}/{kind}/{}", self.run.name, value / WRITES_PER_KEY);
            self.write(client, kind, &key, value).await;
            self.run.pause(5..40).await;
        }
    }

    async fn write(&self, client: &Handle, kind: &str, key: &str, value: u64) {
        let mut command = json!({"key": key, "value": value});
        let mut action = Action::Write(value);
        if kind != "update" {
            let Ok(read) = self.read(client, key).await else {
                return;
            };
            if kind == "compare-and-set" {
                command["if_match"] = read["context"].clone();
                command["if_absent"] = json!(read.is_null());
                let (found, deadline) = (Expect::exactly(read["value"].as_u64()), NEVER);
                action = Action::Step(Step::new(found, Effect::Put { value, deadline }));
            }
        }
        let (op, keys) = match kind {
            "update" => ("append", &self.lists),
            _ => ("put", &self.scalars),
        };
        let called = self.run.now();
        let reply = client.call(op, command).await;
        let mut keys = keys.borrow_mut();
        let record = keys.entry(key.to_owned()).or_default();
        match reply {
            Err(failure) if failure.outcome == "none" => record.refused.push(value),
            reply => {
                let what = reply.as_ref().map_or("unknown outcome", |_| kind);
                self.run.count(format!("{:?} {what}", client.language));
                let operation = self.operation(client, action, called, reply.is_ok());
                record.operations.push(operation);
            }
        }
    }

    async fn read(&self, client: &Handle, key: &str) -> Reply {
        let called = self.run.now();
        let read: Value = client.call("get", json!({"key": key})).await?;
        self.run.count(format!("{:?} get", client.language));
        let operation = self.operation(client, Action::Read(read["value"].as_u64()), called, true);
        let mut keys = self.scalars.borrow_mut();
        let record = keys.entry(key.to_owned()).or_default();
        record.operations.push(operation);
        Ok(read)
    }

    fn operation(&self, client: &Handle, action: Action, called: u64, is_done: bool) -> Operation {
        Operation {
            client: format!("{:?}", client.language),
            action,
            called,
            returned: is_done.then(|| self.run.now()),
            timing: Timing::default(),
        }
    }

    pub async fn check(self, api: &Api) -> Violations {
        let mut violations = Violations::new();
        for (key, record) in self.scalars.into_inner() {
            let was_read = |value: &&u64| {
                let read = Action::Read(Some(**value));
                record.operations.iter().any(|other| other.action == read)
            };
            if let Some(value) = record.refused.iter().find(was_read) {
                violations.push((Broken::Outcome, format!("{key}: {value} was read")));
            } else if let Err(violation) = linearizability::check(&record.operations) {
                let how = format!("{key}: {}", violation.explanation);
                violations.push((Broken::Linearizability, how));
            }
        }
        for (key, record) in self.lists.into_inner() {
            let keys = [key.clone()];
            let mut stored = eventually(&key, GENEROUS, async || api.values(&keys).await).await;
            let list = stored.remove(0).unwrap_or(json!([]));
            let list: Vec<u64> = serde_json::from_value(list).expect("numbers");
            if let Some(value) = record.refused.iter().find(|value| list.contains(value)) {
                violations.push((Broken::Outcome, format!("{key}: {value} was appended")));
            }
            for update in record.operations {
                let is_own = |value: &&u64| update.action == Action::Write(**value);
                let times = list.iter().filter(is_own).count();
                if times > 1 || (times == 0 && update.returned.is_some()) {
                    let how = format!("{key}: applied {times} times: {update}");
                    violations.push((Broken::Updates, how));
                }
            }
        }
        violations
    }
}
