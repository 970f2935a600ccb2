//! Concentric bands with names around them: the picture of the ring.
//!
//! One unit is a column or half a row. Angles are turns, clockwise from the top.

mod names;
mod raster;

use std::f64::consts::TAU;

use ratatui::{
    buffer::{Buffer, Cell},
    layout::{Position, Rect},
    style::Style,
};

use crate::tui::memo::Memo;
pub use names::Name;
pub use raster::braille;

/// A point in units.
pub type Point = (f64, f64);

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Circle {
    pub centre: Point,
    /// Of the outer edge.
    pub radius: f64,
}

impl Circle {
    pub fn point(self, angle: f64, radius: f64) -> Point {
        let (sin, cos) = (angle * TAU).sin_cos();
        (self.centre.0 + radius * sin, self.centre.1 - radius * cos)
    }

    /// The angle and the radius of a point.
    fn polar(self, (x, y): Point) -> (f64, f64) {
        let (right, up) = (x - self.centre.0, self.centre.1 - y);
        (right.atan2(up) / TAU, right.hypot(up))
    }
}

/// The cell that contains a point.
#[allow(clippy::cast_sign_loss)] // `as` saturates, as intended
pub fn cell_of((x, y): Point) -> Position {
    Position::new(x as u16, (y / 2.0) as u16)
}

/// The turns between two angles, at most a half.
fn apart(a: f64, b: f64) -> f64 {
    ((a - b + 0.5).rem_euclid(1.0) - 0.5).abs()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fill {
    Solid,
    Dots,
    Outline,
    /// An outline with diagonals across it.
    Hatched,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Band {
    pub from: f64,
    pub to: f64,
    pub outer: f64,
    pub thickness: f64,
    /// The units by which it stops short of `from` and of `to`. An end that does is rounded.
    pub gaps: [f64; 2],
    pub fill: Fill,
    pub style: Style,
    /// What a click on it means to the caller.
    pub owner: Option<usize>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Picture {
    pub area: Rect,
    pub circle: Circle,
    pub bands: Vec<Band>,

    /// The first ones choose their places first.
    pub names: Vec<Name>,
    /// Whether a cell may show its shape in the colour of the background. That needs a palette of our own.
    pub may_reverse: bool,
}

struct Drawn {
    cells: Buffer,
    owners: Vec<(usize, Rect)>,
}

thread_local!(static LAST: Memo<Picture, Drawn> = const { Memo::new() });

impl Picture {
    /// Returns the places of the bands and names that have an owner. A picture that equals the last one is copied.
    pub fn render(self, buf: &mut Buffer) -> Vec<(usize, Rect)> {
        let area = self.area.intersection(buf.area);
        let drawn = LAST.with(|last| {
            last.get(self, |picture| {
                let mut cells = Buffer::empty(picture.area);
                let mut owners = raster::draw(picture, &mut cells);
                owners.extend(names::draw(picture, &mut cells));
                Drawn { cells, owners }
            })
        });
        for position in area.positions() {
            if drawn.cells[position] != Cell::EMPTY {
                buf[position] = drawn.cells[position].clone();
            }
        }
        drawn.owners.clone()
    }
}
