//! Model-checks the founding rules: searches every order of requests, answers, losses and restarts for two
//! foundings that share a node.
//!
//! Three nodes start with any seed lists, and a restart may change a list. Four nodes start behind a load
//! balancer, which leads each connection to any of them. Decisions are those of [`next`]; the model is only
//! the world around them. An answer can be old by the time it is used,
//! a node can support a claim without the founder ever learning it, and a restarted node knows what
//! it had written to disk.

use std::collections::{BTreeMap, BTreeSet};

use ringd_base::identity::FoundingClaim;
use ringd_rpc::frames::Standing;
use ringmaster_shared::id::{ClusterId, NodeId};
use stateright::{Checker, HasDiscoveries, Model, Property};
use test_base::{bound::Bound, memo::Memo};

use super::rules::{Next, Own, SeedAnswer, next, to_ask};

const NODES: usize = 4;
/// Number of the address that leads to any node.
const BALANCER: usize = NODES;
const ADDRESSES: usize = NODES + 1;
/// The largest search has 13 million states, and visits each several times.
const BOUND: Bound = Bound::steps(500_000_000);

/// One bit for each node or address.
type Set = u8;

/// A claim: its founder and a number of its own.
type Claim = (usize, u8);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Fault {
    #[default]
    None,
    /// A node does not write the claim that it supports to disk.
    ForgetsClaims,
    /// A node decides about the claim that it supports by answers from before it supported it.
    TrustsOldAnswers,
    /// A founder does not wait until all support it.
    FoundsAtOnce,
    /// A node founds although no seed list names it.
    FoundsUnnamed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Seen {
    node: usize,
    seeds: Set,
    claim: Option<Claim>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Node {
    // on disk
    claim: Option<Claim>,
    /// The claim by which it founded, and the nodes that had supported it.
    founded: Option<(Claim, Set)>,
    member: bool,
    // in memory
    /// Its claim when the round of questions began.
    began_with: Option<Claim>,
    seeds: Set,
    /// By address.
    answers: [Option<Seen>; ADDRESSES],
    /// While it asks for support: the addresses to ask, and those where the node agreed.
    asking: Option<(Set, Set)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    nodes: [Node; NODES],
    restarts: u8,
    claims: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    /// `of` answers at the address.
    Ask {
        by: usize,
        at: usize,
        of: usize,
    },
    Decide(usize),
    /// `heard`: the answer arrives.
    Support {
        by: usize,
        at: usize,
        of: usize,
        heard: bool,
    },
    Found(usize),
    Restart {
        node: usize,
        seeds: Set,
    },
}

/// What a node decides by: its number, its claim when it began to ask, its seeds, and the answers.
type Known = (usize, Option<Claim>, Set, [Option<Seen>; ADDRESSES]);

#[derive(Default)]
struct Formation {
    fault: Fault,
    restarts: u8,
    claims: u8,
    /// The seed lists at the start; all combinations of three nodes when empty. A node without a list takes no
    /// part.
    lists: Vec<Vec<Set>>,
    open: Memo<Known, Set>,
    decided: Memo<Known, Next>,
}

fn id(node: usize) -> NodeId {
    NodeId::new(["a", "b", "c", "d"][node]).expect("valid")
}

fn address(number: usize) -> String {
    if number == BALANCER {
        "balancer:1".into()
    } else {
        format!("{}:1", id(number))
    }
}

fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..ADDRESSES).filter(move |number| set & (1 << number) != 0)
}

fn number_of(address: &str) -> usize {
    let found = (0..ADDRESSES).find(|number| address == self::address(*number));
    found.expect("an address of the model")
}

/// The nodes that may answer at an address. A node that reaches itself through the load balancer asks again.
fn behind(at: usize, by: usize) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| *node != by && (at == BALANCER || at == *node))
}

fn real(claim: Claim) -> FoundingClaim {
    let text = format!("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a1{:02}", claim.1);
    FoundingClaim {
        cluster_id: ClusterId::new(&text).expect("valid"),
        founder: id(claim.0),
        address: address(claim.0),
    }
}

fn standing(seen: Seen) -> Standing {
    Standing {
        node_id: id(seen.node),
        generation: 1,
        cluster_id: None,
        vacant: false,
        seeds: members(seen.seeds).map(address).collect(),
        claim: seen.claim.map(real),
    }
}

impl Node {
    fn new(seeds: Set) -> Self {
        Self {
            claim: None,
            founded: None,
            member: false,
            began_with: None,
            seeds,
            answers: [None; ADDRESSES],
            asking: None,
        }
    }

    fn begin_round(&mut self) {
        self.began_with = self.claim;
        self.answers = [None; ADDRESSES];
        self.asking = None;
    }

    fn known(&self, own_index: usize) -> Known {
        (own_index, self.began_with, self.seeds, self.answers)
    }

    /// The addresses that it has to ask before it may decide.
    fn still_to_ask(&self, own_index: usize) -> Set {
        let own = members(self.seeds).map(address);
        let founder = self.began_with.map(|claim| address(claim.0));
        let mut all: BTreeSet<String> = own.chain(founder).collect();
        let seen: Vec<Standing> = self
            .answers
            .iter()
            .flatten()
            .copied()
            .map(standing)
            .collect();
        all.extend(to_ask(&BTreeSet::new(), seen.iter()));
        let open = all.iter().map(|address| number_of(address));
        open.filter(|at| *at != own_index && self.answers[*at].is_none())
            .fold(0, |set, at| set | 1 << at)
    }

    fn decide(&self, node: usize, fault: Fault) -> Next {
        let mut answers: BTreeMap<String, SeedAnswer> = (0..ADDRESSES)
            .filter_map(|at| Some((address(at), Ok(standing(self.answers[at]?)))))
            .collect();
        if fault == Fault::FoundsUnnamed {
            for answer in answers.values_mut().flatten() {
                answer.seeds.push(address(node));
            }
        }
        let claim = self.began_with.map(real);
        let own = Own {
            id: &id(node),
            address: &address(node),
            generation: 1,
            claim: claim.as_ref(),
        };
        next(own, &answers)
    }
}

impl Model for Formation {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        let others = |node: usize| (0..1_u8 << 3).filter(move |set| set & (1 << node) == 0);
        let all = others(0)
            .flat_map(|a| others(1).flat_map(move |b| others(2).map(move |c| vec![a, b, c])));
        let lists: Vec<_> = if self.lists.is_empty() {
            all.collect()
        } else {
            self.lists.clone()
        };
        let world = |lists: Vec<Set>| World {
            nodes: std::array::from_fn(|node| {
                let mut started = Node::new(lists.get(node).copied().unwrap_or_default());
                started.member = node >= lists.len();
                started
            }),
            restarts: 0,
            claims: 0,
        };
        lists.into_iter().map(world).collect()
    }

    fn actions(&self, world: &World, actions: &mut Vec<Act>) {
        for (by, node) in world.nodes.iter().enumerate() {
            if node.member {
                continue;
            }
            if world.restarts < self.restarts {
                let lists = (0..1_u8 << 3).filter(|set| set & (1 << by) == 0);
                actions.extend(lists.map(|seeds| Act::Restart { node: by, seeds }));
            }
            if let Some((open, agreed)) = node.asking {
                for at in members(open & !agreed) {
                    for of in behind(at, by) {
                        let support = |heard| Act::Support { by, at, of, heard };
                        actions.extend([true, false].map(support));
                    }
                }
                if open == agreed || self.fault == Fault::FoundsAtOnce {
                    actions.push(Act::Found(by));
                }
                continue;
            }
            let open = self.open.get(node.known(by), || node.still_to_ask(by));
            let asks = |at| behind(at, by).map(move |of| Act::Ask { by, at, of });
            actions.extend(members(open).flat_map(asks));
            if open == 0 {
                actions.push(Act::Decide(by));
            }
        }
    }

    fn next_state(&self, last: &World, act: Act) -> Option<World> {
        let mut world = last.clone();
        match act {
            Act::Ask { by, at, of } => {
                let asked = &last.nodes[of];
                let node = &mut world.nodes[by];
                if asked.member {
                    node.member = true;
                    node.claim = None;
                    node.begin_round();
                } else {
                    node.answers[at] = Some(Seen {
                        node: of,
                        seeds: asked.seeds,
                        claim: asked.claim,
                    });
                }
            }
            Act::Decide(by) => {
                let mut own = last.nodes[by].clone();
                if self.fault == Fault::TrustsOldAnswers {
                    own.began_with = own.claim;
                }
                let next = self
                    .decided
                    .get(own.known(by), || own.decide(by, self.fault));
                let node = &mut world.nodes[by];
                match next {
                    Next::Wait(_) => node.begin_round(),
                    // another claim came between the questions and the decision
                    _ if node.claim != own.began_with => node.begin_round(),
                    Next::Withdraw(_) => {
                        node.claim = None;
                        node.begin_round();
                    }
                    Next::Claim { supporters } => {
                        if node.claim.is_none() {
                            if world.claims == self.claims {
                                return None;
                            }
                            node.claim = Some((by, world.claims));
                            world.claims += 1;
                        }
                        let open = supporters.keys().map(|address| number_of(address));
                        node.asking = Some((open.fold(0, |set, at| set | 1 << at), 0));
                    }
                }
            }
            Act::Support { by, at, of, heard } => {
                let claim = last.nodes[by].claim;
                let asked = &mut world.nodes[of];
                if !asked.member && asked.claim.is_none() {
                    asked.claim = claim;
                }
                let supports = !asked.member && asked.claim == claim;
                let node = &mut world.nodes[by];
                let is_expected = node.answers[at].is_some_and(|seen| seen.node == of);
                match &mut node.asking {
                    Some((_, agreed)) if supports && is_expected && heard => *agreed |= 1 << at,
                    _ if heard => node.begin_round(),
                    _ => {}
                }
            }
            Act::Found(by) => {
                let node = &mut world.nodes[by];
                let (open, _) = node.asking?;
                let supporters = members(open).filter_map(|at| Some(node.answers[at]?.node));
                let all = supporters.fold(1 << by, |set, node| set | 1 << node);
                node.founded = Some((node.claim?, all));
                node.member = true;
                node.claim = None;
                node.begin_round();
            }
            Act::Restart { node, seeds } => {
                world.restarts += 1;
                let node = &mut world.nodes[node];
                node.seeds = seeds;
                if self.fault == Fault::ForgetsClaims {
                    node.claim = None;
                }
                node.begin_round();
            }
        }
        (world != *last).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("foundings share no node", |_, world: &World| {
                let sets = world.nodes.iter().filter_map(|n| n.founded.map(|f| f.1));
                let mut seen = 0;
                sets.into_iter().all(|set| {
                    let apart = seen & set == 0;
                    seen |= set;
                    apart
                })
            }),
            Property::always("one founding behind a load balancer", |_, world: &World| {
                let founded = world.nodes.iter().filter(|n| n.founded.is_some());
                let balanced = world.nodes.iter().all(|n| n.seeds & (1 << BALANCER) != 0);
                !balanced || founded.count() <= 1
            }),
            Property::sometimes("all are in one cluster", |_, world: &World| {
                let founded = world.nodes.iter().filter(|n| n.founded.is_some());
                founded.count() == 1 && world.nodes.iter().all(|n| n.member)
            }),
        ]
    }
}

fn search(model: Formation) -> (usize, bool, bool) {
    let done = model
        .checker()
        .threads(2)
        .target_state_count(BOUND.limit)
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_dfs()
        .join();
    BOUND.report(done.state_count());
    (
        done.unique_state_count(),
        [
            "foundings share no node",
            "one founding behind a load balancer",
        ]
        .iter()
        .any(|property| done.discovery(property).is_some()),
        done.discovery("all are in one cluster").is_some(),
    )
}

fn holds(restarts: u8, lists: Vec<Vec<Set>>) {
    let (states, broken, united) = search(Formation {
        restarts,
        claims: 2,
        lists,
        ..Formation::default()
    });
    eprintln!("{states} states");
    assert!(!broken && united);
}

#[test]
fn no_two_foundings_share_a_node_whatever_the_seed_lists() {
    holds(0, Vec::new());
}

/// The same list everywhere, a chain, and two nodes that know only the third.
#[test]
fn a_restart_with_another_list_founds_no_second_cluster() {
    for lists in [
        [0b110, 0b101, 0b011],
        [0b010, 0b100, 0b001],
        [0b100, 0b100, 0b011],
    ] {
        holds(1, vec![lists.to_vec()]);
    }
}

/// With the load balancer as the only seed no node founds. One node that a list names is enough.
#[test]
fn nodes_behind_a_load_balancer_found_one_cluster_at_most() {
    const ONLY: Set = 1 << BALANCER;
    let model = |fault, lists| Formation {
        fault,
        claims: 2,
        lists: vec![lists],
        ..Formation::default()
    };
    let found = |lists| {
        let (states, broken, united) = search(model(Fault::None, lists));
        eprintln!("{states} states");
        assert!(!broken);
        united
    };
    assert!(!found(vec![ONLY; 4]));
    assert!(found(vec![ONLY, ONLY, ONLY | 1]));
    let (_, broken, _) = search(model(Fault::FoundsUnnamed, vec![ONLY; 4]));
    assert!(broken, "without the rule there are two");
}

#[test]
#[ignore = "takes minutes in a build without optimisation"]
fn long_run_no_two_foundings_share_a_node_with_restarts() {
    holds(2, Vec::new());
}

/// Each of these rules is needed.
#[test]
fn the_search_finds_what_a_broken_rule_allows() {
    for fault in [
        Fault::ForgetsClaims,
        Fault::TrustsOldAnswers,
        Fault::FoundsAtOnce,
    ] {
        let (_, broken, _) = search(Formation {
            fault,
            restarts: 2,
            claims: 3,
            lists: vec![vec![0b110, 0b101, 0b011]],
            ..Formation::default()
        });
        assert!(broken, "{fault:?}");
    }
}
