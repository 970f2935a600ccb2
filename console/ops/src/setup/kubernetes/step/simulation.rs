//! The steps of all jobs that releases have left running, against a model of pods, claims and the ring.

use rand::{Rng, SeedableRng, rngs::StdRng};

use super::*;

const PODS_MAX: u16 = 6;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Revision {
    Good(u8),
    Crashes,
    ReadOnly,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Claim {
    Empty,
    Member,
    Leaving,
    Left,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Phase {
    Absent,
    Starting,
    Runs,
    /// It has left, and its readiness probe has not failed yet. Then its process ends.
    Lingers,
    Hangs,
    Terminating,
}

#[derive(Debug, Clone, Copy)]
struct Slot {
    revision: Revision,
    phase: Phase,
    claim: Claim,
    /// Kubernetes removes a deleted claim when its pod has ended.
    is_claim_deleted: bool,
}

impl Slot {
    fn is_member(self) -> bool {
        matches!(self.claim, Claim::Member | Claim::Leaving)
    }

    fn answers(self) -> bool {
        matches!(self.phase, Phase::Runs | Phase::Lingers) && self.revision != Revision::Crashes
    }

    fn works(self) -> bool {
        self.answers() && self.revision != Revision::ReadOnly
    }
}

#[derive(Debug)]
struct World {
    slots: Vec<Slot>,
    replicas: u16,
    revision: Revision,
    /// The latest last. Any of them may still run.
    jobs: Vec<Wish>,
}

impl World {
    fn new() -> Self {
        let slot = |n| {
            let (phase, claim) = if n < 4 {
                (Phase::Runs, Claim::Member)
            } else {
                (Phase::Absent, Claim::Empty)
            };
            Slot {
                revision: Revision::Good(0),
                phase,
                claim,
                is_claim_deleted: false,
            }
        };
        Self {
            slots: (0..PODS_MAX).map(slot).collect(),
            replicas: 4,
            revision: Revision::Good(0),
            jobs: vec![Wish::default()],
        }
    }

    fn release(&mut self, revision: Revision, size: Option<u16>) {
        self.revision = revision;
        self.jobs.push(Wish {
            job: Some(self.jobs.len().to_string()),
            size,
        });
    }

    fn those(&self, is_meant: impl Fn(Slot) -> bool) -> BTreeSet<u16> {
        (0..)
            .zip(&self.slots)
            .filter(|(_, slot)| is_meant(**slot))
            .map(|(n, _)| n)
            .collect()
    }

    fn failing(&self) -> BTreeSet<u16> {
        self.those(|slot| slot.is_member() && !slot.works())
    }

    fn observe(&self) -> (StatefulSet, Result<Nodes, String>) {
        let has_quorum = self.those(|slot| slot.is_member() && !slot.answers()).len() < 2;
        let pod = |(ordinal, slot): (u16, &Slot)| Pod {
            ordinal,
            is_outdated: slot.revision != self.revision,
            is_running: slot.answers() || slot.phase == Phase::Hangs,
            is_ready: slot.phase == Phase::Lingers
                || (slot.answers() && slot.is_member() && has_quorum),
            is_terminating: slot.phase == Phase::Terminating,
            ..Pod::default()
        };
        let set = StatefulSet {
            job: self.jobs[self.jobs.len() - 1].job.clone(),
            replicas: self.replicas,
            is_observed: true,
            pods: (0..)
                .zip(&self.slots)
                .filter(|(_, slot)| slot.phase != Phase::Absent)
                .map(pod)
                .collect(),
        };
        let failing = self.failing();
        let has_ring = self
            .slots
            .iter()
            .any(|slot| slot.is_member() && slot.answers());
        let nodes = Nodes {
            members: self.those(|slot| has_ring && slot.is_member()),
            working: self.those(Slot::works),
            left: self.those(|slot| slot.answers() && slot.claim == Claim::Left),
            is_changing: has_ring && self.slots.iter().any(|slot| slot.claim == Claim::Leaving),
            unsupported: None,
            why_not_all: failing.first().map(u16::to_string),
            why_not_without: (0..PODS_MAX)
                .filter(|n| failing.iter().any(|other| other != n))
                .map(|n| (n, String::new()))
                .collect(),
        };
        (
            set,
            Some(nodes)
                .filter(|_| self.slots.iter().any(|slot| slot.answers()))
                .ok_or_else(String::new),
        )
    }

    /// Kubernetes and the node move one pod on.
    fn advance(&mut self, ordinal: u16) {
        let may_change_ring = self.failing().is_empty();
        let slot = &mut self.slots[usize::from(ordinal)];
        match (slot.phase, slot.claim) {
            (Phase::Terminating, _) => {
                slot.phase = Phase::Absent;
                if std::mem::take(&mut slot.is_claim_deleted) {
                    slot.claim = Claim::Empty;
                }
            }
            (Phase::Absent, _) if ordinal < self.replicas => {
                (slot.phase, slot.revision) = (Phase::Starting, self.revision);
            }
            (Phase::Starting | Phase::Hangs, _) => slot.phase = Phase::Runs,
            (Phase::Runs, Claim::Empty) if may_change_ring && slot.works() => {
                slot.claim = Claim::Member;
            }
            (Phase::Runs, Claim::Leaving) if may_change_ring => {
                (slot.claim, slot.phase) = (Claim::Left, Phase::Lingers);
            }
            (Phase::Lingers, _) => slot.phase = Phase::Starting,
            _ => {}
        }
    }

    fn stop(&mut self, ordinal: u16) {
        let slot = self.slots[usize::from(ordinal)];
        let is_needed = slot.is_member()
            && slot.answers()
            && self.failing().iter().any(|other| *other != ordinal);
        assert!(!is_needed, "a quorum needs pod {ordinal}: {self:#?}");
        let is_bad = !matches!(self.revision, Revision::Good(_));
        let has_it = |slot: Slot| slot.is_member() && slot.revision == self.revision;
        assert!(
            !(slot.is_member() && is_bad) || self.those(has_it).is_empty(),
            "a bad revision spreads to {ordinal}: {self:#?}"
        );
        self.slots[usize::from(ordinal)].phase = Phase::Terminating;
    }

    fn delete_claim(&mut self, ordinal: u16) {
        assert_eq!(
            self.slots[usize::from(ordinal)].claim,
            Claim::Left,
            "{self:#?}"
        );
        self.slots[usize::from(ordinal)].is_claim_deleted = true;
    }

    /// Two read-only members still serve reads, so the job stops neither. The operator deletes a pod.
    fn help_as_the_manual_says(&mut self) {
        let read_only = self.those(|slot| slot.is_member() && slot.answers() && !slot.works());
        for ordinal in read_only.into_iter().skip(1) {
            self.slots[usize::from(ordinal)].phase = Phase::Terminating;
        }
    }

    /// Returns whether the job is done. With `is_interrupted`, it is killed or throttled before its last request.
    fn run_job(&mut self, job: usize, is_interrupted: bool) -> bool {
        let (set, nodes) = self.observe();
        let step = next(&set, &nodes, &self.jobs[job]);
        assert_eq!(step == Step::Superseded, job + 1 < self.jobs.len());
        if let Step::RemoveLast {
            ordinal,
            with_claim: true,
        }
        | Step::ReleaseClaim(ordinal)
        | Step::Recreate(&Pod { ordinal, .. }) = step
        {
            self.delete_claim(ordinal);
        }
        match step {
            _ if is_interrupted => {}
            Step::Grow(replicas) => self.replicas = replicas,
            Step::Restart(pod) | Step::Evict(pod) | Step::Recreate(pod) => self.stop(pod.ordinal),
            Step::Decommission(ordinal) => {
                assert!(self.jobs[job].size.is_some_and(|size| ordinal >= size));
                self.slots[usize::from(ordinal)].claim = Claim::Leaving;
            }
            Step::RemoveLast { ordinal, .. } => {
                assert!(!self.slots[usize::from(ordinal)].is_member());
                self.stop(ordinal);
                self.replicas = ordinal;
            }
            Step::ReleaseClaim(_) | Step::Wait(_) | Step::Done | Step::Superseded => {}
            Step::Refuse(why) => panic!("{why}"),
        }
        step == Step::Done
    }
}

#[test]
fn the_latest_wish_is_reached_and_no_step_does_harm() {
    for seed in 0..500 {
        let (mut random, mut world) = (StdRng::seed_from_u64(seed), World::new());
        for _ in 0..random.random_range(1..400) {
            let (ordinal, size) = (
                random.random_range(0..PODS_MAX),
                random.random_range(SIZE_MIN..=PODS_MAX),
            );
            let slot = &mut world.slots[usize::from(ordinal)];
            match random.random_range(0..150) {
                0 => world.release(Revision::Crashes, Some(size)),
                1 => world.release(Revision::ReadOnly, None),
                2 | 3 => world.release(Revision::Good(random.random_range(0..2)), Some(size)),
                4..8 => world.release(world.revision, Some(size)),
                8..11 if slot.phase == Phase::Runs => slot.phase = Phase::Starting,
                11 if slot.phase == Phase::Runs => slot.phase = Phase::Hangs,
                12..20 => drop(world.run_job(random.random_range(0..world.jobs.len()), false)),
                20..60 => drop(world.run_job(world.jobs.len() - 1, random.random_bool(0.3))),
                _ => world.advance(ordinal),
            }
        }
        let size = random.random_range(SIZE_MIN..=PODS_MAX);
        world.release(Revision::Good(0), Some(size));
        let is_done = (0..200).any(|_| {
            (0..PODS_MAX).for_each(|ordinal| world.advance(ordinal));
            world.help_as_the_manual_says();
            world.run_job(world.jobs.len() - 1, false)
        });
        let wanted =
            world.those(|slot| slot.is_member() && slot.works() && slot.revision == world.revision);
        assert!(
            is_done && wanted == (0..size).collect() && world.replicas == size,
            "seed {seed}: {world:#?}"
        );
    }
}

#[test]
fn a_shrink_deletes_the_claim_although_the_node_stops_first() {
    let mut world = World::new();
    world.release(world.revision, Some(3));
    for _ in 0..10 {
        world.run_job(1, false);
        world.advance(3);
    }
    assert_eq!(world.slots[3].claim, Claim::Empty);
}
