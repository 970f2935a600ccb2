//! The overview in a split brain: each cluster with what it holds, and what their merge will do.

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_ops::{
    cluster::{side::Side, top::rate},
    format,
    operations::merge::EFFECTS,
};

use crate::tui::{
    action::{Action, ScreenId},
    panel::{Panel, sheet::paragraph},
    proposal,
    target::Target,
    theme::Tone,
    view::View,
    widget::{
        self, Rows, above, beside, cells,
        ring::{Band, Circle, Fill, Picture},
        table::{Column, INDENT, Table},
    },
};

/// The list in which a click finds a cluster.
pub const SIDES: &str = "sides";
/// With less room for each cluster, a table takes the place of the rings.
const WIDTH_MIN: u16 = 26;
const HEIGHT_MIN: u16 = 8;
const RADIUS_MIN: u16 = 6;
/// A ring with more members has no gaps between them.
const ARCS_MAX: usize = 12;
const UNKNOWN: &str = "–";

const COLUMNS: [Column; 8] = [
    Column::left("CLUSTER", 8, 0),
    Column::left("", 6, 0),
    Column::left("NODES", 6, 0).at_most(28),
    Column::right("KEYS", 4, 0),
    Column::right("LOCKS", 5, 3),
    Column::right("REQ/s", 5, 1),
    Column::right("CLIENTS", 7, 2),
    Column::right("UP", 3, 1),
];

/// `kept` is the index of the cluster that stays.
pub fn draw(view: &View, buf: &mut Buffer, area: Rect, sides: &[Side], kept: usize) {
    let text = consequences(view, sides, kept, usize::from(area.width.saturating_sub(4)));
    let [top, bottom] = above(
        area,
        area.height
            .saturating_sub(cells(text.len() + 2))
            .max(HEIGHT_MIN),
    );
    if top.width / cells(sides.len()) >= WIDTH_MIN {
        let mut rest = top;
        for (n, side) in sides.iter().enumerate() {
            let [own, others] = beside(rest, rest.width / cells(sides.len() - n));
            draw_side(view, buf, own, side, n == kept);
            view.target(own, Target::Item(SIDES, n));
            rest = others;
        }
    } else {
        draw_table(view, buf, top, sides, kept);
    }
    let cure = proposal::of_overview(view);
    let mut keys: Vec<_> = cure
        .iter()
        .map(|cure| Action::Enter.hint(&cure.label))
        .collect();
    keys.extend([
        Action::Sideways(1)
            .hint("choose the cluster that stays")
            .labelled("←→"),
        Action::Open(ScreenId::Doctor).hint("doctor"),
        Action::Yank.hint("copy the command"),
    ]);
    let others = view.problems().count().saturating_sub(1);
    let others = (others > 0).then(|| format::plural(others, "more problem"));
    let panel = Panel::new("What the merge will do").figure(others.unwrap_or_default());
    let inside = panel.keys(&keys).draw(view, buf, bottom);
    Rows::new(inside.text).lines(buf, text);
}

fn consequences(view: &View, sides: &[Side], kept: usize, width: usize) -> Vec<Line<'static>> {
    let others = sides.iter().enumerate().filter(|(n, _)| *n != kept);
    let count: usize = others.clone().map(|(_, side)| side.members()).sum();
    let moving: Vec<_> = others.flat_map(|(_, side)| side.ids()).collect();
    let (names, into) = (
        format::names(&moving),
        format::cluster_id(sides[kept].cluster_id),
    );
    let first = match moving.len() {
        listed if listed < count => {
            format!("{count} nodes, among them {names}, push their keys into {into}, and join it.")
        }
        1 => format!("{names} pushes its keys into {into}, and joins it."),
        _ => format!("{names} push their keys into {into}, and join it."),
    };
    let unmet = proposal::merge(view).and_then(|merge| merge.unmet(view.cluster));
    let obstacle = unmet.map(|unmet| {
        (
            format!("Not yet: {}.", unmet.why),
            view.theme.strong(Tone::Warn),
        )
    });
    let effects = EFFECTS.map(|effect| {
        (
            format!("{}.", format::capitalised(effect)),
            view.theme.plain(),
        )
    });
    let has_clients = |side: &Side| {
        side.usage.locks > Some(0)
            || side
                .usage
                .traffic
                .is_some_and(|traffic| traffic.clients > 0)
    };
    let in_use = sides
        .iter()
        .filter(|side| has_clients(side) && !has_clients(&sides[kept]));
    let in_use = in_use.take(1).map(|side| {
        let id = format::cluster_id(side.cluster_id);
        (
            format!("{id} has clients, and {into} has none; ←→ chooses which stays."),
            view.theme.strong(Tone::Warn),
        )
    });
    let all = obstacle
        .into_iter()
        .chain([(first, view.theme.bold())])
        .chain(in_use)
        .chain(effects);
    let lines = |(text, style): (String, _)| {
        paragraph(&text, width)
            .into_iter()
            .map(move |line| Line::styled(line, style))
    };
    all.flat_map(lines).collect()
}

fn fate(view: &View, stays: bool) -> Line<'static> {
    if stays {
        Line::styled("stays", view.theme.strong(Tone::Good))
    } else {
        Line::styled("merges", view.theme.strong(Tone::Warn))
    }
}

fn draw_side(view: &View, buf: &mut Buffer, area: Rect, side: &Side, stays: bool) {
    let panel = Panel::new(format::printable(format::cluster_id(side.cluster_id)));
    let inside = panel
        .figure(fate(view, stays))
        .focused(stays)
        .draw(view, buf, area);
    let facts = facts(view, side);
    let [picture, below] = above(
        inside.full,
        inside.full.height.saturating_sub(cells(facts.len())),
    );
    let radius = picture
        .height
        .saturating_sub(picture.height / 8)
        .min(picture.width.saturating_sub(4) / 2);
    let mut room = picture.width;
    if radius >= RADIUS_MIN && !view.theme.is_ascii() {
        let thickness = (radius / 6).clamp(2, 3);
        draw_ring(view, buf, picture, side, (radius, thickness), stays);
        room = 2 * (radius - thickness) - 2;
    }
    let names = names(
        view,
        side,
        usize::from(room),
        usize::from(picture.height / 3).max(1),
    );
    let middle = widget::centered(picture, picture.width, cells(names.len()));
    for (line, row) in names
        .iter()
        .zip(middle.rows())
        .chain(facts.iter().zip(below.rows()))
    {
        widget::draw_centered(buf, row, &widget::fit(line.clone(), row.width.into()));
    }
}

/// One arc for each member; those that are down are dotted.
fn draw_ring(
    view: &View,
    buf: &mut Buffer,
    area: Rect,
    side: &Side,
    (radius, thickness): (u16, u16),
    stays: bool,
) {
    let (members, tone) = (side.members(), if stays { Tone::Good } else { Tone::Warn });
    let band = |n: usize| Band {
        from: n as f64 / members as f64,
        to: (n + 1) as f64 / members as f64,
        outer: radius.into(),
        thickness: thickness.into(),
        gaps: [if (2..=ARCS_MAX).contains(&members) {
            0.6
        } else {
            0.0
        }; 2],
        fill: if n < side.alive_members() {
            Fill::Solid
        } else {
            Fill::Dots
        },
        style: view.theme.ink(if n < side.alive_members() {
            tone
        } else {
            Tone::Bad
        }),
        owner: None,
    };
    let centre = (
        f64::from(area.x) + f64::from(area.width) / 2.0,
        f64::from(area.y) * 2.0 + f64::from(area.height),
    );
    let picture = Picture {
        area,
        circle: Circle {
            centre,
            radius: radius.into(),
        },
        bands: (0..members).map(band).collect(),
        names: Vec::new(),
        may_reverse: view.theme.has_shades(),
    };
    picture.render(buf);
}

/// The names of its nodes, or their number if they are too many or not all known.
fn names(view: &View, side: &Side, width: usize, rows: usize) -> Vec<Line<'static>> {
    let line = |text: String| Line::styled(text, view.theme.bold());
    let ids = side.ids().into_iter();
    let names = ids.map(|id| line(widget::name_end(id.as_str(), width)));
    if side.members() == side.nodes.len() && side.members() <= rows {
        return names.collect();
    }
    let count = line(format::plural(side.members(), "node"));
    [count]
        .into_iter()
        .chain(names.take(1).filter(|_| rows > 1 && side.nodes.len() == 1))
        .collect()
}

fn facts(view: &View, side: &Side) -> Vec<Line<'static>> {
    let counted = |count: Option<usize>, noun: &str| match count {
        None => format!("{UNKNOWN} {noun}s"),
        Some(0) => format!("no {noun}s"),
        Some(count) => format::plural(count, noun),
    };
    let keys = counted(side.keys().map(|keys| keys as usize), "key");
    let traffic = match side.usage.traffic {
        None => format!("{UNKNOWN} req/s"),
        Some(traffic) if traffic.clients == 0 && !traffic.is_partial => "no requests".to_owned(),
        Some(traffic) => format!(
            "{}{} req/s, {}",
            if traffic.is_partial { "≥ " } else { "" },
            rate(traffic.requests_per_s),
            format::plural(traffic.clients, "client")
        ),
    };
    let up = format!("up for {}", format::age(side.uptime()));
    let state = if side.has_quorum() {
        Line::styled(up, view.theme.quiet())
    } else {
        Line::styled(format!("no quorum, {up}"), view.theme.strong(Tone::Bad))
    };
    let holds = format!("{keys}, {}", counted(side.usage.locks, "lock"));
    vec![
        Line::styled(holds, view.theme.bold()),
        Line::raw(traffic),
        state,
    ]
}

fn draw_table(view: &View, buf: &mut Buffer, area: Rect, sides: &[Side], kept: usize) {
    let count = |count: Option<u64>| Line::raw(count.map_or(UNKNOWN.to_owned(), format::count));
    let row = |(n, side): (usize, &Side)| {
        let nodes = match &side.ids()[..] {
            [only] if side.members() == 1 => only.to_string(),
            ids => format!("{} and {} more", ids[0], side.members() - 1),
        };
        let nodes = if side.has_quorum() {
            Line::raw(nodes)
        } else {
            Line::styled(format!("no quorum: {nodes}"), view.theme.strong(Tone::Bad))
        };
        let traffic = side.usage.traffic;
        vec![
            Line::raw(format::printable(format::cluster_id(side.cluster_id))),
            fate(view, n == kept),
            nodes,
            count(side.keys()),
            count(side.usage.locks.map(|locks| locks as u64)),
            Line::raw(traffic.map_or(UNKNOWN.to_owned(), |traffic| rate(traffic.requests_per_s))),
            count(traffic.map(|traffic| traffic.clients as u64)),
            Line::raw(format::age_short(side.uptime())),
        ]
    };
    let table = Table {
        columns: &COLUMNS,
        rows: sides.iter().enumerate().map(row).collect(),
        selected: Some(kept),
        sort: None,
        states: Vec::new(),
    };
    let panel = Panel::new("Clusters")
        .figure(sides.len().to_string())
        .focused(true);
    let inside = panel.draw(view, buf, area);
    for (n, place) in table.render(buf, inside.full, INDENT, &view.theme).rows {
        view.target(place, Target::Item(SIDES, n));
    }
}
