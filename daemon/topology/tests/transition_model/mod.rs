//! Model check of the three steps of a transition: a read that begins after a write was acknowledged sees it,
//! even if nodes lag behind and epochs overlap.
//!
//! One partition moves from an old row to a new one. The model has replicas at different epochs, one write that is
//! retried in later epochs until enough replicas have it, the conditions of each step, the bootstraps,
//! and aborts. The real [`Topology::requirement`] gives the quorums of each epoch. Reads are not modelled as
//! actions. Instead the model keeps, for each epoch, the replicas that could have answered a read without the
//! write since it was acknowledged. A read can miss the write exactly if these are enough for a read.
//!
//! One replica may lose its store at any time from the first step on. It then serves no reads until it has
//! scanned the others, in an epoch later than that of the loss.
//!
//! [`sequences`] has longer rows and several changes, but no overlapping epochs.

mod searches;
mod sequences;

use std::collections::BTreeSet;

use ringmaster_shared::{
    id::NodeId,
    topology::{Access, ChangeKind, Step, Topology, Transition},
};
use stateright::{Model, Property};

use crate::fixture::{id, topology};

const NAMES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
const REPLICAS: usize = 4;
/// The replica that gains the partition in [`MOVE`].
const GAINER: usize = 3;
/// Epochs of one change at most: before, filling, dual, after.
const EPOCHS: usize = 4;

/// The property on which the next change, and the recovery of a lost store, rely.
const ON_A_MAJORITY: &str = "the write is on a majority of the row";

/// A set of replicas.
type Set = u8;

/// The replicas before and after the change. `b` and `c` must be in the same rows.
#[derive(Debug, Clone, Copy)]
struct Rows {
    old: Set,
    new: Set,
}

/// From `a b c` to `b c d`.
const MOVE: Rows = Rows {
    old: 0b0111,
    new: 0b1110,
};

/// The quorum requirements of an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Kind {
    Old,
    Filling,
    Dual,
    New,
}

/// An omitted condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// The dual step is taken without a bootstrap.
    DoesNotFill,
    /// The bootstrap reads only one old replica.
    FillsFromOne,
    /// Replicas are scanned while writes of the previous epoch are in flight.
    ScansUnsettled,
    /// The change finishes before the old replicas have settled the dual step.
    FinishesEarly,
    /// Replicas serve callers of earlier epochs.
    ServesAnyEpoch,
    /// Lost data is recovered in the epoch of the loss.
    RefillsAtOnce,
    /// Lost data is recovered from only one replica.
    RefillsFromOne,
    /// A replica that lost its data serves reads.
    ReadsTheLost,
}

/// A replica that lost its store and has not recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Loss {
    replica: usize,
    /// Its epoch at the time of the loss.
    at: u8,
    /// The replicas that it has scanned in its current epoch.
    scanned: Set,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct World {
    /// The committed epochs.
    path: [Kind; EPOCHS],
    /// The last committed epoch.
    decided: u8,
    /// The epoch of each replica.
    views: [u8; REPLICAS],
    /// The epoch under which each replica is currently serving the write.
    serving: [Option<u8>; REPLICAS],
    has: Set,
    /// By replica: the others that it has scanned for its bootstrap.
    scanned: [Set; REPLICAS],
    lost: Option<Loss>,
    /// Whether the loss is still to come.
    may_lose: bool,
    /// The epoch of the writer, and the replicas that acknowledged in it.
    writer: u8,
    acks: Set,
    acknowledged: bool,
    /// By epoch: replicas that could have answered a read without the write since it was acknowledged.
    blind: [Set; EPOCHS],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    /// Commits the next epoch.
    Decide(Kind),
    /// A replica enters the next epoch.
    Enter(usize),
    /// A replica starts and finishes serving the write.
    Serve(usize),
    Store(usize),
    /// The writer enters the next epoch and retries.
    Follow,
    Scan {
        by: usize,
        from: usize,
    },
    /// The replica loses its store and the requests it was serving.
    Lose,
    /// It scans another replica to recover its data.
    Rescan(usize),
}

fn bit(replica: usize) -> Set {
    1 << replica
}

/// The replica that has not recovered its data.
fn lost_in(world: &World) -> Set {
    world.lost.as_ref().map_or(0, |loss| bit(loss.replica))
}

fn majority_of(group: Set, of: Set) -> bool {
    2 * (group & of).count_ones() > group.count_ones()
}

struct TransitionModel {
    rows: Rows,
    /// The replicas for which the real topology has a bootstrap.
    bootstrapping: Set,
    fault: Fault,
    /// The replica that loses its store, if any. The search then starts in the first step.
    loses: Option<usize>,
    /// At most [`EPOCHS`].
    epochs: usize,
    /// Whether a set of answers is enough, by kind, access and set.
    enough: [[[bool; 1 << REPLICAS]; 2]; 4],
}

impl TransitionModel {
    fn new(rows: Rows, fault: Fault) -> Self {
        let kinds = [Kind::Old, Kind::Filling, Kind::Dual, Kind::New];
        let enough = kinds.map(|kind| {
            let ring = ring(rows, kind);
            [Access::Read, Access::Write].map(|access| {
                let need = ring.requirement(0, access);
                std::array::from_fn(|set| need.is_met(&names_of(set as Set)))
            })
        });
        let filling = ring(rows, Kind::Filling);
        let bootstraps = |r: &usize| !filling.partitions_to_bootstrap(&id(NAMES[*r])).is_empty();
        Self {
            rows,
            bootstrapping: (0..REPLICAS).filter(bootstraps).map(bit).sum(),
            fault,
            loses: None,
            epochs: EPOCHS,
            enough,
        }
    }

    fn losing(rows: Rows, fault: Fault, victim: usize, epochs: usize) -> Self {
        Self {
            loses: Some(victim),
            epochs,
            ..Self::new(rows, fault)
        }
    }

    fn is_enough(&self, kind: Kind, access: Access, set: Set) -> bool {
        self.enough[kind as usize][usize::from(access == Access::Write)][usize::from(set)]
    }

    fn replicas(&self, kind: Kind) -> Set {
        match kind {
            Kind::Old => self.rows.old,
            Kind::Filling | Kind::Dual => self.rows.old | self.rows.new,
            Kind::New => self.rows.new,
        }
    }

    /// The epoch that has settled on this replica.
    fn settled(world: &World, replica: usize) -> u8 {
        match world.serving[replica] {
            Some(earlier) => earlier.min(world.views[replica]),
            None => world.views[replica],
        }
    }

    fn settled_at(world: &World, epoch: u8) -> Set {
        let at = (0..REPLICAS).filter(|r| Self::settled(world, *r) >= epoch);
        at.map(bit).sum()
    }

    fn is_filled(&self, world: &World, replica: usize) -> bool {
        let seen = world.scanned[replica] | bit(replica);
        match self.fault {
            _ if self.bootstrapping & bit(replica) == 0 => true,
            Fault::DoesNotFill => true,
            Fault::FillsFromOne => seen & self.rows.old != 0,
            _ => majority_of(self.rows.old, seen),
        }
    }

    /// What may be committed next.
    fn next(&self, world: &World) -> Vec<Kind> {
        let epoch = world.decided;
        let settled = Self::settled_at(world, epoch);
        match world.path[usize::from(epoch)] {
            Kind::Old if epoch == 0 => vec![Kind::Filling],
            Kind::Filling => {
                let Rows { old, new } = self.rows;
                let filled = (0..REPLICAS).filter(|r| self.is_filled(world, *r));
                let intact = settled & !lost_in(world) & filled.map(bit).sum::<Set>();
                let on = majority_of(old, settled)
                    && new & !old & !intact == 0
                    && (self.bootstrapping & old == 0 || majority_of(new, intact));
                let repeated = self.loses.map(|_| Kind::Filling);
                on.then_some(Kind::Dual)
                    .into_iter()
                    .chain([Kind::Old])
                    .chain(repeated)
                    .collect()
            }
            Kind::Dual => {
                let gated =
                    majority_of(self.rows.old, settled) && majority_of(self.rows.new, settled);
                let on = gated || self.fault == Fault::FinishesEarly;
                let repeated = self.loses.map(|_| Kind::Dual);
                on.then_some(Kind::New)
                    .into_iter()
                    .chain([Kind::Old])
                    .chain(repeated)
                    .collect()
            }
            Kind::Old | Kind::New => self
                .loses
                .map(|_| world.path[usize::from(epoch)])
                .into_iter()
                .collect(),
        }
    }

    fn serves(&self, world: &World, replica: usize, epoch: u8) -> bool {
        let kind = world.path[usize::from(epoch)];
        let current = world.views[replica] == epoch
            || (self.fault == Fault::ServesAnyEpoch && world.views[replica] > epoch);
        current && self.replicas(kind) & bit(replica) != 0
    }

    fn may_scan(&self, world: &World, by: usize, from: usize) -> bool {
        let epoch = world.decided;
        let current = world.path[usize::from(epoch)] == Kind::Filling
            && world.views[by] == epoch
            && world.views[from] == epoch;
        let settled = Self::settled(world, from) >= epoch || self.fault == Fault::ScansUnsettled;
        current
            && settled
            && self.rows.old & bit(from) != 0
            && (lost_in(world) & (bit(from) | bit(by))) == 0
            && (world.scanned[by] | bit(by)) & bit(from) == 0
            && !self.is_filled(world, by)
    }

    fn may_rescan(&self, world: &World, from: usize) -> bool {
        let Some(loss) = &world.lost else {
            return false;
        };
        let epoch = world.views[loss.replica];
        let later = epoch > loss.at || self.fault == Fault::RefillsAtOnce;
        let current = world.views[from] == epoch && Self::settled(world, from) >= epoch;
        let group = self.in_force(world.path[usize::from(epoch)]);
        let fresh = bit(from) & (loss.scanned | bit(loss.replica)) == 0;
        later && current && fresh && group & bit(from) != 0
    }

    /// Whether the replicas that were not scanned, including this one, cannot form a quorum.
    fn is_refilled(&self, kind: Kind, loss: &Loss) -> bool {
        let group = self.in_force(kind);
        let unseen = (group & !loss.scanned) | bit(loss.replica);
        !majority_of(group, unseen) || self.fault == Fault::RefillsFromOne
    }

    fn in_force(&self, kind: Kind) -> Set {
        match kind {
            Kind::Old | Kind::Filling | Kind::Dual => self.rows.old,
            Kind::New => self.rows.new,
        }
    }

    /// Adds the replicas that could answer a read now without the write.
    fn remember_blind(&self, world: &mut World) {
        if !world.acknowledged {
            return;
        }
        let silent = match self.fault {
            Fault::ReadsTheLost => 0,
            _ => lost_in(world),
        };
        for epoch in 0..=world.decided {
            let blind = (0..REPLICAS)
                .filter(|r| (world.has | silent) & bit(*r) == 0 && self.serves(world, *r, epoch))
                .map(bit)
                .sum::<Set>();
            world.blind[usize::from(epoch)] |= blind;
        }
    }

    fn misses(&self, world: &World) -> bool {
        (0..EPOCHS).any(|epoch| self.is_enough(world.path[epoch], Access::Read, world.blind[epoch]))
    }
}

impl World {
    /// Resets state that no longer has an effect, to merge equivalent states.
    fn normalize(&mut self) {
        if self.path[usize::from(self.decided)] != Kind::Filling {
            self.scanned = [0; REPLICAS];
        }
        if self.acknowledged {
            self.acks = 0;
        }
    }

    /// `b` and `c` are in the same rows, and therefore interchangeable.
    fn swapped(mut self) -> Self {
        let swap = |set: Set| (set & 0b1001) | (set & 0b0010) << 1 | (set & 0b0100) >> 1;
        self.views.swap(1, 2);
        self.serving.swap(1, 2);
        self.has = swap(self.has);
        if let Some(loss) = &mut self.lost {
            loss.scanned = swap(loss.scanned);
            loss.replica = [0, 2, 1, 3][loss.replica];
        }
        self.scanned.swap(1, 2);
        self.scanned = self.scanned.map(swap);
        self.acks = swap(self.acks);
        self.blind = self.blind.map(swap);
        self
    }
}

fn names_of(set: Set) -> BTreeSet<NodeId> {
    let names = NAMES.into_iter().enumerate();
    names
        .filter(|(at, _)| set & bit(*at) != 0)
        .map(|(_, name)| id(name))
        .collect()
}

/// A real topology of one partition.
fn ring(rows: Rows, kind: Kind) -> Topology {
    let mut ring = topology(5, &NAMES[..REPLICAS]);
    ring.replication_factor = REPLICAS as u8;
    let row = |set: Set| {
        (0..REPLICAS as u16)
            .filter(|r| set & (1 << r) != 0)
            .collect()
    };
    let (old, new) = (vec![row(rows.old)], vec![row(rows.new)]);
    let under_way = |step| Transition {
        kind: ChangeKind::Rebalance,
        step,
        joining: Vec::new(),
        leaving: Vec::new(),
        target: new.clone(),
    };
    (ring.table, ring.transition) = match kind {
        Kind::Old => (old, None),
        Kind::Filling => (old, Some(under_way(Step::Filling))),
        Kind::Dual => (old, Some(under_way(Step::Dual))),
        Kind::New => (new.clone(), None),
    };
    assert!(ring.is_well_formed());
    ring
}

impl Model for TransitionModel {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        let first = match self.loses {
            Some(_) => Kind::Filling,
            None => Kind::Old,
        };
        let mut path = [Kind::Old; EPOCHS];
        path[0] = first;
        vec![World {
            path,
            decided: 0,
            views: [0; REPLICAS],
            serving: [None; REPLICAS],
            has: 0,
            scanned: [0; REPLICAS],
            lost: None,
            may_lose: self.loses.is_some(),
            writer: 0,
            acks: 0,
            acknowledged: false,
            blind: [0; EPOCHS],
        }]
    }

    fn actions(&self, world: &World, acts: &mut Vec<Act>) {
        if usize::from(world.decided) + 1 < self.epochs {
            acts.extend(self.next(world).into_iter().map(Act::Decide));
        }
        if world.may_lose {
            acts.push(Act::Lose);
        }
        for replica in (0..REPLICAS).filter(|r| self.replicas(Kind::Dual) & bit(*r) != 0) {
            if world.views[replica] < world.decided {
                acts.push(Act::Enter(replica));
            }
            if world.serving[replica].is_some() {
                acts.push(Act::Store(replica));
            } else if !world.acknowledged
                && world.acks & bit(replica) == 0
                && self.serves(world, replica, world.writer)
            {
                acts.push(Act::Serve(replica));
            }
            let sources = (0..REPLICAS).filter(|from| self.may_scan(world, replica, *from));
            acts.extend(sources.map(|from| Act::Scan { by: replica, from }));
            if self.may_rescan(world, replica) {
                acts.push(Act::Rescan(replica));
            }
        }
        if !world.acknowledged && world.writer < world.decided {
            acts.push(Act::Follow);
        }
    }

    fn next_state(&self, world: &World, act: Act) -> Option<World> {
        let mut next = *world;
        match act {
            Act::Decide(kind) => {
                next.decided += 1;
                next.path[usize::from(next.decided)] = kind;
            }
            Act::Enter(replica) => {
                next.views[replica] += 1;
                if let Some(loss) = next.lost.as_mut().filter(|l| l.replica == replica) {
                    loss.scanned = 0;
                }
            }
            Act::Serve(replica) => next.serving[replica] = Some(next.writer),
            Act::Store(replica) => {
                let under = next.serving[replica].take();
                next.has |= bit(replica);
                if under == Some(next.writer) {
                    next.acks |= bit(replica);
                }
                let kind = next.path[usize::from(next.writer)];
                next.acknowledged |= self.is_enough(kind, Access::Write, next.acks);
            }
            Act::Follow => {
                next.writer += 1;
                next.acks = 0;
            }
            Act::Scan { by, from } => {
                next.scanned[by] |= bit(from);
                if next.has & bit(from) != 0 {
                    next.has |= bit(by);
                }
            }
            Act::Lose => {
                let replica = self.loses?;
                next.may_lose = false;
                next.has &= !bit(replica);
                next.serving[replica] = None;
                next.scanned[replica] = 0;
                next.lost = Some(Loss {
                    replica,
                    at: next.views[replica],
                    scanned: 0,
                });
            }
            Act::Rescan(from) => {
                let mut loss = next.lost?;
                loss.scanned |= bit(from);
                if next.has & bit(from) != 0 {
                    next.has |= bit(loss.replica);
                }
                let kind = next.path[usize::from(next.views[loss.replica])];
                next.lost = (!self.is_refilled(kind, &loss)).then_some(loss);
            }
        }
        self.remember_blind(&mut next);
        next.normalize();
        if next.may_lose && matches!(self.loses, Some(1 | 2)) {
            return Some(next); // not interchangeable before the loss
        }
        Some(next.min(next.swapped()))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let back = Property::sometimes("lost and recovered", |_, world: &World| {
            let after = world.path[usize::from(world.decided)] == Kind::New;
            world.acknowledged && after && !world.may_lose && world.lost.is_none()
        });
        let mut properties = vec![
            Property::always("a read sees the write", |model: &Self, world| {
                !model.misses(world)
            }),
            Property::always(ON_A_MAJORITY, |model: &Self, world: &World| {
                let row = model.in_force(world.path[usize::from(world.decided)]);
                !world.acknowledged || majority_of(row, world.has | lost_in(world))
            }),
            Property::sometimes(
                "written before, read after",
                |model: &Self, world: &World| {
                    let after = world.path[usize::from(world.decided)] == Kind::New;
                    let there =
                        Self::settled_at(world, world.decided) == model.replicas(Kind::Dual);
                    world.acknowledged && world.writer == 0 && after && there
                },
            ),
            Property::sometimes("written during the change", |_, world: &World| {
                let midway = world.path[usize::from(world.writer)];
                world.acknowledged && midway == Kind::Filling && world.decided > world.writer
            }),
            Property::sometimes("aborted after a write", |_, world: &World| {
                let last = usize::from(world.decided);
                world.acknowledged && last > 0 && world.path[last] == Kind::Old
            }),
            Property::sometimes("a replica lags behind", |_, world: &World| {
                let after = world.path[usize::from(world.decided)] == Kind::New;
                world.acknowledged && after && world.views.contains(&0)
            }),
        ];
        properties.extend(self.loses.map(|_| back));
        properties
    }
}
