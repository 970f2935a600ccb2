//! A bundle: what all nodes of a cluster answered at one moment, in a file for a colleague.
//!
//! It has the answers of the nodes, not the state of a console. To open it, the console applies them as if they came
//! from a connection, with the clock of that moment. So the screens need no code for files.

mod file;
pub mod recorder;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jiff::Timestamp;
use ringmaster_shared::{
    api::{
        contents::SizesResponse,
        figures::FiguresResponse,
        history::HistoryResponse,
        log::{LogLevel, LogResponse},
        membership::ObservationsResponse,
        ring::ClusterResponse,
        top::TopResponse,
    },
    event::Event,
};
use serde::{Deserialize, Serialize};

use crate::{
    cluster::{
        Arrival, Cluster, LinkView, NodeReport, ROUND_INTERVAL_MS, Report, target::members_of,
    },
    doctor::{Finding, diagnose, verdict::Verdict},
};

/// Increased when consoles that know only the previous format could not read a file.
const FORMAT: u32 = 1;

/// The findings come first, for readers without the console.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Bundle {
    format: u32,
    /// Version of the console that wrote it.
    written_by: String,
    pub time: Timestamp,
    pub cluster_id: String,
    /// Follows from the answers, as the findings do.
    #[serde(skip_deserializing)]
    pub verdict: Option<Verdict>,
    #[serde(skip_deserializing)]
    pub findings: Vec<Finding>,
    endpoints: Vec<String>,
    /// Address of the node whose view the screens show.
    viewer: String,
    nodes: Vec<NodeAnswers>,
    /// Once a second, oldest first: only time shows which nodes are slow.
    looks: Vec<Look>,
}

/// The answers of a node, named like the routes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeAnswers {
    pub address: String,
    /// Why it did not answer a route.
    pub missing: BTreeMap<String, String>,
    pub cluster: Option<ClusterResponse>,
    /// Only of the viewer, which asks all members.
    pub observations: Option<ObservationsResponse>,
    /// Only of the viewer, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub figures: Option<FiguresResponse>,
    /// Only of the viewer, and only on request: these two contain the names of keys, which may be secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top: Option<TopResponse>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sizes: Option<SizesResponse>,
    pub events: Vec<Event>,
    pub history: Option<HistoryResponse>,
    pub log: Option<LogResponse>,
    pub metrics: Option<String>,
}

/// One status request to each node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Look {
    /// Since the first one.
    pub ms: u32,
    pub time: Timestamp,
    pub answers: Vec<NodeReport>,
}

impl Bundle {
    /// `viewer` is the address of one of the nodes. There is at least one look.
    pub fn new(
        endpoints: &[String],
        viewer: String,
        mut nodes: Vec<NodeAnswers>,
        looks: Vec<Look>,
    ) -> Self {
        for log in nodes.iter_mut().filter_map(|node| node.log.as_mut()) {
            // the others may show requests
            log.lines.retain(|line| line.level <= LogLevel::Info);
        }
        let mut bundle = Self {
            format: FORMAT,
            written_by: env!("CARGO_PKG_VERSION").to_owned(),
            time: looks.last().map_or(Timestamp::UNIX_EPOCH, |look| look.time),
            cluster_id: String::new(),
            verdict: None,
            findings: Vec::new(),
            endpoints: endpoints.to_vec(),
            viewer,
            nodes,
            looks,
        };
        let (cluster, Arrival { now_ms, utc }) = bundle.replay();
        let status = cluster.status.as_ref().map(|s| &s.value.cluster);
        bundle.cluster_id = status.map_or(String::new(), |s| s.cluster_id.clone());
        bundle.findings = diagnose(&cluster, &bundle.link(), now_ms, utc);
        bundle.verdict = Verdict::of(&cluster, &bundle.findings, now_ms);
        bundle
    }

    /// The nodes that do not answer, with the reason.
    pub fn silent(&self) -> BTreeMap<String, String> {
        let answers = self.looks.last().into_iter().flat_map(|look| &look.answers);
        let silent = answers.filter_map(|answer| {
            let why = answer.result.as_ref().err()?.clone();
            Some((answer.address.clone(), why))
        });
        silent.collect()
    }

    /// The reports with key names that were requested but not received, with the reason.
    pub fn missing_key_names(&self) -> impl Iterator<Item = (&String, &String)> {
        let missing = self.nodes.iter().flat_map(|node| &node.missing);
        missing.filter(|(route, _)| ["top", "sizes"].contains(&route.as_str()))
    }

    /// The knowledge of a console that watched the cluster, and the moment of the last look.
    pub fn replay(&self) -> (Cluster, Arrival) {
        let mut cluster = Cluster::default();
        let mut at = Arrival {
            now_ms: 0,
            utc: self.time,
        };
        let viewer = self.nodes.iter().find(|node| node.address == self.viewer);
        let view = viewer.and_then(|node| node.cluster.as_ref());
        // the events, history and log of a foreign node with a member's ID would count as that member's
        let members = view.map_or_else(Vec::new, |view| members_of(&view.ring, &view.members));
        let is_namesake = |own: &ClusterResponse| {
            let mut named = members.iter().filter(|m| m.id == own.status.node.id);
            named.any(|member| member.check(&own.status).is_err())
        };
        let mut nodes: Vec<_> = self.nodes.iter().collect();
        nodes.retain(|node| !node.cluster.as_ref().is_some_and(is_namesake));
        for node in &nodes {
            cluster.apply(Report::Events(node.events.clone()), at);
        }
        for look in &self.looks {
            at = Arrival {
                now_ms: look.ms.into(),
                utc: look.time,
            };
            cluster.apply_round(view, look.answers.clone(), at);
            cluster.sample(at);
        }
        if let Some(observations) = viewer.and_then(|node| node.observations.clone()) {
            let report = Report::Observations {
                observations: Box::new(observations),
                interval_ms: ROUND_INTERVAL_MS,
            };
            cluster.apply(report, at);
        }
        if let Some(figures) = viewer.and_then(|node| node.figures.clone()) {
            let report = Report::Figures {
                figures: Box::new(figures),
                interval_ms: ROUND_INTERVAL_MS,
            };
            cluster.apply(report, at);
        }
        if let Some(top) = viewer.and_then(|node| node.top.clone()) {
            cluster.apply(Report::Top(Box::new(top)), at);
        }
        if let Some(sizes) = viewer.and_then(|node| node.sizes.clone()) {
            cluster.apply(Report::Sizes(Box::new(sizes)), at);
        }
        for history in nodes.iter().filter_map(|node| node.history.clone()) {
            cluster.apply(Report::History(Box::new(history)), at);
        }
        for log in nodes.iter().filter_map(|node| node.log.clone()) {
            cluster.apply(Report::Log(log.node_id.clone(), Ok(log)), at);
        }
        (cluster, at)
    }

    /// The connection of a console that shows this bundle.
    pub fn link(&self) -> LinkView {
        LinkView {
            is_file: true,
            ..LinkView::without_feed(self.viewer.clone(), &self.endpoints)
        }
    }
}
