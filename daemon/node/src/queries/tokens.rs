//! The tokens of all members, with their last use.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ringmaster_shared::{
    api::tokens::{TokenInfo, TokensResponse},
    id::NodeId,
    member::MemberStatus,
    topology::Topology,
};

use super::members::{self, Answers, Question};
use crate::{SharedNode, stage::Running};

/// Below the timeout of the console.
const WAIT: Duration = Duration::from_secs(2);

pub async fn of_cluster(node: &SharedNode, running: &Running, ring: &Topology) -> TokensResponse {
    let gossip = running.gossip.members();
    let states = gossip.iter().map(|member| &member.state);
    let listed = states.filter(|state| state.status != MemberStatus::Left);
    // gossip forgets a dead member of the ring, and the ring lacks a candidate
    let ids = ring.members.iter().map(|member| &member.id);
    let ids: BTreeSet<&NodeId> = ids.chain(listed.map(|state| &state.id)).collect();
    let questions = ids.into_iter().map(|id| (id.clone(), Question::Tokens));
    merged(members::ask(node, running, questions.collect(), WAIT).await)
}

fn merged(Answers { reports, missing }: Answers<Vec<TokenInfo>>) -> TokensResponse {
    let mut tokens = BTreeMap::new();
    for (id, report) in &reports {
        for own in report {
            let all = tokens.entry((&own.name, &own.fingerprint));
            let all = all.or_insert_with(|| own.clone());
            all.last_use = all.last_use.max(own.last_use);
            all.tracked_since = all.tracked_since.max(own.tracked_since);
            all.nodes.push(id.clone());
        }
    }
    TokensResponse {
        tokens: tokens.into_values().collect(),
        nodes: reports.into_keys().collect(),
        missing,
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use ringmaster_shared::rights::Rights;
    use test_base::ids::id;

    use super::*;

    #[test]
    fn equal_tokens_share_a_row_with_the_latest_use_and_the_latest_start() {
        let at = |second| Timestamp::from_second(second).expect("valid");
        let shop = |fingerprint: &str, used: Option<i64>, since, nodes: &[&str]| TokenInfo {
            name: "shop".to_owned(),
            fingerprint: fingerprint.to_owned(),
            rights: Rights::default(),
            expires: None,
            last_use: used.map(at),
            tracked_since: at(since),
            nodes: nodes.iter().map(|node| id(node)).collect(),
        };
        let reports = [
            (id("a"), vec![shop("1", Some(7), 2, &[])]),
            (id("b"), vec![shop("1", None, 9, &[])]),
            (id("c"), vec![shop("2", None, 3, &[])]),
        ];
        let all = merged(Answers {
            reports: reports.into(),
            missing: BTreeMap::new(),
        });
        let rows = [
            shop("1", Some(7), 9, &["a", "b"]),
            shop("2", None, 3, &["c"]),
        ];
        assert_eq!(all.tokens, rows);
    }
}
