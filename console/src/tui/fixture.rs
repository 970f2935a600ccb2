//! States of the dashboard for tests: the clusters of `tests/fixtures/ops` on its screens.

pub mod changes;
mod matrix;
pub mod operator;
pub mod overlays;
pub mod procedures;
pub mod shapes;
pub mod store;
pub mod top;

pub use crate::ops_fixture::*;
use crate::{
    config::{ColorTier, Display},
    ops_fixture as scenes,
};
pub use matrix::{matrix, matrix_large, with_dead};
pub use procedures::{clean_restart, failed_restart, restart_elsewhere};
use ringmaster_ops::cluster::LinkState;

use super::{
    app::App,
    context::{Context, LinkChange},
    message::{DataOp, Effect, Op, Request},
};

impl Effect {
    /// What it asks for, if it is a request.
    pub fn op(&self) -> Option<&Op> {
        match self {
            Self::Request(request) => Some(&request.op),
            _ => None,
        }
    }
}

impl Request {
    #[track_caller]
    pub fn data_op(&self) -> &DataOp {
        match &self.op {
            Op::Data(op) | Op::Follow(op) => op,
            other => panic!("{other:?}"),
        }
    }
}

/// The only effect, which must be a data operation of the operator.
#[track_caller]
pub fn operation(effects: &[Effect]) -> Request {
    match effects {
        [Effect::Request(request)] if matches!(request.op, Op::Data(_)) => request.clone(),
        other => panic!("one operation, not {other:?}"),
    }
}

/// Tests reach the context without naming it: `app.cluster`.
impl std::ops::Deref for App {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.ctx
    }
}

impl std::ops::DerefMut for App {
    fn deref_mut(&mut self) -> &mut Context {
        &mut self.ctx
    }
}

impl From<Scene> for App {
    fn from(scene: Scene) -> Self {
        let display = Display {
            tier: ColorTier::None,
            ..Display::default()
        };
        let mut app = App::new(Context::new(display, true, utc()));
        app.set_time(scene.now_ms, scene.utc);
        app.link = scene.link;
        app.cluster = scene.cluster;
        app
    }
}

/// For each scene, a function of the same name that returns a dashboard.
macro_rules! dashboards {
    ($($name:ident),*) => {$(
        pub fn $name() -> App {
            scenes::$name().into()
        }
    )*};
}

dashboards!(
    connected_to_standby,
    disagreeing,
    fallback,
    five_one_dead,
    healthy,
    never_connected,
    one_dead,
    one_without_udp,
    trouble,
    two_dead
);

pub fn disconnected() -> App {
    let mut app = App::from(scenes::disconnected());
    app.link_log.push_back(LinkChange {
        at: before(-1),
        from: Some(LinkState::Connected),
        to: LinkState::Disconnected,
        lasted_ms: 601_000,
        endpoint: None,
    });
    app
}

/// All states by name.
pub fn all() -> Vec<(&'static str, App)> {
    let mut all = vec![
        ("healthy", healthy()),
        ("one_dead", one_dead()),
        ("five_one_dead", five_one_dead()),
        ("two_dead", two_dead()),
        ("held_viewer", connected_to_standby()),
        ("disagreeing", disagreeing()),
        ("one_without_udp", one_without_udp()),
        ("disconnected", disconnected()),
        ("fallback", fallback()),
        ("never_connected", never_connected()),
        ("clean_restart", clean_restart()),
        ("failed_restart", failed_restart()),
        ("restart_elsewhere", restart_elsewhere()),
        ("matrix", matrix()),
        ("matrix_large", matrix_large()),
    ];
    all.extend(overlays::overlays());
    all.extend(changes::all());
    all.extend(procedures::all());
    all.extend(top::all());
    all
}
