//! Chooses the next step of the job. Pure.
//!
//! Every member first gets its pod, then outdated pods are replaced, and then surplus members leave.
//! A pod that runs is stopped only while all other members serve.

use std::collections::BTreeSet;

use super::SIZE_MIN;

#[derive(Debug, Clone, Default)]
pub struct StatefulSet {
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
    pub silent: BTreeSet<u16>,
    pub is_changing: bool,
    /// `None` if so many members serve, take writes and reach each other.
    pub why_not_all: Option<String>,
    pub why_not_all_but_one: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Grow(u16),
    /// Delete a pod whose node does not run. The budget would keep two of them for ever.
    Restart(&'a Pod),
    Evict(&'a Pod),
    Decommission(u16),
    RemoveLast(u16),
    Wait(String),
    Done,
}

pub fn next<'a>(
    set: &'a StatefulSet,
    nodes: &Result<Nodes, String>,
    size: Option<u16>,
) -> Step<'a> {
    let last_member = nodes.iter().find_map(|nodes| nodes.members.last());
    let size = size.unwrap_or(set.replicas).max(SIZE_MIN);
    let needed = last_member.map_or(size, |last| size.max(last + 1));
    if set.replicas < needed {
        return Step::Grow(needed);
    }
    if !set.is_observed {
        return Step::Wait("Kubernetes has not seen the change yet".to_owned());
    }
    let outdated = || {
        let pods = set.pods.iter();
        pods.filter(|pod| pod.is_outdated && !pod.is_terminating)
    };
    if let Some(pod) = outdated().find(|pod| !pod.is_running) {
        return Step::Restart(pod);
    }
    let nodes = match nodes {
        Ok(nodes) => nodes,
        Err(why) => return Step::Wait(why.clone()),
    };
    if nodes.is_changing {
        return Step::Wait("the ring is changing".to_owned());
    }
    let last = set.replicas - 1;
    let is_surplus = set.replicas > size;
    // without a ring, nothing is known about any pod
    if is_surplus && !nodes.members.is_empty() && !nodes.members.contains(&last) {
        return Step::RemoveLast(last);
    }
    let next = outdated().max_by_key(|pod| (!pod.is_ready, pod.ordinal));
    if let Some(why) = obstacle(set, nodes, next) {
        return Step::Wait(why);
    }
    match next {
        Some(pod) => Step::Evict(pod),
        None if is_surplus => Step::Decommission(last),
        None => Step::Done,
    }
}

/// Why not all pods and members serve, apart from this pod.
fn obstacle(set: &StatefulSet, nodes: &Nodes, spared: Option<&Pod>) -> Option<String> {
    let spared = spared.map(|pod| pod.ordinal);
    let of_nodes = match spared {
        Some(ordinal) if nodes.silent.contains(&ordinal) => &nodes.why_not_all_but_one,
        _ => &nodes.why_not_all,
    };
    let is_ready = |ordinal| {
        let mut pods = set.pods.iter();
        pods.any(|pod| pod.ordinal == ordinal && pod.is_ready && !pod.is_terminating)
    };
    let unready = (0..set.replicas).find(|n| Some(*n) != spared && !is_ready(*n));
    let of_pods = unready.map(|ordinal| format!("pod {ordinal} is not ready"));
    of_nodes.clone().or(of_pods)
}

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
            pods: (0..).zip(pods.chars()).map(pod).collect(),
        }
    }

    fn nodes(members: u16, silent: &[u16]) -> Nodes {
        Nodes {
            members: (0..members).collect(),
            silent: silent.iter().copied().collect(),
            is_changing: false,
            why_not_all: (!silent.is_empty()).then(String::new),
            why_not_all_but_one: (silent.len() > 1).then(String::new),
        }
    }

    fn step(pods: &str, nodes: &Result<Nodes, String>, size: Option<u16>) -> String {
        match next(&set(pods), nodes, size) {
            Step::Evict(pod) => format!("Evict({})", pod.ordinal),
            Step::Restart(pod) => format!("Restart({})", pod.ordinal),
            Step::Wait(_) => "Wait".to_owned(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn no_pod_is_stopped_while_another_member_is_down() {
        for (pods, members, silent, expected) in [
            ("ooo", 3, &[][..], "Evict(2)"),
            ("oos", 3, &[], "Wait"),
            ("oot", 3, &[], "Wait"),
            ("ooo", 3, &[0], "Wait"),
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
            ("uuuus", 4, Some(3), "RemoveLast(4)"),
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
