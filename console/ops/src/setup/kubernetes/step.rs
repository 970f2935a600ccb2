//! Chooses the next step of the job. Pure.
//!
//! Every member first gets its pod, then outdated pods are replaced, and then surplus members leave.
//! A pod that runs is stopped only while all other members serve.

use std::collections::{BTreeMap, BTreeSet};

use super::SIZE_MIN;
use crate::cluster::release::Unsupported;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatefulSet {
    /// The job of the latest release. Helm leaves that of a failed one running.
    pub job: Option<String>,
    pub replicas: u16,
    /// Its controller has seen the latest change, so that [`Pod::is_outdated`] is right.
    pub is_observed: bool,
    /// By ordinal.
    pub pods: Vec<Pod>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pod {
    pub name: String,
    pub uid: String,
    pub ordinal: u16,
    pub is_outdated: bool,
    pub is_running: bool,
    pub is_ready: bool,
    pub is_terminating: bool,
}

/// What the nodes report. Members are named by the ordinals of their pods.
#[derive(Debug, Clone, Default)]
pub struct Nodes {
    pub members: BTreeSet<u16>,
    /// The pods whose node answers and can write, with or without a quorum.
    pub working: BTreeSet<u16>,
    /// Those whose node has handed over all its data.
    pub left: BTreeSet<u16>,
    pub is_changing: bool,
    pub unsupported: Option<Unsupported>,
    /// `None` if all members serve, take writes and reach each other.
    pub why_not_all: Option<String>,
    /// The same without an outdated pod, for each that is needed.
    pub why_not_without: BTreeMap<u16, String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Grow(u16),
    /// Delete a pod whose node does not run, or is no member. The budget would keep two of them for ever.
    Restart(&'a Pod),
    Evict(&'a Pod),
    Decommission(u16),
    /// Its node has left, and may have stopped answering by the time its pod is not ready. Kubernetes keeps the claim
    /// until the pod ends.
    ReleaseClaim(u16),
    /// The claim of a node that was removed may hold the only copy of writes, so it stays.
    RemoveLast {
        ordinal: u16,
        with_claim: bool,
    },
    /// Delete the pod and the claim of a node that has left, so that it can join again.
    Recreate(&'a Pod),
    Wait(String),
    Done,
    Superseded,
    Refuse(Unsupported),
}

/// What one release asks for.
#[derive(Debug, Clone, Default)]
pub struct Wish {
    pub job: Option<String>,
    /// Without it, the cluster never shrinks, and no claim is deleted.
    pub size: Option<u16>,
}

pub fn next<'a>(set: &'a StatefulSet, nodes: &Result<Nodes, String>, wish: &Wish) -> Step<'a> {
    if set.job != wish.job {
        return Step::Superseded;
    }
    if let Some(why) = nodes.iter().find_map(|nodes| nodes.unsupported.clone()) {
        return Step::Refuse(why);
    }
    let last_member = nodes.iter().find_map(|nodes| nodes.members.last());
    let size = wish.size.unwrap_or(set.replicas).max(SIZE_MIN);
    let needed = last_member.map_or(size, |last| size.max(last + 1));
    if set.replicas < needed {
        return Step::Grow(needed);
    }
    if !set.is_observed {
        return Step::Wait("Kubernetes has not seen the change yet".to_owned());
    }
    let outdated = || set.live_pods().filter(|pod| pod.is_outdated);
    if let Some(pod) = outdated().find(|pod| !pod.is_running)
        && !revision_may_be_bad(set, nodes.as_ref().ok())
    {
        return Step::Restart(pod);
    }
    let nodes = match nodes {
        Ok(nodes) => nodes,
        Err(why) => return Step::Wait(why.clone()),
    };
    let last = set.replicas - 1;
    let is_surplus = set.replicas > size;
    // Without a ring, nothing is known about any pod. One that is ready may not have noticed its departure yet.
    let is_outside = |ordinal| {
        !nodes.members.is_empty() && !nodes.members.contains(&ordinal) && !set.is_ready(ordinal)
    };
    if is_surplus && is_outside(last) && !nodes.is_changing {
        return Step::RemoveLast {
            ordinal: last,
            with_claim: nodes.left.contains(&last),
        };
    }
    if wish.size.is_some()
        && let Some(left) = nodes.left.iter().find(|left| set.is_ready(**left))
    {
        return Step::ReleaseClaim(*left);
    }
    for pod in set.live_pods().filter(|pod| is_outside(pod.ordinal)) {
        if wish.size.is_some() && nodes.left.contains(&pod.ordinal) {
            return Step::Recreate(pod);
        }
        if pod.is_outdated {
            return Step::Restart(pod);
        }
    }
    // a ring change may be waiting for a sick pod
    let may_evict = |pod: &&Pod| {
        (!nodes.is_changing || !nodes.working.contains(&pod.ordinal))
            && obstacle(set, nodes, Some(pod.ordinal)).is_none()
    };
    if let Some(pod) = outdated().filter(may_evict).max_by_key(|pod| pod.ordinal) {
        return Step::Evict(pod);
    }
    match obstacle(set, nodes, outdated().map(|pod| pod.ordinal).max()) {
        _ if nodes.is_changing => Step::Wait("the ring is changing".to_owned()),
        Some(why) => Step::Wait(why),
        None if is_surplus => Step::Decommission(last),
        None => Step::Done,
    }
}

impl StatefulSet {
    fn live_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| !pod.is_terminating)
    }

    fn is_ready(&self, ordinal: u16) -> bool {
        self.live_pods()
            .any(|pod| pod.ordinal == ordinal && pod.is_ready)
    }
}

/// Whether a pod has the new revision, or is about to get it, and does not work. While no pod is ready, one that only
/// lacks a quorum counts as working.
fn revision_may_be_bad(set: &StatefulSet, nodes: Option<&Nodes>) -> bool {
    let is_outdated = |ordinal: &u16| {
        set.live_pods()
            .any(|pod| pod.ordinal == *ordinal && pod.is_outdated)
    };
    let is_down = !set.live_pods().any(|pod| pod.is_ready);
    let works = |ordinal| {
        nodes.is_some_and(|nodes| {
            nodes.working.contains(&ordinal)
                && (is_down || set.is_ready(ordinal) || !nodes.members.contains(&ordinal))
        })
    };
    !(0..set.replicas)
        .filter(|ordinal| !is_outdated(ordinal))
        .all(works)
}

/// Why not all pods and members serve, apart from this pod.
fn obstacle(set: &StatefulSet, nodes: &Nodes, spared: Option<u16>) -> Option<String> {
    let of_nodes = spared.map_or(nodes.why_not_all.as_ref(), |ordinal| {
        nodes.why_not_without.get(&ordinal)
    });
    // a new pod may be unable to join until the sick one is replaced
    let is_sick = spared.is_some_and(|ordinal| !nodes.working.contains(&ordinal));
    let may_wait = |n: &u16| is_sick && nodes.working.contains(n) && !nodes.members.contains(n);
    let unready =
        (0..set.replicas).find(|n| Some(*n) != spared && !set.is_ready(*n) && !may_wait(n));
    of_nodes
        .cloned()
        .or(unready.map(|ordinal| format!("pod {ordinal} is not ready")))
}

#[cfg(test)]
mod simulation;

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each pod: `u`p to date or `o`utdated and ready, `h`ung, `c`rashing, `s`tarting, `t`erminating.
    fn set(pods: &str) -> StatefulSet {
        let pod = |(ordinal, state)| Pod {
            ordinal,
            is_outdated: "ohct".contains(state),
            is_running: state != 'c',
            is_ready: "uot".contains(state),
            is_terminating: state == 't',
            ..Pod::default()
        };
        StatefulSet {
            replicas: pods.len() as u16,
            is_observed: true,
            job: None,
            pods: (0..).zip(pods.chars()).map(pod).collect(),
        }
    }

    fn nodes(members: u16, silent: &[u16]) -> Nodes {
        Nodes {
            members: (0..members).collect(),
            working: (0..members).filter(|n| !silent.contains(n)).collect(),
            left: [members].into(),
            is_changing: false,
            unsupported: None,
            why_not_all: (!silent.is_empty()).then(String::new),
            why_not_without: (0..9)
                .filter(|n| silent.iter().any(|other| other != n))
                .map(|n| (n, String::new()))
                .collect(),
        }
    }

    fn step(pods: &str, nodes: &Result<Nodes, String>, size: Option<u16>) -> String {
        match next(&set(pods), nodes, &Wish { job: None, size }) {
            Step::Evict(pod) => format!("Evict({})", pod.ordinal),
            Step::Restart(pod) => format!("Restart({})", pod.ordinal),
            Step::Wait(_) => "Wait".to_owned(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn no_pod_of_an_unsupported_cluster_is_stopped_or_added() {
        let nodes = Ok(Nodes {
            unsupported: Some(Unsupported {
                members: Vec::new(),
            }),
            ..nodes(3, &[])
        });
        for (pods, size) in [("ooo", None), ("coo", None), ("uuu", Some(5))] {
            assert!(step(pods, &nodes, size).starts_with("Refuse("), "{pods}");
        }
    }

    #[test]
    fn no_pod_is_stopped_while_another_member_is_down() {
        for (pods, members, silent, expected) in [
            ("ooo", 3, &[][..], "Evict(2)"),
            ("oos", 3, &[], "Wait"),
            ("oot", 3, &[], "Wait"),
            // it is ready, but takes no writes
            ("ouu", 3, &[0], "Evict(0)"),
            ("uoo", 3, &[0], "Wait"),
            // the new revision may be the cause
            ("cos", 3, &[0, 2], "Wait"),
            ("ccs", 3, &[0, 1], "Restart(0)"),
            ("hoo", 3, &[0], "Evict(0)"),
            ("hho", 3, &[0, 1], "Wait"),
            ("cco", 3, &[0, 1], "Restart(0)"),
            // a member outside the stateful set
            ("ooo", 3, &[u16::MAX], "Wait"),
            ("uuu", 3, &[], "Done"),
        ] {
            assert_eq!(
                step(pods, &Ok(nodes(members, silent)), None),
                expected,
                "{pods} {silent:?}"
            );
        }
        assert_eq!(step("ooo", &Err(String::new()), None), "Wait");
    }

    #[test]
    fn only_an_explicit_size_shrinks_and_members_leave_first() {
        for (pods, members, size, expected) in [
            ("s", 0, None, "Grow(3)"),
            ("uuuuu", 5, None, "Done"),
            ("ooo", 5, None, "Grow(5)"),
            ("uuu", 5, Some(3), "Grow(5)"),
            ("uuuuu", 5, Some(3), "Decommission(4)"),
            ("usuuu", 5, Some(3), "Wait"),
            (
                "uuuus",
                4,
                Some(3),
                "RemoveLast { ordinal: 4, with_claim: true }",
            ),
            ("sssss", 0, Some(3), "Wait"),
        ] {
            assert_eq!(
                step(pods, &Ok(nodes(members, &[])), size),
                expected,
                "{pods} {members}"
            );
        }
        let changing = Nodes {
            is_changing: true,
            ..nodes(5, &[])
        };
        assert_eq!(step("uuuuo", &Ok(changing), Some(3)), "Wait");
    }
}
