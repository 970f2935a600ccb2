//! What a bundle keeps, and which files are refused.

use fake_node::{FakeNode, ok};
use ringmaster_shared::api::log::LogLine;

use super::*;
use crate::fixture::{
    self,
    bundle::{answers, bundle_of, looks},
};

#[test]
fn a_slow_node_is_named() {
    let cluster = fixture::healthy().cluster;
    let mut looks = looks(&cluster);
    for look in &mut looks[1..] {
        look.answers[2].rtt_ms = 620;
    }
    let nodes = answers(&cluster);
    let viewer = nodes[0].address.clone();
    let bundle = Bundle::new(&[], viewer, nodes, looks);
    let titles: Vec<&str> = bundle.findings.iter().map(|f| f.title.as_str()).collect();
    assert!(
        titles
            .iter()
            .any(|t| t.starts_with("node-3 is much slower")),
        "{titles:?}"
    );
}

#[test]
fn lines_that_may_show_requests_are_left_out() {
    let cluster = fixture::healthy().cluster;
    let mut nodes = answers(&cluster);
    let line = |level| LogLine {
        number: 1,
        timestamp: fixture::utc(),
        level,
        text: format!("{level:?}"),
    };
    nodes[0].log = Some(LogResponse {
        node_id: fixture::id("node-1"),
        generation: 1,
        lines: [
            LogLevel::Error,
            LogLevel::Info,
            LogLevel::Debug,
            LogLevel::Trace,
        ]
        .map(line)
        .into(),
    });
    let viewer = nodes[0].address.clone();
    let bundle = Bundle::new(&[], viewer, nodes, looks(&cluster));
    let lines = &bundle.nodes[0].log.as_ref().expect("kept").lines;
    let left: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
    assert_eq!(left, ["Error", "Info"]);
}

#[test]
fn a_damaged_file_is_refused() {
    let file = bundle_of(&fixture::one_dead().cluster)
        .encode()
        .expect("a file");
    for length in [3, 20, file.len() / 2, file.len() - 1] {
        let why = Bundle::decode(&file[..length]).expect_err("cut off");
        assert!(why.to_string().contains("cut off"), "{length}: {why:#}");
    }
    for at in (20..file.len()).step_by(file.len() / 7) {
        let mut file = file.clone();
        file[at] ^= 0x10;
        assert!(Bundle::decode(&*file).is_err(), "byte {at}");
    }
}

#[tokio::test]
async fn a_node_counts_once_however_its_address_is_spelled() {
    let view = answers(&fixture::healthy().cluster).remove(0).cluster;
    let mut member = view.expect("a view");
    for listed in member.members.cluster_members.values_mut() {
        listed.address = fake_node::nobody();
    }
    let mut stranger = member.clone();
    stranger.status.cluster.cluster_id = crate::fixture::merge::OTHER.to_owned();
    let mut nodes = Vec::new();
    for view in [member.clone(), member, stranger] {
        nodes.push(FakeNode::start(move |_, _| ok(&view)).await);
    }
    let endpoints: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
    for (named, count) in [(1, 3), (2, 3), (3, 4)] {
        let client = fixture::client(&endpoints[..named]);
        let recorder = recorder::Recorder::find_nodes(&client).await;
        assert_eq!(recorder.expect("they answer").node_count(), count);
    }
}

#[test]
fn the_answers_of_a_node_are_kept_once() {
    let view = answers(&fixture::healthy().cluster).remove(0).cluster;
    let at = |address: &str, answered: bool| NodeAnswers {
        address: address.to_owned(),
        cluster: view.clone().filter(|_| answered),
        ..NodeAnswers::default()
    };
    for (viewer_answered, kept) in [(true, &["own:1"][..]), (false, &["a:1", "own:1"])] {
        let mut nodes = vec![
            at("a:1", true),
            at("own:1", viewer_answered),
            at("b:1", true),
        ];
        recorder::keep_each_once(&mut nodes, "own:1");
        let addresses: Vec<&str> = nodes.iter().map(|node| node.address.as_str()).collect();
        assert_eq!(addresses, kept);
    }
}

/// Bundles of earlier releases have all that such a node answered.
#[test]
fn the_log_of_a_foreign_node_is_not_shown_as_that_of_a_member() {
    let cluster = fixture::healthy().cluster;
    for (theirs, is_shown) in [(fixture::CLUSTER, true), (fixture::merge::OTHER, false)] {
        let mut nodes = answers(&cluster);
        let mut view = nodes[0].cluster.clone().expect("a view");
        view.status.node.id = fixture::id("node-3");
        view.status.cluster.cluster_id = theirs.to_owned();
        nodes[2].log = Some(LogResponse {
            node_id: view.status.node.id.clone(),
            generation: 1,
            lines: Vec::new(),
        });
        nodes[2].cluster = Some(view);
        let viewer = nodes[0].address.clone();
        let (shown, _) = Bundle::new(&[], viewer, nodes, looks(&cluster)).replay();
        assert_eq!(shown.logs.contains_key(&fixture::id("node-3")), is_shown);
    }
}
