//! Joining a cluster through its seeds.

use std::time::Duration;

use ringd_base::{backoff::Backoff, failure::Failure};
use ringd_gossip::encryption::{
    Encryption,
    joining::{self, Proof},
};
use ringd_rpc::{
    frames::{MemberState, RefusalCode, Request, Response},
    peers::{PeerError, Peers},
};
use ringmaster_shared::{
    api::health::WaitingCause, event::EventCode, id::ClusterId, topology::Topology,
};

use crate::membership::{
    LocalMember,
    join_refusal::{IdConflict, JoinRefusal},
};

/// How long a seed has to answer.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// Begins short, because a seed that was started together with this node is ready soon.
pub const BACKOFF: Backoff = Backoff::from_millis(50, 5_000);
/// An unchanged wait is logged again after this time.
const LOG_AGAIN: Duration = Duration::from_secs(60);
/// Another reason is logged after this time: behind a load balancer, each attempt has its own.
const LOG_CHANGE: Duration = Duration::from_secs(10);

/// The answer of a seed that admits this node.
#[derive(Debug)]
pub struct Welcome {
    pub seed: String,
    pub cluster_id: ClusterId,
    pub topology: Topology,
    pub members: Vec<MemberState>,
}

/// Why a seed did not admit this node.
#[derive(Debug)]
pub enum NotAdmitted {
    /// It may later.
    Later(String),
    /// A member with this node's ID is considered alive. It may be a process that has just died.
    IdInUse(String),
    Never(Foreign),
}

impl NotAdmitted {
    pub fn into_reason(self) -> String {
        match self {
            Self::Later(why) | Self::IdInUse(why) | Self::Never(Foreign { why, .. }) => why,
        }
    }

    /// The first reason that is a conflict of IDs.
    pub fn id_in_use<'a>(refusals: impl IntoIterator<Item = &'a Self>) -> Option<&'a str> {
        refusals.into_iter().find_map(|refusal| match refusal {
            Self::IdInUse(why) => Some(why.as_str()),
            Self::Later(_) | Self::Never(_) => None,
        })
    }
}

/// A seed of another cluster.
#[derive(Debug)]
pub struct Foreign {
    pub seed: String,
    /// Its cluster, if it named it.
    pub theirs: Option<ClusterId>,
    pub why: String,
    /// Other seeds did not answer, and may belong to this node's cluster.
    pub others_are_silent: bool,
    /// The seed did not answer the first request.
    pub is_late: bool,
}

impl Foreign {
    /// `keys`: stored by this node.
    fn failure(&self, keys: u64) -> Failure {
        let holds = match keys {
            0 => "no keys".to_owned(),
            1 => "1 key".to_owned(),
            n => format!("{n} keys"),
        };
        Failure::Failed(format!(
            "the seed belongs to another cluster: {}. This node holds data or has other members, so it does not join that cluster automatically. To stay, name a seed of this node's cluster. To merge, start this node with --adopt: it copies all it stores ({holds}) into the other cluster and joins it. An empty --data-dir would join without that data",
            self.why
        ))
    }
}

/// Why no seed admitted this node.
#[derive(Debug)]
pub enum JoinRefused {
    Foreign(Foreign),
    Broken(Failure),
}

impl JoinRefused {
    pub fn failure(self, node: &LocalMember) -> Failure {
        match self {
            Self::Foreign(foreign) => {
                if let Some(name) = &node.config.copy {
                    return Failure::Usage(format!(
                        "the seed is no node of the copy {name}: {}. Name the other copies as seeds",
                        foreign.why
                    ));
                }
                foreign.failure(node.store_stats().keys)
            }
            Self::Broken(failure) => failure,
        }
    }
}

/// What the node does until a seed answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitMode {
    /// Nothing: it needs a seed to go on.
    Waits,
    /// It serves; the seeds only have to learn that it is back.
    Serves,
}

/// Tries all seeds in turn until one admits this node. Seeds of another cluster matter only if none does: a list
/// can name nodes that have formed a cluster of their own.
pub async fn join_through(
    node: &LocalMember,
    peers: &Peers,
    seeds: &[String],
    meanwhile: WaitMode,
) -> Result<Welcome, JoinRefused> {
    let mut reporter = WaitReporter::default();
    let mut conflict = IdConflict::default();
    let mut attempt = 0;
    loop {
        let mut refusals = Vec::new();
        let mut first_foreign = None;
        for seed in seeds {
            match ask(node, peers, seed).await {
                Ok(welcome) => return Ok(welcome),
                Err(NotAdmitted::Never(foreign)) => {
                    first_foreign.get_or_insert(foreign);
                }
                Err(refusal) => refusals.push(refusal),
            }
        }
        if let Some(mut foreign) = first_foreign {
            foreign.others_are_silent = !refusals.is_empty();
            foreign.is_late = attempt > 0;
            if meanwhile == WaitMode::Serves || !foreign.others_are_silent {
                return Err(JoinRefused::Foreign(foreign));
            }
            refusals.push(NotAdmitted::Never(foreign));
        }
        if meanwhile == WaitMode::Waits {
            let observed = conflict.observe(NotAdmitted::id_in_use(&refusals));
            observed.map_err(JoinRefused::Broken)?;
        }
        let reasons: Vec<_> = refusals.into_iter().map(NotAdmitted::into_reason).collect();
        match meanwhile {
            WaitMode::Waits => reporter.report_seeds(node, &reasons.join("; ")),
            WaitMode::Serves if attempt == 0 => {
                tracing::info!(
                    "no seed answers yet: {}; retrying in the background",
                    reasons.join("; ")
                );
            }
            WaitMode::Serves => {}
        }
        tokio::time::sleep(BACKOFF.jittered(attempt)).await;
        attempt += 1;
    }
}

pub async fn ask(node: &LocalMember, peers: &Peers, seed: &str) -> Result<Welcome, NotAdmitted> {
    let encryption = node.encryption.as_ref();
    let member = node.member_state();
    let proof = Proof::of(encryption, &member);
    let request = Request::Join {
        member,
        proof: proof.bytes.clone(),
    };
    let answer = peers.call_address(seed, request, ANSWER_TIME).await;
    let answer = answer.map(|(_, response)| response);
    parse_answer(seed, decrypt(seed, encryption, &proof, answer)?)
}

/// Decrypts the answer of a seed. Refuses a plain welcome if this node requires encryption.
fn decrypt(
    seed: &str,
    encryption: Option<&Encryption>,
    proof: &Proof,
    answer: Result<Response, PeerError>,
) -> Result<Result<Response, PeerError>, NotAdmitted> {
    let later = |why: String| NotAdmitted::Later(format!("{seed}: {why}"));
    match answer {
        Ok(Response::EncryptedWelcome { encrypted }) => {
            let plain = proof.open(encryption, &encrypted).map_err(later)?;
            let welcome = postcard::from_bytes(&plain);
            let welcome = welcome.map_err(|_| later("its encrypted answer cannot be read".into()))?;
            Ok(Ok(welcome))
        }
        Ok(Response::Welcome { .. }) if !joining::accepts_plaintext(encryption) => Err(later(
            "its answer is not encrypted, but this node requires encryption; do both have the same gossip.keyring_file and gossip.verify_outgoing?".into(),
        )),
        answer => Ok(answer),
    }
}

fn parse_answer(seed: &str, answer: Result<Response, PeerError>) -> Result<Welcome, NotAdmitted> {
    let foreign = |theirs, why| {
        NotAdmitted::Never(Foreign {
            seed: seed.to_owned(),
            theirs,
            why,
            others_are_silent: false,
            is_late: false,
        })
    };
    match answer {
        Ok(Response::Welcome {
            cluster_id,
            topology,
            members,
        }) if topology.is_well_formed() && topology.cluster_id == cluster_id => Ok(Welcome {
            seed: seed.to_owned(),
            cluster_id,
            topology,
            members,
        }),
        Ok(Response::Refused {
            code: RefusalCode::WrongCluster,
            reason,
        }) => Err(foreign(None, format!("{seed}: {reason}"))),
        Ok(Response::NotReady { reason } | Response::Refused { reason, .. }) => {
            let why = format!("{seed}: {reason}");
            Err(if JoinRefusal::is_id_in_use(&reason) {
                NotAdmitted::IdInUse(why)
            } else {
                NotAdmitted::Later(why)
            })
        }
        Ok(_) => Err(NotAdmitted::Later(format!("{seed}: unexpected answer"))),
        Err(ref error @ PeerError::WrongCluster { ref theirs, .. }) => {
            Err(foreign(ClusterId::new(theirs).ok(), error.to_string()))
        }
        Err(error) => Err(NotAdmitted::Later(error.to_string())),
    }
}

/// Reports what the node waits for: at once to its status, and now and then to the log.
#[derive(Default)]
pub struct WaitReporter {
    last: Option<(String, std::time::Instant)>,
}

impl WaitReporter {
    pub fn report_seeds(&mut self, node: &LocalMember, reasons: &str) {
        self.report(node, &format!("a seed to answer: {reasons}"));
    }

    pub fn report(&mut self, node: &LocalMember, waits: &str) {
        let waits = waits.to_owned();
        node.control.update(|facts| {
            facts.wait_for(WaitingCause::Seed, waits.clone());
        });
        if !self.is_due(&waits) {
            return;
        }
        let repeated = self.last.as_ref().is_some_and(|(text, _)| *text == waits);
        if repeated {
            tracing::info!("still waiting for {waits}");
        } else {
            let message = format!("waiting for {waits}");
            node.info(EventCode::WaitingForSeed, message);
        }
        self.last = Some((waits, std::time::Instant::now()));
    }

    /// Whether the reason is to be logged.
    fn is_due(&self, waits: &str) -> bool {
        self.last.as_ref().is_none_or(|(text, at)| {
            let pause = if text == waits { LOG_AGAIN } else { LOG_CHANGE };
            at.elapsed() >= pause
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::topology;

    use super::*;

    #[test]
    fn reasons_that_change_all_the_time_are_logged_now_and_then() {
        let logged_before = |seconds| {
            let at = std::time::Instant::now().checked_sub(Duration::from_secs(seconds));
            let last = Some(("a".to_owned(), at.expect("the machine has run for so long")));
            WaitReporter { last }
        };
        assert!(WaitReporter::default().is_due("a"));
        for (seconds, same, other) in [(1, false, false), (10, false, true), (60, true, true)] {
            let reporter = logged_before(seconds);
            assert_eq!(reporter.is_due("a"), same, "after {seconds} s");
            assert_eq!(reporter.is_due("b"), other, "after {seconds} s");
        }
    }

    #[test]
    fn pauses_grow_to_a_limit() {
        let delays = [0, 2, u32::MAX].map(|attempt| BACKOFF.delay(attempt).as_millis());
        assert_eq!(delays, [50, 200, 5_000]);
        assert!((25..=50).contains(&BACKOFF.jittered(0).as_millis()));
    }

    #[test]
    fn answers_of_seeds_are_parsed() {
        let t = topology(&["b"]);
        let welcome = |topology: Topology| {
            Ok(Response::Welcome {
                cluster_id: t.cluster_id.clone(),
                topology,
                members: Vec::new(),
            })
        };
        assert!(parse_answer("h:1", welcome(t.clone())).is_ok());
        let mut broken = t.clone();
        broken.table = Vec::new();
        let later = [
            welcome(broken),
            Ok(Response::NotReady {
                reason: "no cluster yet".into(),
            }),
            Ok(Response::Done),
            Err(PeerError::Lost {
                address: "h:1".into(),
            }),
        ];
        for answer in later {
            assert!(matches!(
                parse_answer("h:1", answer),
                Err(NotAdmitted::Later(_))
            ));
        }
        let in_use = JoinRefusal::IdInUse {
            id: t.members[0].id.clone(),
            address: "h:2".into(),
        };
        let reason = in_use.to_string();
        let in_use = parse_answer("h:1", Ok(Response::NotReady { reason }));
        assert!(matches!(in_use, Err(NotAdmitted::IdInUse(_))));
        let other = Err(PeerError::WrongCluster {
            address: "h:1".into(),
            theirs: "their-id".into(),
            ours: "our-id".into(),
        });
        let Err(NotAdmitted::Never(foreign)) = parse_answer("h:1", other) else {
            panic!("another cluster is final");
        };
        let failure = foreign.failure(300);
        let text = failure.to_string();
        for part in ["their-id", "our-id", "--adopt", "300 keys"] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(failure.exit_code(), 1);
    }
}
