//! How the cluster is, in a word and a sentence: the headline of every screen, and the centre of the ring.

use std::time::Duration;

use ringmaster_ops::{
    cluster::LinkState,
    doctor::{Finding, code::Code, verdict::Verdict},
    format,
    operations::progress::ProcedureKind,
};
use ringmaster_shared::{event::Severity, id::NodeId, member::Lifecycle};

use super::{View, ring_view::Copies, work};
use crate::tui::{context::rows::MemberRow, theme::Tone};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Level {
    Healthy,
    Settling,
    RollingRestart,
    /// From its first step to its last, whatever the nodes report in between.
    CleanRestart,
    /// The ring has fewer members than each key should have replicas, and no other problem.
    FewCopies,
    Degraded,
    NeedsAttention,
    NoWrites,
    PartlyDown,
    Unavailable,
    /// All running nodes are drained.
    Drained,
    /// There is no ring, or the connected node does not know the others.
    #[default]
    Unknown,
    /// No endpoint has answered since the start, and not all have failed.
    Connecting,
    /// The connection stands, but brings no data.
    Stale,
    Disconnected,
}

impl Level {
    pub fn tone(self) -> Tone {
        match self {
            Self::Healthy => Tone::Good,
            Self::Settling | Self::RollingRestart | Self::CleanRestart => Tone::Busy,
            Self::FewCopies | Self::Degraded | Self::Stale => Tone::Warn,
            Self::NeedsAttention
            | Self::NoWrites
            | Self::PartlyDown
            | Self::Unavailable
            | Self::Drained
            | Self::Disconnected => Tone::Bad,
            Self::Unknown | Self::Connecting => Tone::Quiet,
        }
    }

    pub fn word(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Settling => "settling",
            Self::RollingRestart | Self::CleanRestart => "restarting",
            Self::FewCopies => "few copies",
            Self::Degraded => "degraded",
            Self::NeedsAttention => "needs attention",
            Self::NoWrites => "no writes",
            Self::PartlyDown => "partly down",
            Self::Unavailable | Self::Drained => "unavailable",
            Self::Unknown => "health unknown",
            Self::Connecting => "connecting",
            Self::Stale => "stale",
            Self::Disconnected => "disconnected",
        }
    }

    /// Whether the effect matters more than its cause.
    fn is_outage(self) -> bool {
        self.tone() == Tone::Bad && self != Self::NeedsAttention
    }

    /// Whether the picture shows the past.
    pub fn is_outdated(self) -> bool {
        matches!(self, Self::Stale | Self::Disconnected)
    }

    /// Whether the console knows how many copies the keys have.
    pub fn is_known(self) -> bool {
        !self.is_outdated() && self.has_counts()
    }

    /// Whether it knows that, or knew it when the last node answered.
    pub fn has_counts(self) -> bool {
        !matches!(self, Self::Unknown | Self::Connecting | Self::CleanRestart)
    }

    /// The level during a restart. Any problem that it does not explain still shows.
    fn during(self, kind: ProcedureKind, view: &View) -> Self {
        let mut problems = view.problems().filter(|f| f.code != Code::RestartUnderWay);
        let is_worse = |f: &Finding| f.severity == Severity::Error || !f.absent.is_empty();
        match (kind, self) {
            (ProcedureKind::CleanRestart, _) if !problems.any(is_worse) => Self::CleanRestart,
            (
                ProcedureKind::RollingRestart,
                Self::Healthy | Self::Settling | Self::FewCopies | Self::Unknown,
            ) => Self::RollingRestart,
            _ => self,
        }
    }

    fn of(view: &View) -> Self {
        if view.ctx.link.is_connecting() {
            return Self::Connecting;
        }
        if view.ctx.link.state == LinkState::Disconnected {
            return Self::Disconnected;
        }
        if view
            .cluster
            .members
            .as_ref()
            .is_some_and(|known| known.is_stale(view.now_ms))
        {
            return Self::Stale;
        }
        match Verdict::of(view.cluster, &view.findings, view.now_ms) {
            None => Self::Unknown,
            Some(Verdict::Healthy) if view.cluster.few_copies().is_some() => Self::FewCopies,
            Some(Verdict::Healthy) => Self::Healthy,
            Some(Verdict::Settling) => Self::Settling,
            Some(Verdict::Degraded) => Self::Degraded,
            Some(Verdict::NeedsAttention) => Self::NeedsAttention,
            Some(Verdict::Unavailable) => match view.ring.count(Copies::NoQuorum) {
                all if all == view.ring.parts.len() => Self::Unavailable,
                _ if view.cluster.is_all_drained() => Self::Drained,
                0 => Self::NoWrites,
                _ => Self::PartlyDown,
            },
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    pub level: Level,
    /// Whether a running restart is the cause.
    pub is_restart: bool,
    /// What is the matter, without a full stop, in ever shorter words; empty if all is well.
    causes: Vec<String>,
    /// What that means for the keys, as a sentence, and in fewer words.
    effects: [String; 2],
}

impl Standing {
    pub(super) fn of(view: &View) -> Self {
        let level = Level::of(view);
        let level = work::restart_kind(view).map_or(level, |kind| level.during(kind, view));
        let is_explained = view.problems().next().is_none() || level == Level::CleanRestart;
        let restart = work::restart(view).filter(|_| is_explained);
        let is_restart = restart.is_some();
        let causes = match level {
            _ if is_restart => restart.into_iter().collect(),
            Level::Healthy | Level::FewCopies | Level::Connecting => Vec::new(),
            Level::Disconnected if !view.ctx.link.cluster_ids.others.is_empty() => {
                vec!["Only nodes of another cluster answer".to_owned()]
            }
            Level::Disconnected => match view.ctx.link.access_problem() {
                Some((title, _)) => vec![title.to_owned()],
                None => vec!["No node answers".to_owned()],
            },
            Level::Stale => vec!["The node sends no data".to_owned()],
            Level::Unknown => vec![match view.cluster.isolated_viewer(view.now_ms) {
                Some(viewer) => format!("{} does not see the other nodes", viewer.node.id),
                None => "No ring data received yet".to_owned(),
            }],
            Level::NeedsAttention if !view.sides.is_empty() => {
                vec![format!("The nodes form {} clusters", view.sides.len())]
            }
            _ => causes(view, level),
        };
        let caveat = view
            .caveat()
            .filter(|_| matches!(level, Level::Degraded | Level::NeedsAttention));
        let effect = caveat.clone().unwrap_or_else(|| effect(view, level));
        let brief = caveat
            .or_else(|| brief_effect(view, level))
            .unwrap_or(effect.clone());
        Self {
            level,
            is_restart,
            causes,
            effects: [effect, brief],
        }
    }

    /// In at most `room` cells. Names go before the share of the keys does.
    pub fn sentence(&self, room: usize) -> String {
        let [effect, brief] = &self.effects;
        let both = self
            .causes
            .iter()
            .flat_map(|cause| [effect, brief].map(|effect| format!("{cause}. {effect}")));
        let alone = match self.causes.last() {
            None => vec![effect.clone(), brief.clone()],
            Some(_) if self.level.is_outage() && !brief.is_empty() => vec![brief.clone()],
            Some(cause) => vec![format!("{cause}.")],
        };
        let all: Vec<String> = both
            .chain(alone)
            .map(|text| text.trim_end().to_owned())
            .collect();
        let fitting = all
            .iter()
            .find(|text| format::width(text) <= room)
            .or(all.last());
        format::truncate(fitting.map_or("", String::as_str), room, "…")
    }
}

fn causes(view: &View, level: Level) -> Vec<String> {
    let about_cluster = || {
        view.findings
            .iter()
            .filter(|f| !f.code.is_about_this_console())
    };
    let finding = match level {
        Level::Settling => about_cluster().find(|f| f.is_passing()),
        _ => about_cluster().next(),
    };
    let nodes = unwell(view, level);
    match level {
        Level::Settling => work::copying(view)
            .or_else(|| work::departure(view, finding?))
            .or(finding.map(|f| f.title.clone()))
            .into_iter()
            .collect(),
        _ if nodes.is_empty() || level == Level::NeedsAttention => {
            finding.map(|f| f.title.clone()).into_iter().collect()
        }
        _ => nodes,
    }
}

/// `node-3 and node-5 are dead`, and for less room `2 nodes are dead`. Empty if all members of the ring are well.
fn unwell(view: &View, level: Level) -> Vec<String> {
    let word = |row: &MemberRow| match (view.mark(row), row.lifecycle) {
        (mark, Some(Lifecycle::Draining)) if mark.tone == Tone::Busy => Some("drained"),
        (mark, Some(Lifecycle::Recovering)) if mark.tone == Tone::Busy && level.is_outage() => {
            Some("recovering")
        }
        (mark, _) if mark.word == "standby" => Some("in standby"),
        (mark, _) => matches!(mark.tone, Tone::Warn | Tone::Bad).then_some(mark.word),
    };
    let zones = view.cluster.zones_down();
    let mut groups: Vec<(&str, Vec<&NodeId>)> = Vec::new();
    for (word, id) in view
        .ring_members()
        .filter(|row| zones.iter().all(|(_, ids)| !ids.contains(&&row.id)))
        .filter_map(|row| Some((word(row)?, &row.id)))
    {
        match groups.iter_mut().find(|(known, _)| *known == word) {
            Some((_, ids)) => ids.push(id),
            None => groups.push((word, vec![id])),
        }
    }
    let text = |name: &dyn Fn(&NodeId) -> String, names_max: usize| {
        let each = groups.iter().map(|(word, ids)| match ids.as_slice() {
            [one] if names_max > 0 => format!("{} is {word}", name(one)),
            [one, other] if names_max > 1 => {
                format!("{} and {} are {word}", name(one), name(other))
            }
            _ => format!(
                "{} {word}",
                format::plural_of(ids.len(), "node is", "nodes are")
            ),
        });
        let zones = zones.iter().map(|(zone, _)| format!("Zone {zone} is down"));
        zones.chain(each).collect::<Vec<_>>().join(", ")
    };
    let short = |id: &NodeId| view.short_name(id);
    let mut texts = vec![
        text(&NodeId::to_string, 2),
        text(&short, 2),
        text(&short, 1),
        text(&short, 0),
    ];
    if groups.len() > 1 && zones.is_empty() {
        let all: usize = groups.iter().map(|(_, ids)| ids.len()).sum();
        texts.push(format!("{all} nodes are in trouble"));
    }
    texts.retain(|text| !text.is_empty());
    texts
}

fn brief_effect(view: &View, level: Level) -> Option<String> {
    let ring = &view.ring;
    Some(match (level, ring.worst()) {
        (Level::PartlyDown, _) => format!(
            "{} of keys are down.",
            ring.share(ring.count(Copies::NoQuorum))
        ),
        (Level::NoWrites, _) => format!("{} of keys take no writes.", ring.share(ring.read_only)),
        (Level::Degraded, Copies::Short) => format!(
            "{} have {}.",
            ring.share(ring.count(Copies::Short)),
            ring.label(Copies::Short)
        ),
        (Level::Settling | Level::RollingRestart | Level::NeedsAttention, _) => {
            "All keys are available.".to_owned()
        }
        (Level::CleanRestart, _) if !view.cluster.restart_refuses_requests(view.now_ms) => {
            "Requests wait.".to_owned()
        }
        (Level::CleanRestart, _) => "Requests are refused.".to_owned(),
        (Level::Healthy, _) => format!("All keys have {}.", ring.label(Copies::All)),
        _ => return None,
    })
}

fn effect(view: &View, level: Level) -> String {
    let ring = &view.ring;
    let keys = |partitions: usize| match partitions {
        all if all == ring.parts.len() => "All keys".to_owned(),
        some => format!("{} of keys", ring.share(some)),
    };
    let complete = format!("All keys have {}.", ring.label(Copies::All));
    match (level, ring.worst()) {
        (Level::Disconnected | Level::Stale, _) => match view.cluster.age_ms(view.now_ms) {
            Some(ms @ ..10_000) => format!("This picture is {} s old.", ms / 1000),
            Some(ms) => format!(
                "This picture is {} old.",
                format::age(Duration::from_millis(ms))
            ),
            None => String::new(),
        },
        (Level::Unknown | Level::Connecting, _) => String::new(),
        (Level::Drained, _) => "No node answers clients.".to_owned(),
        (Level::Unavailable, _) => "No key has a quorum.".to_owned(),
        (Level::PartlyDown, _) => format!(
            "{} cannot be read or written.",
            keys(ring.count(Copies::NoQuorum))
        ),
        (Level::NoWrites, _) => {
            let reads = if view.caveat().is_none() {
                "; all can be read"
            } else {
                ""
            };
            match ring.read_only {
                all if all == ring.parts.len() => format!("No key can be written{reads}."),
                some => format!("{} cannot be written{reads}.", keys(some)),
            }
        }
        (Level::NeedsAttention, _) => "Every key can still be read and written.".to_owned(),
        // a replica that is up may still lack hints or partitions
        (Level::Settling | Level::RollingRestart, _) => {
            "Every key can be read and written.".to_owned()
        }
        (Level::CleanRestart, _) if !view.cluster.restart_refuses_requests(view.now_ms) => {
            "Requests wait until a quorum is back.".to_owned()
        }
        (Level::CleanRestart, _) => "Requests are refused until a quorum is back.".to_owned(),
        (_, Copies::Short) => format!(
            "{} have only {}.",
            keys(ring.count(Copies::Short)),
            ring.label(Copies::Short)
        ),
        (Level::Healthy | Level::FewCopies, _) => {
            let copies = match view.cluster.few_copies() {
                Some(few) => format!("All keys have {few}."),
                None => complete,
            };
            let what = ring.may_fail();
            let comma = if what.contains(',') { "," } else { "" };
            format!("{copies} {}{comma} may fail.", format::capitalised(&what))
        }
        _ => complete,
    }
}

#[cfg(test)]
mod tests;
