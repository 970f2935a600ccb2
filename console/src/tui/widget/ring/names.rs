//! Places each name in the free cells outside the ring that are nearest to the middle of its arc.

use ratatui::{buffer::Buffer, layout::Rect, style::Style, text::Line};
use ringmaster_ops::format;

use super::{Circle, Picture, Point, apart, cell_of};
use crate::tui::widget::{self, cells};

/// Units between the ring and a name: beside it, and above or below it.
const CLEARANCE: (f64, f64) = (1.0, 0.0);
/// Cells and rows from the arc within which a name is placed.
const SEARCH: (u16, u16) = (8, 5);
/// A name that has no place is cut to these widths.
const WIDTHS: [usize; 4] = [24, 14, 10, 7];
/// The turns by which a name may lie beyond the end of its arc.
const STRAY: f64 = 0.02;

#[derive(Debug, Clone, PartialEq)]
pub struct Name {
    /// The middle and the length of its arc.
    pub angle: f64,
    pub length: f64,
    pub text: String,
    /// With a glyph, the name is a padded block.
    pub glyph: Option<&'static str>,
    pub style: Style,
    /// A second line, if there is room.
    pub below: Option<(String, Style)>,
    pub owner: Option<usize>,
}

impl Name {
    /// The ways to write it, the best first.
    fn variants(&self) -> impl Iterator<Item = Vec<Line<'static>>> {
        let first = move |width: usize, padding: &str| {
            let name = widget::name_end(&self.text, width);
            let text = match self.glyph {
                Some(glyph) => format!("{padding}{glyph} {name}{padding}"),
                None => name,
            };
            Line::styled(text, self.style)
        };
        let below = self
            .below
            .clone()
            .map(|(text, style)| Line::styled(text, style));
        let width = format::width(&self.text);
        let widths = WIDTHS
            .into_iter()
            .filter(move |cut| *cut == WIDTHS[0] || *cut < width);
        widths.flat_map(move |width| {
            let both = below.clone().map(|below| vec![first(width, " "), below]);
            both.into_iter()
                .chain([vec![first(width, " ")], vec![first(width, "")]])
        })
    }
}

/// The point of `area`, grown by `margin`, that is nearest to `to`.
fn nearest(area: Rect, margin: (f64, f64), to: Point) -> Point {
    let x = to.0.clamp(
        f64::from(area.left()) - margin.0,
        f64::from(area.right()) + margin.0,
    );
    let (top, bottom) = (2.0 * f64::from(area.top()), 2.0 * f64::from(area.bottom()));
    (x, to.1.clamp(top - margin.1, bottom + margin.1))
}

fn distance(a: Point, b: Point) -> f64 {
    (a.0 - b.0).hypot(a.1 - b.1)
}

fn place(
    name: &Name,
    size: (u16, u16),
    circle: Circle,
    area: Rect,
    taken: &[Rect],
) -> Option<Rect> {
    let anchor = circle.point(name.angle, circle.radius + 1.0);
    let at = cell_of(anchor);
    let columns = at.x.saturating_sub(size.0 + SEARCH.0).max(area.x)..=at.x + SEARCH.0;
    let rows = at.y.saturating_sub(size.1 + SEARCH.1).max(area.y)..=at.y + SEARCH.1;
    let all = rows.flat_map(|y| {
        columns
            .clone()
            .map(move |x| Rect::new(x, y, size.0, size.1))
    });
    let is_free = |place: &Rect| {
        let around = Rect {
            x: place.x.saturating_sub(1),
            width: place.width + 2,
            ..*place
        };
        let (_, from_centre) = circle.polar(nearest(*place, CLEARANCE, circle.centre));
        let (angle, _) = circle.polar(nearest(*place, (0.0, 0.0), anchor));
        area.union(*place) == area
            && from_centre >= circle.radius
            && apart(angle, name.angle) <= name.length / 2.0 + STRAY
            && !taken.iter().any(|other| other.intersects(around))
    };
    let cost = |place: &Rect| {
        let x = f64::from(place.x) + f64::from(place.width) / 2.0;
        let y = 2.0 * f64::from(place.y) + f64::from(place.height);
        distance(nearest(*place, (0.0, 0.0), anchor), anchor) + distance((x, y), anchor)
    };
    all.filter(is_free)
        .min_by(|a, b| cost(a).total_cmp(&cost(b)))
}

/// Returns the places of the names that have an owner. A name without a place is left out.
pub(super) fn draw(picture: &Picture, buf: &mut Buffer) -> Vec<(usize, Rect)> {
    let (mut taken, mut owners) = (Vec::new(), Vec::new());
    for name in &picture.names {
        let found = name.variants().find_map(|lines| {
            let width = lines.iter().map(Line::width).max()?;
            let size = (cells(width), cells(lines.len()));
            Some((
                place(name, size, picture.circle, picture.area, &taken)?,
                lines,
            ))
        });
        if let Some((place, lines)) = found {
            for (row, line) in place.rows().zip(&lines) {
                widget::draw_centered(buf, row, line);
            }
            taken.push(place);
            owners.extend(name.owner.map(|owner| (owner, place)));
        }
    }
    owners
}
