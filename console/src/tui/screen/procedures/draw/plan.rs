//! The plan of a ring change: its words, and the partitions of each node now and after.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::{change::ChangeVerb, natural},
    format,
    operations::progress::StepState,
};
use ringmaster_shared::{
    api::ring::{PlanResponse, PlannedShare},
    id::NodeId,
};

use super::{
    Page,
    text::{self, Lines},
};
use crate::tui::{
    action::Action,
    keymap::{BACK, MOVE},
    panel::{Panel, events},
    screen::procedures::{
        TEXT,
        ring_change::{self, ShownPlan},
    },
    theme::Tone,
    view::View,
    widget::{Rows, bar, cells},
};

/// The bars keep this width; columns give way to them.
const BAR_MIN: usize = 12;
const ZONE_MAX: usize = 12;

pub fn draw(page: Page, buf: &mut Buffer, planned: &ShownPlan) {
    let view = page.view;
    let lines = lines(page, planned);
    let (total, gap) = (lines.len(), usize::from(!page.is_compact()));
    let [top, lower] = page.split(cells(total + 2 + gap));
    let age = format::age(view.ctx.elapsed(planned.received_ms));
    let plan = planned.result.as_ref().ok();
    let base = plan.map_or(String::new(), |p| format!(" at epoch {}", p.base_epoch));
    let status = if planned.in_doubt {
        "outcome unknown"
    } else {
        "not started"
    };
    let figure = match page.area.width {
        ..80 => status.to_owned(),
        _ => format!("{status}; planned {age} ago{base}"),
    };
    let enter = if ring_change::can_apply_plan(page.state, view.ctx) {
        "apply"
    } else {
        "plan again"
    };
    let keys = [Action::Enter.hint(enter), MOVE, BACK];
    let panel =
        Panel::new(ChangeVerb::of(&planned.change).title()).figure(text::asked_or(page, &figure));
    let inside = panel
        .focused(true)
        .keys(&keys)
        .scrolls(TEXT)
        .draw(view, buf, top);
    // the keys scroll the words if those do not fit, and else the nodes
    let words_scroll = total > usize::from(inside.text.height);
    if words_scroll {
        text::draw_scrolled(page, buf, inside, page.padded(inside), &lines);
    } else {
        Rows::new(page.padded(inside)).lines(buf, lines);
    }
    // an impossible change has no target table to compare
    match plan.filter(|plan| plan.partitions_moved > 0 || plan.obstacles.is_empty()) {
        Some(plan) => draw_shares(page, buf, lower, plan, !words_scroll),
        None => events::draw(view, buf, lower),
    }
}

fn lines(page: Page, planned: &ShownPlan) -> Lines {
    let (view, theme, width) = (page.view, &page.view.theme, page.text_width());
    let mut lines = Vec::new();
    if !page.is_compact() {
        let phases = text::phases(page, "Copy", 0, StepState::Running);
        lines.extend([Line::default(), phases, Line::default()]);
    }
    let plan = match &planned.result {
        Ok(plan) => plan,
        Err(why) => {
            lines.extend(text::sentence(theme, Tone::Bad, why, width));
            lines.push(Line::styled("Enter plans again.", theme.quiet()));
            return lines;
        }
    };
    if let Some(note) = &planned.note {
        lines.extend(text::sentence(theme, Tone::Warn, note, width));
    }
    lines.extend(text::wrapped(&plan.summary, width, theme.bold()));
    for risk in &plan.risks {
        lines.extend(text::sentence(theme, Tone::Warn, risk, width));
    }
    lines.extend(verdict(view, plan, width));
    lines
}

/// Whether the plan can be applied, or why not.
fn verdict(view: &View, plan: &PlanResponse, width: u16) -> Lines {
    let theme = &view.theme;
    let epoch = view.ctx.cluster.ring.as_ref().map(|r| r.value.epoch);
    let bad = |why: &String| text::sentence(theme, Tone::Bad, why, width);
    let mut lines: Lines = plan.obstacles.iter().flat_map(bad).collect();
    if let Some(now) = epoch.filter(|epoch| *epoch != plan.base_epoch) {
        lines.extend(bad(&format!(
            "The ring has moved on to epoch {now}; Enter plans again."
        )));
    }
    if view.ctx.read_only {
        let note = "This console is read-only: it can show a plan, but not apply it.";
        lines.extend(text::wrapped(note, width, theme.quiet()));
    }
    if lines.is_empty() {
        let ready = format!("{} Ready to apply.", theme.glyphs.good);
        lines.push(Line::styled(ready, theme.strong(Tone::Good)));
    }
    lines
}

/// A node in a plan.
struct Share<'a> {
    id: &'a NodeId,
    before: Option<&'a PlannedShare>,
    after: Option<&'a PlannedShare>,
    /// The partitions that it copies.
    copies: usize,
}

impl Share<'_> {
    fn role(&self) -> &'static str {
        match (self.before, self.after) {
            (Some(_), None) => "leaves",
            (None, Some(_)) => "joins",
            _ => "",
        }
    }

    fn zone(&self) -> String {
        let share = self.before.or(self.after);
        share.map_or(String::new(), |share| format::printable(&share.zone))
    }

    /// Now and after.
    fn counts(&self, count: fn(&PlannedShare) -> usize) -> [usize; 2] {
        [self.before, self.after].map(|share| share.map_or(0, count))
    }
}

/// The nodes that join or leave come first.
fn shares(plan: &PlanResponse) -> Vec<Share<'_>> {
    let named = plan.before.iter().chain(&plan.after).map(|s| &s.node_id);
    let mut ids: Vec<&NodeId> = plan.members.iter().chain(named).collect();
    ids.sort_by(|a, b| natural(a, b).then_with(|| a.cmp(b)));
    ids.dedup();
    let share = |id| Share {
        id,
        before: plan.before.iter().find(|s| s.node_id == *id),
        after: plan.after.iter().find(|s| s.node_id == *id),
        copies: plan.copies.get(id).copied().unwrap_or(0),
    };
    let mut shares: Vec<Share> = ids.into_iter().map(share).collect();
    shares.sort_by_key(|share| share.role().is_empty());
    shares
}

fn draw_shares(page: Page, buf: &mut Buffer, area: Rect, plan: &PlanResponse, scrolls: bool) {
    let (view, theme) = (page.view, &page.view.theme);
    let panel = Panel::new("Nodes").figure("partitions now → after");
    let coming = if theme.is_ascii() { "." } else { "·" };
    let panel = panel.note(format!("■ kept  {coming} to copy  □ dropped"));
    let inside = panel.scrolls(TEXT).draw(view, buf, area);
    let shares = shares(plan);
    let (head, mut lines) = share_lines(view, &shares, inside.text.width.into());
    let mut rows = Rows::new(inside.text);
    rows.line(buf, &head);
    if 2 * lines.len() <= usize::from(rows.left()) {
        lines = lines
            .into_iter()
            .flat_map(|line| [Line::default(), line])
            .collect();
    }
    if scrolls {
        text::draw_scrolled(page, buf, inside, rows.rest(), &lines);
    } else {
        inside.scrolled(view, buf, rows.rest(), &lines, 0);
    }
}

/// The heads of the columns, and a row for each node.
fn share_lines(view: &View, shares: &[Share], width: usize) -> (Line<'static>, Lines) {
    let theme = &view.theme;
    let widest = |of: fn(&Share) -> usize| shares.iter().map(of).max().unwrap_or(0);
    let most = widest(|s| s.counts(|s| s.replicas).into_iter().max().unwrap_or(0));
    let digits = most.to_string().len().max(3);
    let name = view
        .name_width(shares.iter().map(|s| s.id), width / 4)
        .max("NODE".len());
    let role = widest(|s| s.role().len() + usize::from(!s.role().is_empty()));
    let zone = widest(|s| format::width(&s.zone())).clamp(4, ZONE_MAX);
    let has_zones = shares.windows(2).any(|two| two[0].zone() != two[1].zone());
    let pair = 2 * digits + 3;
    let mut bar = width.saturating_sub(name + role + 1 + (pair + 1) + "  COPIES".len());
    let mut fits = |column: usize| {
        let fits = bar >= BAR_MIN + column;
        bar -= if fits { column } else { 0 };
        fits
    };
    let (has_primary, has_zone) = (fits(pair + 2), has_zones && fits(zone + 2));
    let others = |primary: &str, copies: &str, of_zone: &str| {
        let primary = has_primary.then(|| format!("  {}", format::right(primary, pair)));
        let of_zone = has_zone.then(|| format!("  {}", format::left(of_zone, zone)));
        let [primary, of_zone] = [primary, of_zone].map(Option::unwrap_or_default);
        Span::styled(format!("{primary}  {copies:>6}{of_zone}"), theme.quiet())
    };
    let lead = format::left("NODE", name + role + 1 + bar + 1);
    let head = Line::from(vec![
        Span::styled(lead + &format::right("REPLICAS", pair), theme.quiet()),
        others("PRIMARY", "COPIES", "ZONE"),
    ]);
    let row = |share: &Share| {
        let [now, after] = share.counts(|s| s.replicas);
        let [first_now, first_after] = share.counts(|s| s.primaries);
        let mut line = Line::from(vec![
            view.name_column(share.id, name, 1),
            Span::styled(format::left(share.role(), role), theme.bold()),
        ]);
        let color = theme.node(view.color(share.id));
        line.extend(bar::change([now, after, most], bar, color, theme));
        let gap = " ".repeat((name + role + 1 + bar + 1).saturating_sub(line.width()));
        let primary = format!("{first_now:>digits$} → {first_after:>digits$}");
        line.extend([
            Span::styled(format!("{gap}{now:>digits$} → "), theme.quiet()),
            Span::styled(format!("{after:>digits$}"), theme.bold()),
            others(&primary, &share.copies.to_string(), &share.zone()),
        ]);
        line
    };
    (head, shares.iter().map(row).collect())
}
