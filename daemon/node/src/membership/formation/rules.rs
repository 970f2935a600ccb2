//! Which node founds a cluster when several nodes without one are started with seeds. Pure.
//!
//! A node asks its seeds, their seeds, and so on. When all of them answer and none belongs to a
//! cluster, the node with the lowest id claims the founding. It founds when all of them support its
//! claim.
//!
//! **A node founds only if a seed list names it.** Behind the address of a load balancer each connection can
//! lead to another node, so what two nodes asked there need not overlap. If each list names nodes, some node
//! is named by a list that it sees: follow the lists from node to node, and they end in a group whose nodes
//! name each other.
//!
//! **Two nodes never both found, unless no chain of seeds leads from one to a node that the other
//! asked.** Let F and G found, and let X be a node that both asked for support, F and G included: a founder
//! supports its own claim first. X supports one claim at a time, and keeps it on disk. So X supported
//! first one claim, say that of F, and then that of G. X drops a claim only when its founder itself
//! answers that it does not hold it. F withdraws a claim on disk before it answers so, and every claim
//! has an id of its own, so F did not found by that claim. This holds for lists that are partial, that
//! overlap, and that change with a restart, because the argument does not use what a list says, only
//! which nodes were asked. `model.rs` searches for exceptions.
//!
//! A node that founded apart from the others, because no seed led to them, holds no data and merges
//! later (`membership/auto_merge.rs`).

use std::collections::{BTreeMap, BTreeSet};

use ringd_base::identity::FoundingClaim;
use ringd_rpc::frames::Standing;
use ringmaster_shared::id::{Generation, NodeId};

use crate::membership::join_refusal::JoinRefusal;

/// The node that decides.
#[derive(Debug, Clone, Copy)]
pub struct Own<'a> {
    pub id: &'a NodeId,
    pub address: &'a str,
    pub generation: Generation,
    /// The founding that it supported when it began to ask, its own or that of another node. An
    /// answer from before that says nothing about the claim.
    pub claim: Option<&'a FoundingClaim>,
}

/// What a seed answered, or why it did not.
pub type SeedAnswer = Result<Standing, String>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Ask again later; what is waited for.
    Wait(String),
    /// Stop supporting this founding, then ask again.
    Withdraw(FoundingClaim),
    /// Claim the founding, and ask these nodes to support it, each at the address where it answered.
    Claim {
        supporters: BTreeMap<String, NodeId>,
    },
}

/// Decides from one round of answers, by address. None of the nodes belongs to a cluster.
pub fn next(own: Own, answers: &BTreeMap<String, SeedAnswer>) -> Next {
    let nodes = match others(own, answers) {
        Ok(nodes) => nodes,
        Err(why) => return Next::Wait(why),
    };
    if let Some(claim) = own.claim.filter(|claim| claim.founder != *own.id) {
        return follow(claim, &nodes, answers);
    }
    let silent: Vec<&str> = answers
        .values()
        .filter_map(|answer| answer.as_ref().err().map(String::as_str))
        .collect();
    let rival = nodes
        .values()
        .filter_map(|(_, node)| node.claim.as_ref())
        .filter(|claim| claim.founder != *own.id)
        .min_by_key(|claim| &claim.founder);
    match (own.claim, rival) {
        (Some(claim), Some(rival)) if rival.founder < *own.id => {
            return Next::Withdraw(claim.clone());
        }
        (None, Some(rival)) => return Next::Wait(founding_of(rival)),
        _ => {}
    }
    if !silent.is_empty() {
        return Next::Wait(format!("a seed to answer: {}", silent.join("; ")));
    }
    match nodes.keys().next() {
        Some(lowest) if own.claim.is_none() && *lowest < own.id => Next::Wait(format!(
            "{lowest} to found the cluster, because its id is the lowest"
        )),
        _ if !is_named(own, answers) => own.claim.cloned().map_or_else(
            || Next::Wait(JoinRefusal::NotNamed.to_string()),
            Next::Withdraw,
        ),
        _ => Next::Claim {
            supporters: nodes
                .into_iter()
                .map(|(id, (address, _))| (address.clone(), id.clone()))
                .collect(),
        },
    }
}

/// Whether a seed list names this node, or it is the only one that its own list names.
fn is_named(own: Own, answers: &BTreeMap<String, SeedAnswer>) -> bool {
    let names_it = |node: &Standing| {
        let mut seeds = node.seeds.iter();
        node.node_id == *own.id || seeds.any(|seed| seed.eq_ignore_ascii_case(own.address))
    };
    answers.is_empty() || answers.values().flatten().any(names_it)
}

/// Whether no other node is known. A node can meet itself under a name that it does not advertise.
pub fn is_alone(own: Own, answers: &BTreeMap<String, SeedAnswer>) -> bool {
    let is_own = |node: &Standing| node.node_id == *own.id && node.generation == own.generation;
    answers
        .values()
        .all(|answer| answer.as_ref().is_ok_and(is_own))
}

type Others<'a> = BTreeMap<&'a NodeId, (&'a String, &'a Standing)>;

/// The other nodes, each once; a node can answer at several addresses.
fn others<'a>(own: Own, answers: &'a BTreeMap<String, SeedAnswer>) -> Result<Others<'a>, String> {
    let mut nodes = Others::new();
    for (address, answer) in answers {
        let Ok(node) = answer else { continue };
        if node.node_id != *own.id {
            nodes.entry(&node.node_id).or_insert((address, node));
        } else if node.generation != own.generation {
            return Err(format!(
                "another --node-id for this node or for the one at {address}: both are {}",
                own.id
            ));
        }
    }
    Ok(nodes)
}

/// A node that supports another founder waits for it, or withdraws when the founder has dropped the claim.
fn follow(claim: &FoundingClaim, nodes: &Others, answers: &BTreeMap<String, SeedAnswer>) -> Next {
    match nodes.get(&claim.founder) {
        Some((_, founder)) if founder.claim.as_ref() != Some(claim) => {
            Next::Withdraw(claim.clone())
        }
        Some(_) => Next::Wait(founding_of(claim)),
        None => {
            let why = match answers.get(&claim.address) {
                Some(Err(why)) => why.clone(),
                _ => format!("{} does not answer at {}", claim.founder, claim.address),
            };
            let founder = claim.founder.clone();
            Next::Wait(JoinRefusal::FounderGone { founder, why }.to_string())
        }
    }
}

fn founding_of(claim: &FoundingClaim) -> String {
    format!(
        "{} at {} to found the cluster",
        claim.founder, claim.address
    )
}

/// Addresses that the answers name and that were not asked yet.
pub fn to_ask<'a>(
    asked: &BTreeSet<String>,
    answers: impl Iterator<Item = &'a Standing>,
) -> BTreeSet<String> {
    let named = answers.flat_map(|node| {
        let founder = node.claim.iter().map(|claim| &claim.address);
        node.seeds.iter().chain(founder)
    });
    named
        .filter(|address| !asked.contains(*address))
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::id::ClusterId;

    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    fn claim(founder: &str) -> FoundingClaim {
        FoundingClaim {
            cluster_id: ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid"),
            founder: id(founder),
            address: format!("{founder}:1"),
        }
    }

    type Answers = &'static [(&'static str, &'static str)];

    /// `b` decides. Each node is silent (`-`), supports nothing (empty), or supports a founder.
    fn decide(own: &str, answers: &[(&str, &str)], seeds: &[&str]) -> Next {
        let supported = |founder: &str| (!founder.is_empty()).then(|| claim(founder));
        let answers = answers.iter().map(|(name, supports)| {
            let answer = if *supports == "-" {
                Err(format!("{name}:1: connection refused"))
            } else {
                Ok(Standing {
                    node_id: id(name),
                    generation: 1,
                    cluster_id: None,
                    vacant: false,
                    seeds: seeds.iter().map(ToString::to_string).collect(),
                    claim: supported(supports),
                })
            };
            (format!("{name}:1"), answer)
        });
        let (id, claim) = (id("b"), supported(own));
        let own = Own {
            id: &id,
            address: "b:1",
            generation: 1,
            claim: claim.as_ref(),
        };
        next(own, &answers.collect())
    }

    /// As [`decide`] when each node has `b` in its seed list.
    fn decide_named(own: &str, answers: &[(&str, &str)]) -> Next {
        decide(own, answers, &["b:1"])
    }

    #[test]
    fn the_lowest_id_claims_when_all_answer() {
        let claims = |names: &[&str]| Next::Claim {
            supporters: names
                .iter()
                .map(|name| (format!("{name}:1"), id(name)))
                .collect(),
        };
        let cases: [(&str, Answers, Next); 8] = [
            ("", &[], claims(&[])),
            ("", &[("b", "")], claims(&[])),
            ("", &[("c", ""), ("d", "")], claims(&["c", "d"])),
            // a claim from before a restart continues, even beside a lower id without a claim
            ("b", &[("a", ""), ("c", "b")], claims(&["a", "c"])),
            // a higher founder gives way
            ("b", &[("c", "c")], claims(&["c"])),
            ("b", &[("a", "a")], Next::Withdraw(claim("b"))),
            ("b", &[("c", "a")], Next::Withdraw(claim("b"))),
            // the founder that is supported does not hold that claim
            ("a", &[("a", "")], Next::Withdraw(claim("a"))),
        ];
        for (own, answers, wants) in cases {
            assert_eq!(decide_named(own, answers), wants, "{own:?} {answers:?}");
        }
    }

    #[test]
    fn a_node_that_no_list_names_founds_nothing() {
        let unnamed = |own| decide(own, &[("c", "")], &["balancer:1"]);
        assert!(matches!(unnamed(""), Next::Wait(why) if why.ends_with("[NOT_NAMED]")));
        // claimed before a restart with another list
        assert_eq!(unnamed("b"), Next::Withdraw(claim("b")));
    }

    #[test]
    fn a_node_that_waits_says_what_for() {
        let cases: [(&str, Answers, &str); 7] = [
            ("", &[("a", "")], "a to found the cluster"),
            ("", &[("c", "-"), ("d", "")], "c:1: connection refused"),
            ("b", &[("c", "-")], "c:1: connection refused"),
            ("", &[("c", "d")], "d at d:1 to found"),
            ("a", &[("a", "a")], "a at a:1 to found"),
            (
                "a",
                &[("a", "-")],
                "a to come back (a:1: connection refused)",
            ),
            ("a", &[("c", "")], "a does not answer at a:1"),
        ];
        for (own, answers, wants) in cases {
            let Next::Wait(why) = decide_named(own, answers) else {
                panic!("{own:?} {answers:?} must wait");
            };
            assert!(why.contains(wants), "{why:?} must say {wants:?}");
        }
    }

    #[test]
    fn a_node_that_meets_only_itself_is_alone() {
        let id = id("b");
        let own = Own {
            id: &id,
            address: "b:1",
            generation: 1,
            claim: None,
        };
        let answer = |name: &str, generation| {
            let node = Standing {
                node_id: NodeId::new(name).expect("valid"),
                generation,
                cluster_id: None,
                vacant: false,
                seeds: Vec::new(),
                claim: None,
            };
            BTreeMap::from([("h:1".to_owned(), Ok(node))])
        };
        assert!(is_alone(own, &BTreeMap::new()));
        assert!(is_alone(own, &answer("b", 1)));
        assert!(!is_alone(own, &answer("b", 2)), "a duplicate");
        assert!(!is_alone(own, &answer("c", 1)));
        let silent = BTreeMap::from([("h:1".to_owned(), Err("refused".to_owned()))]);
        assert!(!is_alone(own, &silent), "it may be another node");
    }

    #[test]
    fn two_nodes_with_one_id_do_not_found() {
        let duplicate = Standing {
            node_id: id("b"),
            generation: 2,
            cluster_id: None,
            vacant: false,
            seeds: Vec::new(),
            claim: None,
        };
        let own = Own {
            id: &id("b"),
            address: "b:1",
            generation: 1,
            claim: None,
        };
        let next = next(own, &BTreeMap::from([("h:1".to_owned(), Ok(duplicate))]));
        assert!(matches!(next, Next::Wait(why) if why.contains("another --node-id")));
    }

    #[test]
    fn seeds_of_seeds_are_asked_once() {
        let node = |seeds: &[&str], founder: Option<&str>| Standing {
            node_id: id("x"),
            generation: 1,
            cluster_id: None,
            vacant: false,
            seeds: seeds.iter().map(ToString::to_string).collect(),
            claim: founder.map(claim),
        };
        let nodes = [
            node(&["a:1", "b:1"], None),
            node(&["b:1", "c:1"], Some("d")),
        ];
        let asked = BTreeSet::from(["a:1".to_owned()]);
        let found: Vec<String> = to_ask(&asked, nodes.iter()).into_iter().collect();
        assert_eq!(found, ["b:1", "c:1", "d:1"]);
    }
}
