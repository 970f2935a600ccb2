//! K5: without writes, all replicas of a key become equal, all nodes read the same, and they agree
//! on the members and on a ring without a running change. No conditional write stays undecided.

use super::{
    ended::{FinalState, KeyState, NodeState},
    record::Seen,
    verdict::{Check, Verdict},
};

pub fn check(end: &FinalState) -> Verdict {
    let mut verdict = Verdict::new(Check::Convergence);
    for (key, of_key) in &end.keys {
        verdict.examine(differs(of_key).map(|why| format!("{key}: {why}")));
    }
    for pair in end.nodes.windows(2) {
        verdict.examine(disagree(&pair[0], &pair[1]));
    }
    verdict
}

fn differs(key: &KeyState) -> Option<String> {
    if key.replicas.is_empty() || key.reads.is_empty() {
        return Some("no node was queried".into());
    }
    let mut fingerprints = Vec::new();
    for (asked, replicas) in &key.replicas {
        if replicas.is_empty() {
            return Some(format!("{asked} knows no replica"));
        }
        for replica in replicas {
            if let Some(error) = &replica.error {
                return Some(format!(
                    "{} did not respond to {asked}: {error}",
                    replica.node
                ));
            }
            fingerprints.push((&replica.node, &replica.fingerprint));
        }
    }
    let (_, first) = fingerprints[0];
    if fingerprints.iter().any(|(_, f)| *f != first) {
        return Some(format!("replicas differ: {fingerprints:?}"));
    }
    let contents = |seen: &Seen| {
        let mut values = seen.values.clone();
        values.sort_unstable();
        (values, seen.found, seen.clock.clone())
    };
    let (node, first) = &key.reads[0];
    let other = key
        .reads
        .iter()
        .find(|(_, s)| contents(s) != contents(first));
    other.map(|(other, seen)| {
        format!(
            "{node} reads {:?} and {other} reads {:?}",
            first.values, seen.values
        )
    })
}

fn disagree(a: &NodeState, b: &NodeState) -> Option<String> {
    if let Some(node) = [a, b].into_iter().find(|n| n.changing) {
        return Some(format!("{} has a running ring change", node.node));
    }
    if let Some(node) = [a, b].into_iter().find(|n| n.has_open_proposals) {
        return Some(format!("{} has an open proposal", node.node));
    }
    let view = |n: &NodeState| {
        let ring = (n.ring_epoch, n.ring_digest.clone());
        (n.cluster.clone(), ring, n.membership_digest.clone())
    };
    (view(a) != view(b)).then(|| format!("two nodes have different views:\n  {a:?}\n  {b:?}"))
}

#[cfg(test)]
mod tests {
    use super::super::made_up::*;
    use super::*;

    fn violated(end: &FinalState) -> bool {
        check(end).violations > 0
    }

    type Breaks<T> = (&'static str, fn(&mut T));

    #[test]
    fn any_difference_is_a_violation() {
        let good = final_state(&[1], &[("a", 1)]);
        assert!(!violated(&good));
        let broken: [Breaks<KeyState>; 5] = [
            ("a replica has another record", |k| {
                k.replicas[0].1[1].fingerprint = Some("other".into());
            }),
            ("a replica has no record", |k| {
                k.replicas[0].1[1].fingerprint = None;
            }),
            ("a replica did not respond", |k| {
                k.replicas[0].1[1].error = Some("silent".into());
            }),
            ("two nodes read differently", |k| {
                k.reads[1].1.values = vec![2];
            }),
            ("no node was queried", |k| k.replicas.clear()),
        ];
        for (what, breaks) in broken {
            let mut end = good.clone();
            breaks(end.keys.get_mut(KEY).expect("the key"));
            assert!(violated(&end), "{what}");
        }
        let views: [Breaks<NodeState>; 5] = [
            ("another ring", |n| n.ring_digest = "other".into()),
            ("another epoch", |n| n.ring_epoch = 9),
            ("other members", |n| n.membership_digest = "other".into()),
            ("a running ring change", |n| n.changing = true),
            ("an open proposal", |n| n.has_open_proposals = true),
        ];
        for (what, breaks) in views {
            let mut end = good.clone();
            breaks(&mut end.nodes[1]);
            assert!(violated(&end), "{what}");
        }
    }
}
