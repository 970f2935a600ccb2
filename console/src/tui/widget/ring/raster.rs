//! Turns bands into cells. A solid band is sampled 8 × 8 times a cell, and gets the block that differs least.

use std::f64::consts::TAU;

use ratatui::{
    buffer::Buffer,
    layout::{Position, Rect},
    style::Style,
};

use super::{Band, Circle, Fill, Picture, Point, apart};

/// A cell with fewer of its 64 samples in a band stays empty.
const SAMPLES_MIN: u32 = 10;
/// No point of a cell is farther from its middle, with a margin for the curvature of a band.
const CELL_REACH: f64 = 1.4;
/// From one braille dot to the next.
const DOT: f64 = 0.5;
const CORNER: f64 = 1.0;
/// Dots from one diagonal to the next.
const HATCH: usize = 4;

/// The samples of a cell: a byte for each row from the top, and in it a bit for each column from the left.
type Samples = u64;

const UPPER_LEFT: Samples = 0x0000_0000_0f0f_0f0f;
const UPPER_RIGHT: Samples = UPPER_LEFT << 4;
const LOWER_LEFT: Samples = UPPER_LEFT << 32;
const LOWER_RIGHT: Samples = UPPER_LEFT << 36;

const QUADRANTS: [(char, Samples); 11] = [
    ('█', Samples::MAX),
    ('▘', UPPER_LEFT),
    ('▝', UPPER_RIGHT),
    ('▖', LOWER_LEFT),
    ('▗', LOWER_RIGHT),
    ('▀', UPPER_LEFT | UPPER_RIGHT),
    ('▐', UPPER_RIGHT | LOWER_RIGHT),
    ('▙', !UPPER_RIGHT),
    ('▛', !LOWER_RIGHT),
    ('▜', !LOWER_LEFT),
    ('▟', !UPPER_LEFT),
];
const FROM_BELOW: [char; 7] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇'];
const FROM_LEFT: [char; 7] = ['▏', '▎', '▍', '▌', '▋', '▊', '▉'];

/// The block that differs in the fewest samples, and whether it is reversed.
fn block(samples: Samples, may_reverse: bool) -> (char, bool) {
    let eighths = (0..7).flat_map(|i| {
        let below = Samples::MAX << (8 * (7 - i));
        let left = 0x0101_0101_0101_0101 * ((2 << i) - 1);
        [(FROM_BELOW[i], below), (FROM_LEFT[i], left)]
    });
    let reversed = eighths.clone().filter(|_| may_reverse);
    let reversed = reversed.map(|(glyph, shape)| (glyph, !shape, true));
    let plain = QUADRANTS.into_iter().chain(eighths);
    let shapes = plain
        .map(|(glyph, shape)| (glyph, shape, false))
        .chain(reversed);
    let best = shapes.min_by_key(|(_, shape, _)| (shape ^ samples).count_ones());
    best.map_or(('█', false), |(glyph, _, reversed)| (glyph, reversed))
}

/// The character with the dots for which `is_set(column, row)` holds; `None` without any.
pub fn braille(mut is_set: impl FnMut(usize, usize) -> bool) -> Option<char> {
    const BITS: [(usize, usize); 8] = [
        (0, 0),
        (0, 1),
        (0, 2),
        (1, 0),
        (1, 1),
        (1, 2),
        (0, 3),
        (1, 3),
    ];
    let set = BITS.iter().enumerate().filter(|(_, (x, y))| is_set(*x, *y));
    let bits: u32 = set.map(|(bit, _)| 1 << bit).sum();
    char::from_u32(0x2800 + bits).filter(|_| bits > 0)
}

impl Band {
    /// The distance of a point from the band's edge; negative inside.
    fn distance(&self, (angle, radius): (f64, f64)) -> f64 {
        let across = (radius - self.outer + self.thickness / 2.0).abs() - self.thickness / 2.0;
        let length = self.to - self.from;
        if length >= 1.0 {
            return across;
        }
        let middle = self.from + length / 2.0;
        let is_past_middle = (angle - middle).rem_euclid(1.0) < 0.5;
        let gap = self.gaps[usize::from(is_past_middle)];
        let along = (apart(angle, middle) - length / 2.0) * TAU * radius + gap;
        let corner = if gap > 0.0 {
            CORNER.min(self.thickness / 3.0)
        } else {
            0.0
        };
        let (across, along) = (across + corner, along + corner);
        across.max(0.0).hypot(along.max(0.0)) + across.max(along).min(0.0) - corner
    }

    /// Whether the dot in this column and row of dots is set.
    fn has_dot(&self, circle: Circle, (x, y): (usize, usize)) -> bool {
        let distance = self.distance(circle.polar(dot_at(x, y)));
        // the diagonals run across the band, not along it
        let rises = ((self.from + self.to) * TAU).sin() > -0.1;
        let diagonal = if rises { x + y } else { x + 3 * y };
        distance <= 0.0
            && match self.fill {
                Fill::Solid => false,
                Fill::Dots => true,
                Fill::Outline => distance > -DOT,
                Fill::Hatched => distance > -DOT || diagonal % HATCH == 0,
            }
    }

    fn samples(&self, circle: Circle, cell: Position) -> Samples {
        let is_inside = |bit: &u16| {
            let x = f64::from(cell.x) + (f64::from(bit % 8) + 0.5) / 8.0;
            let y = 2.0 * f64::from(cell.y) + (f64::from(bit / 8) + 0.5) / 4.0;
            self.distance(circle.polar((x, y))) <= 0.0
        };
        (0..64).filter(is_inside).map(|bit| 1 << bit).sum()
    }
}

fn dot_at(x: usize, y: usize) -> Point {
    ((x as f64 + 0.5) * DOT, (y as f64 + 0.5) * DOT)
}

type Drawn = (char, Style, Option<usize>);

fn solid(picture: &Picture, near: &[&Band], cell: Position) -> Option<Drawn> {
    let solid = near.iter().filter(|band| band.fill == Fill::Solid);
    let each: Vec<_> = solid
        .map(|band| (band, band.samples(picture.circle, cell)))
        .collect();
    let all = each.iter().fold(0, |all, (_, samples)| all | samples);
    if all.count_ones() < SAMPLES_MIN {
        return None;
    }
    let (band, _) = each
        .iter()
        .max_by_key(|(_, samples)| samples.count_ones())?;
    let (glyph, is_reversed) = block(all, picture.may_reverse);
    let style = if is_reversed {
        band.style.reversed()
    } else {
        band.style
    };
    Some((glyph, style, band.owner))
}

fn dotted(picture: &Picture, near: &[&Band], cell: Position) -> Option<Drawn> {
    let dot = |x: usize, y: usize| (usize::from(cell.x) * 2 + x, usize::from(cell.y) * 4 + y);
    let mut first = None;
    if near.is_empty() {
        return None;
    }
    let glyph = braille(|x, y| {
        let band = near
            .iter()
            .find(|band| band.has_dot(picture.circle, dot(x, y)));
        let found = band.map(|band| (band.style, band.owner));

        first = first.or(found);
        found.is_some()
    })?;
    first.map(|(style, owner)| (glyph, style, owner))
}

/// Returns the cells of the bands that have an owner.
pub(super) fn draw(picture: &Picture, buf: &mut Buffer) -> Vec<(usize, Rect)> {
    let mut owners = Vec::new();
    for cell in picture.area.positions() {
        let middle = (f64::from(cell.x) + 0.5, 2.0 * f64::from(cell.y) + 1.0);
        let polar = picture.circle.polar(middle);
        if polar.1 > picture.circle.radius + CELL_REACH {
            continue;
        }
        let is_near = |band: &&Band| {
            polar.1 > band.outer - band.thickness - CELL_REACH && band.distance(polar) < CELL_REACH
        };
        let near: Vec<&Band> = picture.bands.iter().filter(is_near).collect();
        let drawn = solid(picture, &near, cell).or_else(|| dotted(picture, &near, cell));
        if let Some((glyph, style, _)) = drawn {
            buf[cell].set_char(glyph).set_style(style);
        }
        // also the hole of an outline
        let around = near.iter().find(|band| band.distance(polar) <= 0.0);
        let owner = drawn
            .and_then(|(_, _, owner)| owner)
            .or_else(|| around?.owner);
        owners.extend(owner.map(|owner| (owner, Rect::new(cell.x, cell.y, 1, 1))));
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_takes_the_nearest_block() {
        let (top_row, right_column) = (0xff, 0x8080_8080_8080_8080);
        assert_eq!(block(Samples::MAX << 40, true), ('▃', false));
        assert_eq!(block(!UPPER_LEFT ^ 1 << 63, true), ('▟', false));
        assert_eq!(block(top_row, true), ('▇', true));
        assert_eq!(block(right_column, true), ('▉', true));
        assert!(!block(top_row, false).1);
    }
}
