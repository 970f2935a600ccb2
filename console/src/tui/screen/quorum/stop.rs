//! In words: whether a node or a zone may stop, and the answer for the whole cluster.

use ratatui::text::{Line, Span};
use ringmaster_ops::{cluster::reach::StopEffect, format};

use crate::tui::{
    theme::{Mark, Tone},
    view::{
        View,
        ring_view::{Copies, Member, Zone},
    },
};

/// More nodes that may stop are counted, not named.
const NAMES_MAX: usize = 3;
const KEYS_NEED_IT: [&str; 2] = [" of keys need it", " need it"];

/// The effect of one more stop.
pub struct Stop {
    pub mark: Mark,
    /// It does not count already; the mark is its state.
    pub is_down: bool,
    /// The share of the keys that need it.
    pub share: Option<String>,
    /// What follows the share, in ever shorter words.
    reasons: Vec<String>,
}

impl Stop {
    pub fn of_member(view: &View, member: &Member) -> Self {
        let effect = Self::of(view, member.stop);
        let row = view.member(&member.id);
        let Some(row) = row.filter(|_| !member.is_up && is_known(view)) else {
            return effect;
        };
        let mark = match view.mark(row) {
            // gossip considers it alive, but requests do not reach it
            mark if mark.tone == Tone::Good => view.theme.mark(Tone::Warn, "not reached"),
            mark => mark,
        };
        let since = row.state_since().filter(|_| mark == view.mark(row));
        let age = since.map(|t| format::age_short(format::between(t, view.utc)));
        let states = age.map(|age| format!("{} for {age}", mark.word));
        let states = states.into_iter().chain([mark.word.to_owned()]);
        // a node that is cut off still serves its own clients
        let needed = effect
            .share
            .map(|share| format!("{}; {share} need it", mark.word));
        Self {
            mark,
            is_down: true,
            share: None,
            reasons: needed.into_iter().chain(states).collect(),
        }
    }

    pub fn of_zone(view: &View, zone: &Zone) -> Self {
        let members = &view.ring.members[zone.members.clone()];
        if !is_known(view) || members.iter().any(|member| member.is_up) {
            return Self::of(view, zone.stop);
        }
        let glyph = view.theme.glyphs.bad;
        Self::new(glyph, "is down", Tone::Bad, &["none of its nodes counts"])
    }

    fn of(view: &View, effect: StopEffect) -> Self {
        let (glyphs, ring, lost) = (&view.theme.glyphs, &view.ring, effect.lost);
        let needed = |partitions: u16, reasons| Self {
            share: Some(ring.share(partitions.into())),
            ..Self::new(glyphs.warn, "must stay", Tone::Warn, reasons)
        };
        let safe = |reasons| Self::new(glyphs.done, "may stop", Tone::Good, reasons);
        match ring.count(Copies::NoQuorum) {
            _ if !is_known(view) => Self::new("?", "not known", Tone::Quiet, &[]),
            _ if lost.all > 0 => needed(lost.partitions(), &KEYS_NEED_IT),
            _ if lost.writes > 0 => needed(lost.writes, &[" of writes need it", " need it"]),
            all if all == ring.parts.len() => {
                let reasons = ["no key works now", "no key works"];
                Self::new(glyphs.pending, "no change", Tone::Quiet, &reasons)
            }
            _ if effect.needed > 0 => needed(effect.needed, &KEYS_NEED_IT),
            _ if effect.leaves_only_drained => Self::new(
                glyphs.warn,
                "must stay",
                Tone::Warn,
                &["the others are drained", "others drained"],
            ),
            0 if ring.read_only == 0 && view.caveat().is_none() => {
                safe(&["all keys still work", "all keys work"])
            }
            _ => safe(&["no more keys fail", "no more fail"]),
        }
    }

    fn new(glyph: &'static str, word: &'static str, tone: Tone, reasons: &[&str]) -> Self {
        Self {
            mark: Mark { glyph, word, tone },
            is_down: false,
            share: None,
            reasons: reasons.iter().map(|reason| (*reason).to_owned()).collect(),
        }
    }

    /// `▲ must stay`
    pub fn verdict(&self, view: &View) -> Span<'static> {
        let text = format!("{} {}", self.mark.glyph, self.mark.word);
        Span::styled(text, view.theme.strong(self.mark.tone))
    }

    /// `11% of keys need it`, or fewer words if `room` is less.
    pub fn reason(&self, view: &View, room: usize) -> Line<'static> {
        let share = self.share.clone().unwrap_or_default();
        let fits = |reason: &&String| share.len() + format::width(reason) <= room;
        let reason = self.reasons.iter().find(fits).or(self.reasons.last());
        let reason = Span::styled(reason.cloned().unwrap_or_default(), view.theme.quiet());
        Line::from(vec![Span::raw(share), reason])
    }
}

/// Whether the console knows which replicas count, or knew it when the last node answered.
pub fn is_known(view: &View) -> bool {
    !view.ring.is_empty() && view.standing.level.has_counts()
}

/// `Only node-4 and node-6 may stop.`, and the reason. Names are left out if they need more than `room` cells.
pub fn answer(view: &View, room: usize) -> (Line<'static>, String) {
    let (theme, ring) = (&view.theme, &view.ring);
    let said =
        |text: &str, tone: Tone| Line::from(Span::styled(text.to_owned(), theme.strong(tone)));
    if !is_known(view) {
        return (said("Not known.", Tone::Busy), view.standing.sentence(room));
    }
    let safe: Vec<&Member> = ring.members.iter().filter(|m| m.may_stop()).collect();
    let up = ring.members.iter().filter(|member| member.is_up).count();
    let lost = ring.count(Copies::NoQuorum);
    let (answer, reason) = match safe.len() {
        _ if lost == ring.parts.len() => (
            said("No key has a quorum.", Tone::Bad),
            "Nodes have to return before any key works.",
        ),
        _ if view.cluster.is_all_drained() => (
            said("No node answers clients.", Tone::Bad),
            "Resume a drained node.",
        ),
        0 => (
            said("No node may stop.", Tone::Warn),
            "Each one holds keys that have no copy to spare.",
        ),
        all if all == up => {
            let is_safe = |zone: &Zone| zone.stop.is_safe();
            let reason = match (ring.has_zones(), ring.zones.iter().all(is_safe)) {
                _ if lost > 0 || ring.read_only > 0 || view.caveat().is_some() => {
                    "No more keys would fail than do now."
                }
                (true, true) => "So may one whole zone: every key has a copy to spare.",
                (true, false) => "Not every zone may: some keys need more than one of its nodes.",
                (false, _) => "Every key has a copy to spare.",
            };
            let answer = format!("{} may stop.", format::capitalised(&ring.any_nodes()));
            (said(&answer, Tone::Good), reason)
        }
        _ if ring.members.iter().any(|m| m.stop.leaves_only_drained) => {
            (only(view, &safe, up, room), "Only one node is not drained.")
        }
        _ => (
            only(view, &safe, up, room),
            "Each other node holds keys that have no copy to spare.",
        ),
    };
    let reason = match view.cluster.few_copies() {
        _ if view.standing.level.is_outdated() => "That is the last known state.".to_owned(),
        Some(copies) if lost == 0 => {
            format!("Every key has {copies}: the ring has no more members.")
        }
        _ => reason.to_owned(),
    };
    (answer, reason)
}

fn only(view: &View, safe: &[&Member], up: usize, room: usize) -> Line<'static> {
    let bold = |text: &str| Span::styled(text.to_owned(), view.theme.bold());
    let good = |text: String| Span::styled(text, view.theme.strong(Tone::Good));
    let mut line = Line::from(bold("Only "));
    for (at, member) in safe.iter().enumerate() {
        line.push_span(good(member.id.to_string()));
        line.push_span(bold(match safe.len() - at {
            1 => " may stop.",
            2 => " and ",
            _ => ", ",
        }));
    }
    if safe.len() <= NAMES_MAX && line.width() <= room {
        return line;
    }
    let some = good(format!("{} of {up} nodes", safe.len()));
    Line::from(vec![bold("Only "), some, bold(" may stop.")])
}
