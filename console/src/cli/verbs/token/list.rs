//! `ringmaster token list`: the tokens that the members accept, whatever a file has.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use ringmaster_client::{Client, admin::Node};
use ringmaster_data::bulk::cluster_time;
use ringmaster_ops::format::{age_short, between, shell_word};
use ringmaster_shared::{
    api::{
        tokens::{TokenInfo, TokensResponse},
        top::Absence,
    },
    list::with_commas,
    rights::Rights,
};

use crate::{
    cli::{args::OutputArgs, error::Result, table::Table},
    exit::{self, Exit},
    output::report,
};

/// A later use is shown as `now`.
const RECENT: Duration = Duration::from_secs(10);

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let all = client.read(Node::tokens).await?;
    let now = cluster_time(client).await.unwrap_or(Timestamp::now());
    args.output.print(&all, lines(&all, now))?;
    for (id, absence) in &all.missing {
        match absence {
            Absence::TooOld => report!("{id} is too old to list its tokens; upgrade the node"),
            _ => report!("{id} is unreachable, and may have other tokens"),
        }
    }
    for TokenInfo { name, nodes, .. } in &all.tokens {
        if nodes.len() < all.nodes.len() {
            report!(
                "the members differ: one token {name} is only on {}",
                with_commas(nodes)
            );
        }
    }
    Ok(exit::ok_if(all.missing.is_empty()))
}

fn lines(all: &TokensResponse, now: Timestamp) -> Vec<String> {
    let members = all.nodes.len() + all.missing.len();
    let last_use = |token: &TokenInfo| match token.last_use.map(|at| between(at, now)) {
        Some(age) if age < RECENT => "now".to_owned(),
        // a missing member may know a later one
        _ if !all.missing.is_empty() => "unknown".to_owned(),
        Some(age) => format!("{} ago", age_short(age)),
        None => format!("none in {}", age_short(between(token.tracked_since, now))),
    };
    Table::of(&all.tokens)
        .left("NAME", |token| &token.name)
        .left("PERMISSIONS", |token| permissions(&token.rights))
        .left("EXPIRES", |token| expiry(token.expires, now))
        .left("LAST USE", last_use)
        .left("NODES", |token| format!("{}/{members}", token.nodes.len()))
        .lines()
}

fn permissions(rights: &Rights) -> String {
    let quoted = |right: &String| match right.split_once(' ') {
        Some((kind, prefix)) => format!("{kind} {}", shell_word(prefix)),
        None => right.clone(),
    };
    let all = rights.canonical();
    if all.is_empty() {
        return "status only".to_owned();
    }
    with_commas(all.iter().map(quoted))
}

/// The last valid day, as `--expires` takes it.
fn expiry(end: Option<Timestamp>, now: Timestamp) -> String {
    let Some(end) = end else {
        return "never".to_owned();
    };
    let last = end.checked_sub(SignedDuration::from_secs(1)).unwrap_or(end);
    let note = if end <= now { " (expired)" } else { "" };
    format!("{}{note}", last.to_zoned(TimeZone::UTC).date())
}

#[cfg(test)]
mod tests {
    use test_base::ids::id;

    use super::*;

    #[test]
    fn a_token_counts_as_unused_only_if_all_members_have_reported() {
        let time = |text: &str| {
            format!("2027-07-{text}:00:00Z")
                .parse::<Timestamp>()
                .expect("a time")
        };
        let token =
            |name: &str, read: &[&str], used: Option<&str>, expires: Option<&str>| TokenInfo {
                name: name.to_owned(),
                fingerprint: String::new(),
                rights: Rights {
                    read: read.iter().map(|&prefix| prefix.to_owned()).collect(),
                    ..Rights::default()
                },
                expires: expires.map(time),
                last_use: used.map(time),
                tracked_since: time("01T00"),
                nodes: vec![id("a")],
            };
        let mut all = TokensResponse {
            tokens: vec![
                token("backup", &[""], Some("13T00"), None),
                token("old", &[], None, Some("01T00")),
                token("shop", &["a b", "shop:"], Some("12T21"), Some("20T00")),
            ],
            nodes: vec![id("a")],
            ..TokensResponse::default()
        };
        assert_eq!(
            lines(&all, time("13T00")),
            [
                "NAME    PERMISSIONS             EXPIRES               LAST USE     NODES",
                "backup  read ''                 never                 now          1/1",
                "old     status only             2027-06-30 (expired)  none in 12d  1/1",
                "shop    read 'a b', read shop:  2027-07-19            3h ago       1/1",
            ]
        );
        all.missing.insert(id("b"), Absence::Unreachable);
        let lines = lines(&all, time("13T00"));
        assert!(lines[1].ends_with("now       1/2"), "{lines:?}");
        assert!(
            lines[2..]
                .iter()
                .all(|line| line.ends_with("unknown   1/2")),
            "{lines:?}"
        );
    }
}
