//! The colours for dark and for light terminals.
//!
//! Nodes are blue to violet only, so that with red-green blindness they stay apart from the states.

use ratatui::style::Color;
use ringmaster_ops::format;

use crate::config::{Background, ColorTier};

/// One of the six colours of nodes; higher numbers repeat them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeColor(pub usize);

impl NodeColor {
    pub const COUNT: usize = 6;

    /// In an order that keeps the first three far apart.
    pub fn spread(position: usize) -> Self {
        Self([0, 2, 4, 1, 3, 5][position % Self::COUNT])
    }

    pub(super) fn index(self) -> usize {
        self.0 % Self::COUNT
    }
}

/// A true colour as `0xRRGGBB`, and the nearest of 256.
#[derive(Clone, Copy)]
pub(super) struct Paint(u32, u8);

impl Paint {
    pub(super) fn color(self, tier: ColorTier) -> Color {
        match tier {
            ColorTier::True => Color::from_u32(self.0),
            _ => Color::Indexed(self.1),
        }
    }
}

pub(super) struct Palette {
    pub good: Paint,
    pub warn: Paint,
    pub bad: Paint,
    pub focus: Paint,
    pub label: Paint,
    pub border: Paint,
    pub shade: Paint,
    pub nodes: [Paint; NodeColor::COUNT],
    pub muted: [Paint; NodeColor::COUNT],
}

impl Palette {
    pub(super) fn on(background: Background) -> &'static Self {
        if background.is_light() { &LIGHT } else { &DARK }
    }
}

#[rustfmt::skip]
#[allow(clippy::unreadable_literal)] // colours are written this way
static DARK: Palette = Palette {
    good: Paint(0x4fd6a8, 79),
    warn: Paint(0xffc94d, 221),
    bad: Paint(0xf9544f, 203),
    focus: Paint(0x8fb0ff, 111),
    label: Paint(0x8a92a6, 246),
    border: Paint(0x3d4456, 238),
    shade: Paint(0x272e42, 236),
    nodes: [
        Paint(0x7cc4fa, 117), Paint(0x5c95f5, 68), Paint(0x7b78f2, 105),
        Paint(0xa785f5, 141), Paint(0xd3a0f5, 183), Paint(0xa5b4e8, 146),
    ],
    muted: [
        Paint(0x4d7696, 67), Paint(0x3c5c93, 60), Paint(0x4d4c92, 61),
        Paint(0x655393, 61), Paint(0x7d6293, 96), Paint(0x646d8c, 60),
    ],
};

#[rustfmt::skip]
#[allow(clippy::unreadable_literal)] // colours are written this way
static LIGHT: Palette = Palette {
    good: Paint(0x007f66, 29),
    warn: Paint(0xa86f00, 136),
    bad: Paint(0x9e0b2b, 88),
    focus: Paint(0x2f56c4, 26),
    label: Paint(0x666e80, 242),
    border: Paint(0xc3c8d4, 251),
    shade: Paint(0xe3e9f8, 254),
    nodes: [
        Paint(0x2385c9, 32), Paint(0x2c62d6, 26), Paint(0x5145cd, 62),
        Paint(0x8250df, 99), Paint(0xab4fcf, 134), Paint(0x5f6fa8, 60),
    ],
    muted: [
        Paint(0x85bbdf, 110), Paint(0x8aa7e6, 111), Paint(0x9e97e1, 104),
        Paint(0xb99deb, 140), Paint(0xcf9de2, 183), Paint(0xa6aecd, 146),
    ],
};

/// `share` of the way from one colour to another.
pub(super) fn mix(from: [u8; 3], to: [u8; 3], share: f64) -> Color {
    let [red, green, blue] = [0, 1, 2].map(|i| {
        let (from, to) = (f64::from(from[i]), f64::from(to[i]));
        format::whole(from + (to - from) * share) as u8
    });
    Color::Rgb(red, green, blue)
}
