//! The input of every screen: the console's state, and values derived from it once per frame.

use std::time::Duration;

use ratatui::layout::Rect;
use ringmaster_ops::{
    cluster::{Cluster, Known, sees_only_itself},
    doctor::{Finding, diagnose},
    link::LinkState,
};

use super::ring_view::RingView;
use crate::tui::{app::App, theme::Theme, widget::Freshness};

/// Minimum size of the full layout.
const FULL_WIDTH: u16 = 100;
const FULL_HEIGHT: u16 = 30;

pub struct View<'a> {
    pub app: &'a App,
    /// The live or the frozen state.
    pub cluster: &'a Cluster,
    pub theme: Theme,
    pub findings: Vec<Finding>,
    pub ring: RingView,
}

impl<'a> View<'a> {
    pub fn new(app: &'a App) -> Self {
        let cluster = app.shown();
        Self {
            app,
            cluster,
            theme: Theme::new(app.display.tier, app.display.ascii),
            findings: diagnose(cluster, &app.link, app.now_ms, app.utc),
            ring: RingView::new(cluster),
        }
    }

    /// The age of a value. Without a connection every value is stale.
    pub fn fresh<T>(&self, known: Option<&Known<T>>) -> Freshness {
        let Some(known) = known else {
            return Freshness::default();
        };
        let age = known.age_ms(self.app.now_ms);
        let cut = self.app.link.state == LinkState::Disconnected;
        Freshness {
            age: Some(Duration::from_millis(age)),
            stale: cut || known.is_stale(self.app.now_ms),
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
