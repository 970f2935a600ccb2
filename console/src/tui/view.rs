//! What every screen draws from, beside its own state: the context, and values derived from it once per frame.

pub mod ring_view;

use std::time::Duration;

use ratatui::layout::Rect;
use ringmaster_ops::{
    cluster::{Cluster, Known, sees_only_itself},
    doctor::{Finding, diagnose},
    link::LinkState,
};

use crate::tui::{context::Context, theme::Theme, widget::Freshness};
use ring_view::RingView;

/// Minimum size of the full layout.
const FULL_WIDTH: u16 = 100;
const FULL_HEIGHT: u16 = 30;

pub struct View<'a> {
    pub ctx: &'a Context,
    /// The live or the frozen state.
    pub cluster: &'a Cluster,
    pub theme: Theme,
    pub findings: Vec<Finding>,
    pub ring: RingView,
}

impl<'a> View<'a> {
    pub fn new(ctx: &'a Context) -> Self {
        let cluster = ctx.shown();
        Self {
            ctx,
            cluster,
            theme: Theme::new(ctx.display.tier, ctx.display.ascii),
            findings: diagnose(cluster, &ctx.link, ctx.now_ms, ctx.utc),
            ring: RingView::new(cluster),
        }
    }

    /// The age of a value. Without a connection every value is stale.
    pub fn fresh<T>(&self, known: Option<&Known<T>>) -> Freshness {
        let Some(known) = known else {
            return Freshness::default();
        };
        let age = known.age_ms(self.ctx.now_ms);
        let cut = self.ctx.link.state == LinkState::Disconnected;
        Freshness {
            age: Some(Duration::from_millis(age)),
            stale: cut || known.is_stale(self.ctx.now_ms),
        }
    }

    /// Whether no node has answered yet.
    pub fn is_empty(&self) -> bool {
        self.cluster.status.is_none() && self.cluster.members.is_none()
    }

    /// Whether the connected node does not know the state of the others.
    pub fn sees_only_itself(&self) -> bool {
        let status = self.cluster.status.as_ref();
        status.is_some_and(|s| sees_only_itself(&s.value))
    }

    /// Whether the full layout fits.
    pub fn is_roomy(area: Rect) -> bool {
        area.width >= FULL_WIDTH && area.height >= FULL_HEIGHT - 5
    }
}
