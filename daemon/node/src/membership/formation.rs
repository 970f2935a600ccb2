//! Joins a cluster through seeds, or founds one when no seed belongs to any.
//!
//! Guarantees: if any seed belongs to a cluster, that one is joined. Otherwise [`rules`] decide which node
//! founds, so that the same command line on every node forms one cluster. The log and the status name what
//! the node waits for.

#[cfg(test)]
#[path = "../../tests/formation_model/mod.rs"]
mod model;
pub mod rules;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use ringd_base::{address::is_address, failure::Failure, identity::FoundingClaim};
use ringd_gossip::encryption::joining::Proof;
use ringd_rpc::{
    frames::{
        ADDRESSES_MAX, FormationRequest, FormationResponse, Request, Response, Signed, Standing,
    },
    names,
    peers::Peers,
};
use ringmaster_shared::id::{ClusterId, NodeId};

use self::rules::{Next, Own, SeedAnswer};
use crate::{
    config::{Config, seeds::leads_here},
    data_dir::on_disk,
    discovery::lookup::{Decision, Lookup},
    lifecycle::preflight,
    membership::{
        LocalMember,
        join_refusal::{IdConflict, JoinRefusal},
        seeds::{self, BACKOFF, NotAdmitted, WaitReporter, Welcome},
    },
    stage::Opened,
};

/// For one request to one node.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// Nodes asked at the same time.
const AT_ONCE: usize = 16;
/// Between two rounds at most. Short, because the other nodes may just be starting.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// How a node without a cluster got one.
pub enum Formed {
    Joins(Box<Welcome>),
    Founds(FoundingClaim),
}

/// Returns when this node is admitted, or when it is the one that founds.
pub async fn form(node: &LocalMember, opened: &Opened) -> Result<Formed, Failure> {
    let mut reporter = WaitReporter::default();
    let mut conflict = IdConflict::default();
    let mut attempt = 0;
    loop {
        // read first: only an answer given after this node supported the claim counts
        let claim = node.identity.founding_claim();
        let answers = match ask_all(node, &opened.peers, claim.as_ref()).await {
            Ok(welcome) => return Ok(Formed::Joins(welcome)),
            Err(answers) => answers,
        };
        let refusals = answers.values().filter_map(|answer| answer.as_ref().err());
        conflict.observe(NotAdmitted::id_in_use(refusals))?;
        let answers = answers
            .into_iter()
            .map(|(address, answer)| (address, answer.map_err(NotAdmitted::into_reason)));
        match decide(node, opened, claim, &answers.collect()).await? {
            Ok(claim) => return Ok(Formed::Founds(claim)),
            Err(waits_for) => reporter.report(node, &waits_for),
        }
        let longest = LONGEST_PAUSE.mul_f64(rand::random_range(0.5..1.0));
        tokio::time::sleep(BACKOFF.jittered(attempt).min(longest)).await;
        attempt += 1;
    }
}

/// Whether [`form`] would ask a seed that is added now. Its other seeds stay, so founding never becomes easier.
pub fn takes_seeds(node: &LocalMember) -> bool {
    node.identity.cluster_id().is_none()
        && node.config.discovery.is_none()
        && !node.seeds.borrow().is_empty()
}

/// For a node that [takes seeds](takes_seeds).
pub fn add_seeds(node: &LocalMember, further: Vec<String>) {
    node.seeds.send_modify(|seeds| {
        seeds.retain(|seed| !further.contains(seed));
        seeds.extend(further);
    });
}

/// A claim by which this node founds, or what it waits for.
type Decided = Result<FoundingClaim, String>;

async fn decide(
    node: &LocalMember,
    opened: &Opened,
    claim: Option<FoundingClaim>,
    answers: &BTreeMap<String, SeedAnswer>,
) -> Result<Decided, Failure> {
    if let Err(refusal) =
        preflight::founding(node.restarted.was_member(), node.config.existing_cluster)
    {
        return Ok(Err(refusal.awaited().to_owned()));
    }
    let follows = claim
        .as_ref()
        .is_some_and(|claim| claim.founder != node.facts.id);
    let lookup = opened.lookup.as_deref();
    if let Some(lookup) = lookup
        && lookup.decides()
        && !follows
    {
        return ask_service(node, lookup, claim).await;
    }
    let own = Own {
        id: &node.facts.id,
        address: &node.facts.address,
        generation: node.facts.generation,
        claim: claim.as_ref(),
    };
    if let Some(what) = lookup.and_then(|lookup| lookup.waits_for(rules::is_alone(own, answers))) {
        return Ok(Err(what));
    }
    match rules::next(own, answers) {
        Next::Wait(what) => Ok(Err(what)),
        Next::Withdraw(claim) => {
            on_disk(&node.identity, move |identity| identity.withdraw(&claim)).await?;
            Ok(Err(
                "the other nodes to agree which one founds the cluster".into()
            ))
        }
        Next::Claim { supporters } => match claim_founding(node, claim).await? {
            Ok(claim) => Ok(ask_support(node, &opened.peers, claim, &supporters).await),
            Err(why) => Ok(Err(why)),
        },
    }
}

/// The discovery service decides alone, so the other nodes need not answer.
async fn ask_service(
    node: &LocalMember,
    lookup: &Lookup,
    mut claim: Option<FoundingClaim>,
) -> Result<Decided, Failure> {
    let mut decision = lookup.decided(claim.as_ref()).await;
    if matches!(decision, Ok(Decision::Open)) {
        match claim_founding(node, claim.take()).await? {
            Ok(own) => decision = lookup.decide(claim.insert(own)).await,
            Err(why) => return Ok(Err(why)),
        }
    }
    Ok(match (decision, claim) {
        (Ok(Decision::Founds), Some(claim)) => Ok(claim),
        (Ok(Decision::Wait(what)), claim) => {
            if let Some(claim) = claim {
                on_disk(&node.identity, move |identity| identity.withdraw(&claim)).await?;
            }
            Err(what)
        }
        (Ok(_), _) => Err("the discovery service to record the founding".into()),
        // the record may have been made: the claim stays until the service answers
        (Err(error), _) => Err(format!("the discovery service: {error}")),
    })
}

/// One round: the seeds, their seeds, and so on. `Ok` as soon as one of them admits this node.
async fn ask_all(
    node: &LocalMember,
    peers: &Peers,
    claim: Option<&FoundingClaim>,
) -> Result<Box<Welcome>, BTreeMap<String, Result<Standing, NotAdmitted>>> {
    let founder = claim.map(|claim| claim.address.clone());
    let seeds = node.seeds.borrow().clone();
    let mut next: BTreeSet<String> = seeds.into_iter().chain(founder).collect();
    let mut asked = BTreeSet::from([node.facts.address.clone()]);
    let mut answers = BTreeMap::new();
    while !next.is_empty() {
        asked.extend(next.iter().cloned());
        let looked_up = next.into_iter().map(|seed| each_node(seed, &node.config));
        let looked_up = stream::iter(looked_up).buffer_unordered(AT_ONCE);
        let addresses: BTreeSet<String> = looked_up.concat().await;
        let questions = addresses.into_iter().map(|address| async move {
            let answer = ask(node, peers, &address).await;
            (address, answer)
        });
        let mut round = stream::iter(questions).buffer_unordered(AT_ONCE);
        while let Some((address, answer)) = round.next().await {
            match answer {
                Ok(Asked::Welcome(welcome)) => return Ok(welcome),
                Ok(Asked::Standing(standing))
                    if standing.node_id == node.facts.id
                        && standing.generation == node.facts.generation
                        && !leads_only_here(&address, &node.config).await =>
                {
                    answers.insert(address.clone(), Err(only_itself(&address)))
                }
                Ok(Asked::Standing(standing)) => answers.insert(address, Ok(standing)),
                Err(why) => answers.insert(address, Err(why)),
            };
        }
        next = rules::to_ask(&asked, answers.values().flatten());
        next.retain(|address| is_address(address));
        while asked.len() + next.len() > ADDRESSES_MAX {
            next.pop_last();
        }
    }
    Err(answers)
}

fn only_itself(address: &str) -> NotAdmitted {
    let address = address.to_owned();
    NotAdmitted::Later(JoinRefusal::OnlyItself { address }.to_string())
}

/// Whether a connection to `address` always leads to this node. Behind the address of a load balancer there
/// may be others, of a cluster that already exists.
async fn leads_only_here(address: &str, config: &Config) -> bool {
    let found = names::lookup(address, ANSWER_TIME).await;
    let is_own = |at: &SocketAddr| leads_here(*at, config.bind, config.port);
    found.is_ok_and(|found| found.iter().all(is_own))
}

/// The addresses to ask for a seed. If its name stands for several nodes, this one among them, each connection
/// could lead to another one.
async fn each_node(seed: String, config: &Config) -> BTreeSet<String> {
    let found = names::lookup(&seed, ANSWER_TIME).await.unwrap_or_default();
    let is_own = |at: &SocketAddr| leads_here(*at, config.bind, config.port);
    if !found.iter().any(is_own) {
        return BTreeSet::from([seed]);
    }
    // a node answers at one of its two families
    let v6 = config.bind.is_ipv6() && found.iter().any(SocketAddr::is_ipv6);
    let only_own = is_name_of_this_machine(&seed);
    let nodes = found
        .iter()
        .filter(|at| at.is_ipv6() == v6 && (!only_own || is_own(at)));
    nodes.map(ToString::to_string).collect()
}

/// Such a name can stand for all interfaces of the machine, also for those on which no node listens.
fn is_name_of_this_machine(seed: &str) -> bool {
    let own = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let label = |name: &str| {
        let first = name.trim().split(['.', ':']).next();
        first.unwrap_or_default().to_ascii_lowercase()
    };
    label(seed) == label(&own)
}

enum Asked {
    Welcome(Box<Welcome>),
    Standing(Standing),
}

async fn ask(node: &LocalMember, peers: &Peers, address: &str) -> Result<Asked, NotAdmitted> {
    let refused = match seeds::ask(node, peers, address).await {
        Ok(welcome) => return Ok(Asked::Welcome(Box::new(welcome))),
        Err(never @ NotAdmitted::Never(_)) => return Err(never),
        Err(refused) => refused,
    };
    // a member of a cluster has said why it does not admit this node
    match standing(peers, address).await {
        Ok(standing) if standing.cluster_id.is_none() => Ok(Asked::Standing(standing)),
        _ => Err(refused),
    }
}

/// The cluster state of the node at `address`.
pub async fn standing(peers: &Peers, address: &str) -> Result<Standing, String> {
    match formation(peers, address, FormationRequest::Standing).await? {
        FormationResponse::Standing(standing) => Ok(*standing),
        _ => Err(format!("{address}: unexpected answer")),
    }
}

/// Persists this node's claim before any other node learns of it.
async fn claim_founding(
    node: &LocalMember,
    own: Option<FoundingClaim>,
) -> Result<Decided, Failure> {
    let claim = match own {
        Some(claim) => claim,
        None => FoundingClaim {
            cluster_id: new_cluster_id()?,
            founder: node.facts.id.clone(),
            address: node.facts.address.clone(),
        },
    };
    let asked = claim.clone();
    let in_force = on_disk(&node.identity, move |identity| identity.support(asked)).await?;
    if in_force.as_ref() == Some(&claim) {
        Ok(Ok(claim))
    } else {
        Ok(Err("another node to found the cluster".into()))
    }
}

async fn ask_support(
    node: &LocalMember,
    peers: &Peers,
    claim: FoundingClaim,
    supporters: &BTreeMap<String, NodeId>,
) -> Decided {
    let claimed = &claim;
    let asked = supporters.iter().map(|(address, expected)| async move {
        let request = FormationRequest::Support {
            claim: claimed.clone(),
            from: signed(node),
        };
        let call = peers.call_address(address, Request::Formation(request), ANSWER_TIME);
        let (peer, response) = call.await.map_err(|error| error.to_string())?;
        if peer.node_id != *expected {
            return Err(format!(
                "{address}: {} answered instead of {expected}",
                peer.node_id
            ));
        }
        agreed(address, formation_response(address, response)?)
    });
    let answers: Vec<Result<(), String>> = stream::iter(asked)
        .buffer_unordered(AT_ONCE)
        .collect()
        .await;
    let refusals: Vec<String> = answers.into_iter().filter_map(Result::err).collect();
    if refusals.is_empty() {
        return Ok(claim);
    }
    Err(format!(
        "all seeds to agree that this node founds the cluster: {}",
        refusals.join("; ")
    ))
}

pub async fn formation(
    peers: &Peers,
    address: &str,
    request: FormationRequest,
) -> Result<FormationResponse, String> {
    let request = Request::Formation(request);
    let answer = peers.call_address(address, request, ANSWER_TIME).await;
    let (_, response) = answer.map_err(|error| error.to_string())?;
    formation_response(address, response)
}

/// Fails with the reason unless the node at `address` agreed.
pub fn agreed(address: &str, response: FormationResponse) -> Result<(), String> {
    match response {
        FormationResponse::Agreed => Ok(()),
        FormationResponse::Declined { reason } => Err(format!("{address}: {reason}")),
        FormationResponse::Standing(_) => Err(format!("{address}: unexpected answer")),
    }
}

fn formation_response(address: &str, response: Response) -> Result<FormationResponse, String> {
    match response {
        Response::Formation(response) => Ok(response),
        Response::Refused { reason, .. } | Response::NotReady { reason } => {
            Err(format!("{address}: {reason}"))
        }
        _ => Err(format!("{address}: unexpected answer")),
    }
}

/// This node, with a proof of its gossip key.
pub fn signed(node: &LocalMember) -> Signed {
    let member = node.member_state();
    let proof = Proof::of(node.encryption.as_ref(), &member).bytes;
    Signed { member, proof }
}

pub fn new_cluster_id() -> Result<ClusterId, Failure> {
    let text = uuid::Uuid::new_v4().hyphenated().to_string();
    ClusterId::new(&text).map_err(|e| Failure::Failed(e.to_string()))
}
