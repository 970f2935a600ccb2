//! Writers, tombstone GC and ring changes.

use ringmaster_shared::{
    clock::Hlc,
    id::NodeId,
    key::Key,
    version::{Record, Sibling},
};

use super::{Body, World, Write};
use crate::testing::{dot_of, id, key, number};

impl World {
    /// A write that no replica has yet. Its vector covers only what is stored or on its way.
    pub fn begin(&mut self, name: &str, has_value: bool) -> Write {
        let (key, now) = (key(name), self.tick());
        let n = self.history.begin(&key, has_value, now);
        let stored = self
            .replicas
            .all
            .values()
            .filter_map(|r| r.records.get(&key));
        let sent = self.stores_of(&key).map(|write| &write.record);
        let base = stored
            .chain(sent)
            .fold(Record::default(), |all, r| all.merge(r));
        let sibling = Sibling::new(dot_of("writer", n, 1), Hlc(n), has_value.then(|| number(n)));
        let record = Record::after_write(&base, &base.clock, sibling);
        Write { key, record }
    }

    fn stores_of(&self, key: &Key) -> impl Iterator<Item = &Write> {
        self.messages
            .iter()
            .filter_map(move |message| match &message.body {
                Body::Store(write) if write.key == *key => Some(write),
                _ => None,
            })
    }

    pub fn send_store(&mut self, write: &Write, replica: &str) {
        if self.replicas.of(&write.key).contains(&id(replica)) {
            self.send(0, &id(replica), Body::Store(write.clone()));
        }
    }

    pub fn store(&mut self, write: &Write, replica: &str) {
        if self.replicas.of(&write.key).contains(&id(replica)) && self.replicas.get(replica).is_up {
            self.replicas.get(replica).store(&write.key, &write.record);
            self.note_stable(&write.key);
        }
    }

    pub(super) fn note_stable(&mut self, key: &Key) {
        let now = self.tick();
        let is_stable = |number| self.replicas.is_stable(key, number);
        self.history.note_stable(key, is_stable, now);
    }

    pub fn change_ring(&mut self, place: usize) {
        self.replicas.change_ring(place);
        for key in self.history.keys().cloned().collect::<Vec<_>>() {
            self.note_stable(&key);
        }
    }

    /// Drops the tombstone of the key on these replicas, if all replicas have it and no write is on its way.
    pub fn collect(&mut self, name: &str, on: &[&str]) {
        let (key, now) = (key(name), self.tick());
        let held = |id: &NodeId| self.replicas.all[id].records.get(&key);
        let records: Vec<_> = self.replicas.of(&key).iter().map(held).collect();
        let is_tombstone =
            |r: Option<&Record>| r.is_some_and(Record::is_deleted) && r == records[0];
        if records.iter().copied().all(is_tombstone)
            && self.stores_of(&key).next().is_none()
            && self.replicas.topology.transition.is_none()
        {
            for replica in on {
                self.replicas.get(replica).records.remove(&key);
            }
            for replica in self.replicas.all.values_mut() {
                replica.gc_watermark = now;
            }
        }
    }
}
