//! What is known of one node, as labelled lines: its problems first.

use std::{collections::VecDeque, time::Duration};

use jiff::Timestamp;
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::{
        NodeRecord,
        members::{is_unseen, reason_for_status},
    },
    format,
};
use ringmaster_shared::{
    api::{health::StatusResponse, membership::MemberInfo},
    member::{Lifecycle, MemberStatus},
};

use crate::tui::{
    context::rows::MemberRow,
    theme::Tone,
    view::View,
    widget::{self, Rows, spark},
};

const LABEL_WIDTH: usize = 14;
/// The most lines of a problem among the main facts.
const PROBLEM_LINES: usize = 2;
/// Samples in a sparkline.
const SPARK_WIDTH: usize = 24;

struct Fact {
    label: &'static str,
    text: String,
    tone: Option<Tone>,
}

/// What the console knows of a node, from its several sources.
struct Node<'a> {
    view: &'a View<'a>,
    row: &'a MemberRow,
    /// From gossip.
    info: Option<&'a MemberInfo>,
    /// From its own answers; the status is the last one, also if it is silent.
    record: Option<&'a NodeRecord>,
    status: Option<&'a StatusResponse>,
}

fn fact(label: &'static str, text: impl Into<Option<String>>) -> Option<Fact> {
    Some(Fact {
        label,
        text: format::printable(&text.into()?),
        tone: None,
    })
}

fn toned(tone: Tone, fact: Option<Fact>) -> Option<Fact> {
    let tone = Some(tone);
    fact.map(|fact| Fact { tone, ..fact })
}

/// The problems and the few facts that the table lacks, as many as fit.
pub fn draw_main(view: &View, buf: &mut Buffer, area: Rect, row: &MemberRow) {
    let (theme, node, mut rows) = (&view.theme, Node::new(view, row), Rows::new(area));
    let width = usize::from(area.width);
    let is_down = row.load.is_none();
    // that a node which is down does not answer is no news
    let problems = node
        .problems()
        .into_iter()
        .filter(|fact| !is_down || fact.label != "REST");
    for problem in problems.take(2) {
        let tone = problem.tone.unwrap_or(Tone::Warn);
        let lines = widget::wrap(&problem.text, theme.ink(tone), width, 0, PROBLEM_LINES);
        rows.lines(buf, lines);
    }
    for fact in node.main() {
        let style = fact.tone.map_or(theme.plain(), |tone| theme.style(tone));
        let room = width.saturating_sub(fact.label.len() + 1);
        let value = widget::fit(Line::styled(fact.text, style), room);
        let label = Line::styled(fact.label, theme.quiet());
        widget::draw_ends(buf, rows.take(1), label, &value);
    }
}

/// All facts in lines of this width, with a blank line between their groups.
pub fn all(
    view: &View,
    row: &MemberRow,
    width: usize,
    start_command: Option<&str>,
) -> Vec<Line<'static>> {
    let (theme, node) = (&view.theme, Node::new(view, row));
    let room = width.saturating_sub(LABEL_WIDTH).max(1);
    let mut problems = node.problems();
    problems.extend(fact("Start (y)", start_command.map(str::to_owned)));
    let groups = [
        problems,
        node.membership(),
        node.process(),
        node.storage(),
        node.latencies(),
    ];
    let mut lines = Vec::new();
    for group in groups.into_iter().filter(|group| !group.is_empty()) {
        lines.extend((!lines.is_empty()).then(Line::default));
        for fact in group {
            let style = fact.tone.map_or(theme.plain(), |tone| theme.ink(tone));
            let label = Span::styled(format::left(fact.label, LABEL_WIDTH), theme.quiet());
            let parts = if format::width(&fact.text) <= room {
                vec![fact.text]
            } else {
                format::wrap(&fact.text, room, 0, usize::MAX)
            };
            lines.extend(widget::hanging(label, parts, style));
        }
    }
    lines
}

impl<'a> Node<'a> {
    fn new(view: &'a View<'a>, row: &'a MemberRow) -> Self {
        Self {
            view,
            row,
            info: view.cluster.member(&row.id),
            record: view.cluster.nodes.get(&row.id),
            status: view.cluster.last_status(&row.id),
        }
    }

    fn ago(&self, time: Timestamp) -> String {
        format::age(self.view.since(time))
    }

    /// Its status, while it answers.
    fn current(&self) -> Option<&'a StatusResponse> {
        self.status
            .filter(|_| self.record.is_some_and(|node| node.error.is_none()))
    }

    fn problems(&self) -> Vec<Fact> {
        let (view, row) = (self.view, self.row);
        let warning = |label, text: Option<String>| toned(Tone::Warn, fact(label, text));
        let is_dead = row.status == Some(MemberStatus::Dead);
        let reason = fact("Why", self.info.and_then(reason_for_status));
        let udp = match (row.own_udp_blocked_since, view.viewer()) {
            (Some(since), _) => Some(format!(
                "no UDP replies for {}; open its UDP port in both directions",
                self.ago(since)
            )),
            (None, Some(viewer)) if row.udp_blocked => Some(format!(
                "answers {viewer} over TCP only; is UDP blocked between them?"
            )),
            _ => None,
        };
        let storage = self.current().map(|status| &status.storage);
        let read_only = storage.filter(|storage| storage.read_only).map(|storage| {
            let why = storage.read_only_reason.as_deref();
            why.unwrap_or("the disk is nearly full").to_owned()
        });
        let gossip = self.current().and_then(|status| status.gossip.as_ref());
        let lag = gossip
            .filter(|gossip| gossip.health_score > 0)
            .map(|gossip| {
                let why = gossip.health_reasons.first().map_or("", String::as_str);
                format!("lag {}: {why}", gossip.health_score)
            });
        let error = view.cluster.error_of(&row.id).map(|error| {
            let lasts = Duration::from_millis(view.now_ms.saturating_sub(error.since_ms));
            format!("{}, for {}", error.message, format::age(lasts))
        });
        let waiting = self
            .current()
            .and_then(|status| status.node.waiting_for.as_ref());
        let all = [
            toned(if is_dead { Tone::Bad } else { Tone::Warn }, reason),
            warning("UDP", udp),
            warning("Read-only", read_only),
            warning(
                "State",
                waiting.map(|what| match self.row.lifecycle {
                    Some(Lifecycle::Draining) => what.clone(),
                    _ => format!("waits for {what}"),
                }),
            ),
            warning("Health", lag),
            toned(Tone::Bad, fact("REST", error)),
        ];
        let seeds = gossip
            .into_iter()
            .flat_map(|gossip| &gossip.seeds_unreachable);
        let seeds = seeds.map(|seed| warning("Seed", Some(format!("{seed} does not answer"))));
        all.into_iter().chain(seeds).flatten().collect()
    }

    fn hints_for_it(&self) -> Option<Fact> {
        match self.view.cluster.hints_for(&self.row.id) {
            0 => fact("Hints for it", "none".to_owned()),
            count => toned(Tone::Warn, fact("Hints for it", format::count(count))),
        }
    }

    fn cpu(&self) -> Option<Fact> {
        let share = self.row.current()?.cpu_share?;
        fact("CPU", format!("{:.0}% of a core", share * 100.0))
    }

    fn memory(&self) -> Option<Fact> {
        fact("Memory", format::bytes(self.row.current()?.memory_bytes?))
    }

    fn service(&self) -> Option<Fact> {
        let gossiped = || self.info?.process.as_ref()?.unit.clone();
        let own = self.status.and_then(|status| status.node.unit.clone());
        fact("Service", own.or_else(gossiped))
    }

    fn disk_sync(&self) -> Option<Fact> {
        let sync_us = self.row.current()?.sync_us?;
        fact("Disk sync", format!("{} ms", format::ms_from_us(sync_us)))
    }

    fn uptime(&self) -> Option<Fact> {
        fact("Up", format::age(Duration::from_secs(self.row.uptime_s?)))
    }

    fn main(&self) -> impl Iterator<Item = Fact> {
        let pid = self.status.map(|status| status.node.pid.to_string());
        let tombstones = self.current().map(|status| status.storage.tombstones);
        let heard = self.info.filter(|info| !is_unseen(info));
        let epoch = heard.map(|info| info.ring_epoch.to_string());
        let all = [
            self.cpu(),
            self.memory(),
            self.hints_for_it(),
            self.service(),
            fact("Process", pid),
            self.disk_sync(),
            self.redis_port(),
            fact("Zone", self.row.zone.clone()),
            fact("Tombstones", tombstones.map(format::count)),
            fact("Ring epoch", epoch),
        ];
        all.into_iter().flatten()
    }

    fn membership(&self) -> Vec<Fact> {
        let (row, info) = (self.row, self.info);
        let since = row
            .state_since()
            .map(|since| format!(" for {}", self.ago(since)));
        let own_view = self.status.map(|status| {
            let (nodes, digest) = (&status.replication, &status.cluster.membership_digest);
            format!(
                "{} of {} alive, digest {digest}",
                nodes.alive_nodes, nodes.total_nodes
            )
        });
        let state = format!("{}{}", self.view.mark(row).word, since.unwrap_or_default());
        let health = (row.health == Some(0)).then(|| "ok, responds in time".to_owned());
        let info = info.filter(|info| !is_unseen(info));
        let generation = info.map(|i| format!("{}, incarnation {}", i.generation, i.incarnation));
        let ring = info.map(|i| format!("epoch {}, digest {}", i.ring_epoch, i.ring_digest));
        let all = [
            fact("State", state),
            fact("Address", format!("{}, zone {}", row.address, row.zone)),
            fact("Health", health),
            fact("Generation", generation),
            fact("Ring", ring),
            fact("Own view", own_view),
        ];
        all.into_iter().flatten().collect()
    }

    fn process(&self) -> Vec<Fact> {
        let process = self.status.map(|status| {
            let node = &status.node;
            format!(
                "pid {}, version {} ({})",
                node.pid, node.version, node.commit
            )
        });
        let all = [
            fact("Process", process),
            self.redis_port(),
            self.service(),
            self.uptime(),
            self.cpu(),
            self.memory(),
        ];
        all.into_iter().flatten().collect()
    }

    fn redis_port(&self) -> Option<Fact> {
        fact("Redis port", self.status?.node.redis_port?.to_string())
    }

    fn storage(&self) -> Vec<Fact> {
        let Some(storage) = self.status.map(|status| &status.storage) else {
            return self.hints_for_it().into_iter().collect();
        };
        let listed = |each: Vec<String>| (!each.is_empty()).then(|| each.join(", "));
        let free = storage
            .disk_free_bytes
            .map(|bytes| format!(", {} free", format::bytes(bytes)));
        let size = format!(
            "{}, {}, {} on disk{}",
            format::plural(storage.key_count as usize, "key"),
            format::plural(storage.tombstones as usize, "tombstone"),
            format::bytes(storage.bytes_on_disk),
            free.unwrap_or_default()
        );
        let hints = storage.hints_owed.iter().filter(|(_, count)| **count > 0);
        let hints = hints.map(|(target, count)| format!("{} for {target}", format::count(*count)));
        let dirty = storage
            .dirty_partitions
            .iter()
            .filter(|(_, count)| **count > 0);
        let dirty = dirty.map(|(with, count)| {
            format!(
                "{} with {with}",
                format::plural(*count as usize, "partition")
            )
        });
        let blocking = &storage.tombstones_wait_for;
        let all = [
            fact("Storage", size),
            self.disk_sync(),
            self.hints_for_it(),
            fact(
                "Its hints",
                listed(hints.collect()).unwrap_or("none pending".to_owned()),
            ),
            fact("To repair", listed(dirty.collect())),
            fact(
                "Tombstones",
                (!blocking.is_empty()).then(|| format!("GC waits for {}", format::names(blocking))),
            ),
        ];
        all.into_iter().flatten().collect()
    }

    /// The latest round trips, as the other nodes and this console measure them.
    fn latencies(&self) -> Vec<Fact> {
        let Some(node) = self.record else {
            return Vec::new();
        };
        let line = |label, samples: &VecDeque<Option<u64>>, per_ms: f64| {
            let latest = samples.range(samples.len().saturating_sub(SPARK_WIDTH)..);
            let millis: Vec<Option<f64>> = latest
                .map(|sample| Some((*sample)? as f64 / per_ms))
                .collect();
            let last = (*millis.last()?)?;
            let top = millis.iter().flatten().copied().fold(10.0, f64::max);
            let spark = spark::line(&millis, top, &self.view.theme);
            fact(label, format!("{last:.1} ms {spark}"))
        };
        let all = [
            line("From peers", &node.peer_us, 1_000.0),
            line("From console", &node.rtts, 1.0),
        ];
        all.into_iter().flatten().collect()
    }
}
