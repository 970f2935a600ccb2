//! Simulated replicas: their records, their change buffers, and the topology, which they all learn at once.

use std::{collections::BTreeMap, sync::Arc};

use ringd_rpc::frames::KeyFilter;
use ringd_storage::{ChangeCursor, Changes};
use ringmaster_shared::{
    id::{Epoch, NodeId, PartitionId},
    key::Key,
    topology::{Access, ChangeKind, Step, Topology, Transition},
    version::Record,
};

use crate::{
    testing::{id, lab::settled},
    watch::Time,
};

pub const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

#[derive(Default)]
pub struct Replica {
    pub is_up: bool,
    pub records: BTreeMap<Key, Record>,
    /// It refuses the write-back of a read that began before.
    pub gc_watermark: Time,
    opening: u64,
    /// The position of the first change.
    first: u64,
    changes: Vec<(Key, u64)>,
}

impl Replica {
    pub fn store(&mut self, key: &Key, record: &Record) {
        let old = self.records.get(key);
        let merged = old.map_or_else(|| record.clone(), |old| old.merge(record));
        if old != Some(&merged) {
            self.changes.push((key.clone(), merged.fingerprint()));
            self.records.insert(key.clone(), merged);
        }
    }

    pub fn restart(&mut self) {
        (self.is_up, self.opening) = (true, self.opening + 1);
        self.overflow();
    }

    pub fn overflow(&mut self) {
        self.first += self.changes.drain(..).len() as u64;
    }

    pub fn changes(&self, cursor: Option<ChangeCursor>, filter: &KeyFilter) -> Changes {
        let position = cursor.filter(|(opening, _)| *opening == self.opening);
        let skip = position.and_then(|(_, position)| position.checked_sub(self.first));
        let changed = skip.map(|skip| {
            let later = self.changes.iter().skip(skip as usize);
            later
                .filter(|(key, _)| filter.matches(key))
                .cloned()
                .collect()
        });
        let cursor = (self.opening, self.first + self.changes.len() as u64);
        Changes { cursor, changed }
    }
}

pub struct Replicas {
    pub topology: Arc<Topology>,
    pub all: BTreeMap<NodeId, Replica>,
}

impl Replicas {
    /// A, B and C have all partitions; D and E have none.
    pub fn new() -> Self {
        let mut topology = settled(1, &NAMES);
        topology.table.fill(vec![0, 1, 2]);
        let up = |name| {
            let mut replica = Replica::default();
            replica.restart();
            (id(name), replica)
        };
        Self {
            topology: Arc::new(topology),
            all: NAMES.map(up).into(),
        }
    }

    pub fn get(&mut self, name: &str) -> &mut Replica {
        self.all.get_mut(&id(name)).expect("a replica")
    }

    pub fn serving(&mut self, replica: &NodeId, epoch: Epoch) -> Result<&mut Replica, String> {
        if epoch != self.topology.epoch {
            return Err("another epoch".to_owned());
        }
        let replica = self.all.get_mut(replica).filter(|replica| replica.is_up);
        replica.ok_or_else(|| "down".to_owned())
    }

    pub fn of(&self, key: &Key) -> Vec<NodeId> {
        self.topology.all_replicas(self.topology.partition_of(key))
    }

    /// Whether a write quorum has this write of the key, or a later one.
    pub fn is_stable(&self, key: &Key, number: u64) -> bool {
        let mut holders = self.of(key);
        holders.retain(|id| {
            self.all[id]
                .records
                .get(key)
                .is_some_and(|r| r.max_hlc().0 >= number)
        });
        let partition = self.topology.partition_of(key);
        self.topology
            .requirement(partition, Access::Write)
            .is_met_by(&holders)
    }

    pub fn scan(
        &self,
        replica: &NodeId,
        partitions: &[PartitionId],
        prefix: &str,
        after: Option<&Key>,
    ) -> Vec<(Key, u64)> {
        let mut found = Vec::new();
        for (at, partition) in partitions.iter().enumerate() {
            let records = self.all[replica].records.iter().filter(|(key, _)| {
                self.topology.partition_of(key) == *partition
                    && key.as_str().starts_with(prefix)
                    && (at > 0 || Some(*key) > after)
            });
            found.extend(records.map(|(key, record)| (key.clone(), record.fingerprint())));
        }
        found
    }

    /// The next of the three steps of a ring change. It replaces the replica at this place of each partition.
    pub fn change_ring(&mut self, place: usize) {
        let mut next = (*self.topology).clone();
        next.epoch += 1;
        match next.transition.take() {
            None => {
                let mut target = next.table.clone();
                for (partition, row) in target.iter_mut().enumerate() {
                    let mut others = (0..5).filter(|member| !row.contains(member));
                    row[place] = others.nth(partition % 2).expect("five members");
                }
                next.transition = Some(Transition {
                    kind: ChangeKind::Join,
                    step: Step::Filling,
                    joining: Vec::new(),
                    leaving: Vec::new(),
                    target,
                });
            }
            Some(transition) if transition.step == Step::Filling => {
                self.bootstrap();
                let step = Step::Dual;
                next.transition = Some(Transition { step, ..transition });
            }
            Some(transition) => next.table = transition.target,
        }
        for (id, replica) in &mut self.all {
            replica
                .records
                .retain(|key, _| next.is_replica(next.partition_of(key), id));
        }
        self.topology = Arc::new(next);
    }

    fn bootstrap(&mut self) {
        let stored = self
            .all
            .values()
            .flat_map(|replica| replica.records.clone());
        for (key, record) in stored.collect::<Vec<_>>() {
            let old = self.topology.replicas(self.topology.partition_of(&key));
            for gainer in self.of(&key).iter().filter(|id| !old.contains(id)) {
                self.get(gainer.as_str()).store(&key, &record);
            }
        }
    }
}
