//! What a start does next: the one decision on how this node gets into a cluster. Pure.
//!
//! `start.rs` collects what is known, takes the step, and asks again until the node can open its store
//! for good. [`crate::lifecycle::preflight`] may refuse the step. Which of several new nodes founds a cluster is decided
//! in `membership/formation/rules.rs`.
//!
//! Guarantees: a node that belongs to a cluster returns to it, and asks no other node for that unless its
//! address has changed. A merge that has begun is continued, whatever the flags say.

use std::time::Duration;

use ringd_base::identity::{ClusterMerge, Departure, MergeRoute, Recorded, Successor};

use crate::config::{Config, IntendedDirectory};

/// How long a node that could serve asks the seeds before it serves.
const ADOPT_FLAG_SEED_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a requested merge is tried before it is cancelled.
const MERGE_SEED_TIMEOUT: Duration = Duration::from_secs(60);

/// What is known when a step is decided.
#[derive(Debug, Clone, Default)]
pub struct Known {
    /// Where this node runs.
    pub address: String,
    /// Given at this start, without this node.
    pub seeds: Vec<String>,
    /// Started with `--adopt`.
    pub adopt: bool,
    /// A discovery service may name further nodes.
    pub discovers: bool,
    /// The settings name a seed. An order to start may have replaced it in `seeds`.
    pub has_configured_seed: bool,
    pub existing_cluster: bool,
    pub intended_directory: Option<IntendedDirectory>,
    pub wait_after_leave: bool,
    /// The node had a cluster before the restart that led to this start.
    pub was_member: bool,

    // from the identity file
    pub successor: Option<Successor>,
    pub merge: Option<ClusterMerge>,
    pub departure: Option<Departure>,
    pub has_cluster: bool,
    pub has_ring: bool,
    /// The address of this node in its ring.
    pub listed_at: Option<String>,
    /// Where a later copy of its data directory was found running.
    pub moved_to: Option<String>,
    pub remembered: Vec<String>,
    /// Where the node runs whose founding this one supports.
    pub founder: Option<String>,

    // answers so far
    /// Whether another process of this name answers at the listed address.
    pub namesake: Option<bool>,
    /// The seeds were asked about a merge, and the node stays in its cluster.
    pub stays: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Set the outdated store aside, and continue with an empty one.
    SetAside,
    /// Ask whether another process of this name answers there.
    AskNamesake(String),
    /// Ask these seeds which cluster they belong to; without `patience`, forever.
    AskSeeds {
        seeds: Vec<String>,
        patience: Option<Duration>,
        ordered: bool,
    },
    /// Push the stored records into the other cluster.
    Push(MergeRoute),
    /// Wipe the store: the other cluster has all its records.
    Wipe(MergeRoute),
    /// Rejoin the own cluster; the ring is on disk.
    Return,
    /// Join the cluster of one of these addresses, or found one with the nodes there.
    Join(Vec<String>),
    /// No other node is known: found a cluster, unless a member of an existing one calls.
    Found,
    /// Serve nothing until an operator acts.
    Wait(Departure),
}

impl Known {
    /// Before any other node was asked.
    pub fn new(config: &Config, recorded: Recorded, seeds: Vec<String>, was_member: bool) -> Self {
        Self {
            address: config.advertise.clone(),
            seeds,
            adopt: config.adopt,
            discovers: config.discovery.is_some(),
            has_configured_seed: !config.other_seeds().is_empty(),
            existing_cluster: config.existing_cluster,
            intended_directory: config.location.intended.clone(),
            wait_after_leave: config.wait_after_leave,
            was_member,
            successor: recorded.successor,
            merge: recorded.merge,
            departure: recorded.departure,
            has_cluster: recorded.cluster.is_some(),
            has_ring: recorded.has_ring,
            listed_at: recorded.listed_at,
            moved_to: recorded.moved_to,
            remembered: recorded.remembered,
            founder: recorded.founder,
            namesake: None,
            stays: false,
        }
    }

    /// Another address at which a process with this node's ID may still run.
    pub fn other_address(&self) -> Option<&String> {
        let mut known = self.listed_at.iter().chain(&self.moved_to);
        known.find(|at| !at.is_empty() && **at != self.address)
    }

    /// The seeds in effect: a merge has its own.
    pub fn seeds(&self) -> &[String] {
        match &self.merge {
            Some(ClusterMerge::Joining(route)) => &route.through,
            _ => &self.seeds,
        }
    }
}

pub fn next_step(known: &Known) -> Step {
    match (&known.successor, known.other_address()) {
        (Some(successor), _) if successor.address == known.address => Step::SetAside,
        (None, Some(at)) if known.namesake.is_none() => Step::AskNamesake(at.clone()),
        _ => merge(known).unwrap_or_else(|| enter(known)),
    }
}

fn merge(known: &Known) -> Option<Step> {
    match &known.merge {
        Some(ClusterMerge::Pushing(route)) => Some(Step::Push(route.clone())),
        Some(ClusterMerge::Emptying(route)) => Some(Step::Wipe(route.clone())),
        Some(ClusterMerge::Joining(_)) => None,
        _ if known.stays => None,
        Some(ClusterMerge::Ordered { seeds }) => Some(Step::AskSeeds {
            seeds: seeds.clone(),
            patience: Some(MERGE_SEED_TIMEOUT),
            ordered: true,
        }),
        None if known.adopt && known.has_cluster && !known.seeds.is_empty() => {
            let could_serve = known.listed_at.is_some() && known.successor.is_none();
            Some(Step::AskSeeds {
                seeds: known.seeds.clone(),
                patience: could_serve.then_some(ADOPT_FLAG_SEED_TIMEOUT),
                ordered: false,
            })
        }
        None => None,
    }
}

/// `remembered` is written together with a joiner's cluster ID. So a node with a cluster ID, but without a ring
/// and remembered members, was interrupted while it founded a cluster.
fn enter(known: &Known) -> Step {
    if known.has_ring {
        return Step::Return;
    }
    let remembered = known.remembered.iter().filter(|_| known.has_cluster);
    let mut through = known.seeds().to_vec();
    // the founder may have founded the cluster by now
    for address in known.founder.iter().chain(remembered) {
        if !through.contains(address) {
            through.push(address.clone());
        }
    }
    if through.is_empty() && !known.discovers {
        Step::Found
    } else {
        Step::Join(through)
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::id::{ClusterId, DirectoryId};

    use super::*;

    const HERE: &str = "h:1";

    fn list(addresses: &[&str]) -> Vec<String> {
        addresses.iter().map(ToString::to_string).collect()
    }

    /// Started at [`HERE`] with one seed.
    fn empty() -> Known {
        Known {
            address: HERE.into(),
            seeds: list(&["s:1"]),
            ..Known::default()
        }
    }

    fn member() -> Known {
        Known {
            has_cluster: true,
            has_ring: true,
            listed_at: Some(HERE.into()),
            remembered: list(&["r:1"]),
            ..empty()
        }
    }

    fn successor(address: &str) -> Successor {
        Successor {
            directory: DirectoryId::new(7),
            address: address.into(),
            epoch: 3,
        }
    }

    fn route() -> MergeRoute {
        let cluster = ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
        MergeRoute {
            from: cluster.clone(),
            into: cluster,
            through: list(&["m:1"]),
            resolved: [].into(),
            partition_count: 256,
        }
    }

    fn check(cases: impl IntoIterator<Item = (&'static str, Known, Step)>) {
        for (case, known, wants) in cases {
            assert_eq!(next_step(&known), wants, "{case}");
        }
    }

    #[test]
    fn a_new_node_joins_or_founds() {
        let without = |seeds: &[&str]| Known {
            seeds: list(seeds),
            ..empty()
        };
        let discovers = Known {
            discovers: true,
            ..without(&[])
        };
        let supports = Known {
            founder: Some("f:1".into()),
            ..empty()
        };
        let joining = Known {
            has_cluster: true,
            remembered: list(&["r:1", "s:1"]),
            ..empty()
        };
        let founding = Known {
            has_cluster: true,
            ..without(&[])
        };
        check([
            ("no other node", without(&[]), Step::Found),
            ("a seed", empty(), Step::Join(list(&["s:1"]))),
            ("a registry may name others", discovers, Step::Join(vec![])),
            (
                "it supports a founder",
                supports,
                Step::Join(list(&["s:1", "f:1"])),
            ),
            (
                "interrupted while joining",
                joining,
                Step::Join(list(&["s:1", "r:1"])),
            ),
            ("interrupted while founding", founding, Step::Found),
        ]);
    }

    #[test]
    fn a_member_returns_unless_its_data_directory_is_outdated() {
        let moved = |namesake| Known {
            listed_at: Some("old:1".into()),
            namesake,
            ..member()
        };
        let replaced = |address| Known {
            successor: Some(successor(address)),
            ..member()
        };
        let copied = Known {
            listed_at: Some(String::new()),
            ..member()
        };
        check([
            ("as before", member(), Step::Return),
            (
                "a new address",
                moved(None),
                Step::AskNamesake("old:1".into()),
            ),
            ("it has moved", moved(Some(false)), Step::Return),
            ("--copy forgets the addresses", copied, Step::Return),
            ("an old disk", replaced(HERE), Step::SetAside),
        ]);
    }

    #[test]
    fn a_merge_is_continued_and_begins_only_on_request() {
        let merging = |merge| Known {
            merge: Some(merge),
            has_cluster: false,
            has_ring: false,
            listed_at: None,
            remembered: vec![],
            ..member()
        };
        let ordered = Known {
            merge: Some(ClusterMerge::Ordered {
                seeds: list(&["o:1"]),
            }),
            ..member()
        };
        let asked = |known| Known {
            stays: true,
            ..known
        };
        let flag = |known| Known {
            adopt: true,
            ..known
        };
        let outdated = Known {
            successor: Some(successor("new:1")),
            ..flag(member())
        };
        let ask = |seed, patience: Option<u64>, ordered| Step::AskSeeds {
            seeds: list(&[seed]),
            patience: patience.map(Duration::from_secs),
            ordered,
        };
        check([
            (
                "pushing",
                merging(ClusterMerge::Pushing(route())),
                Step::Push(route()),
            ),
            (
                "emptying",
                merging(ClusterMerge::Emptying(route())),
                Step::Wipe(route()),
            ),
            (
                "joining",
                merging(ClusterMerge::Joining(route())),
                Step::Join(list(&["m:1"])),
            ),
            ("ordered", ordered.clone(), ask("o:1", Some(60), true)),
            ("in vain", asked(ordered), Step::Return),
            ("by flag", flag(member()), ask("s:1", Some(10), false)),
            ("nothing to merge", asked(flag(member())), Step::Return),
            ("no cluster yet", flag(empty()), Step::Join(list(&["s:1"]))),
            ("an old machine", outdated, ask("s:1", None, false)),
        ]);
    }
}
