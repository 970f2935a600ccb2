//! What the console does when its cluster is gone and another one answers. It switches only with the operator's
//! consent, and takes no state along.

use ringmaster_ops::cluster::{Cluster, LinkState};

use super::App;
use crate::tui::{
    context::{Confirm, ConfirmAction, Context, Tone, rows::TableState},
    message::Effect,
};

/// A shorter loss of the connection is a failover within the cluster.
const GONE_MS: u64 = 2_000;

#[derive(Debug, Clone, Default)]
pub(super) struct Switching {
    /// The dialog has opened during this outage.
    pub has_asked: bool,
    /// The cluster into which this console merges the others. The confirmation of the merge covers the switch.
    pub merge_target: Option<String>,
}

/// Opens the dialog once in each outage, and closes it when its question is obsolete.
pub(super) fn poll(app: &mut App) {
    let (ctx, switching) = (&mut app.ctx, &mut app.switching);
    let is_disconnected = ctx.link.state == LinkState::Disconnected;
    let others = ctx.link.cluster_ids.others.values();
    let others: Vec<String> = others.filter(|_| is_disconnected).cloned().collect();
    ctx.confirm.take_if(
        |confirm| matches!(&confirm.action, ConfirmAction::AcceptCluster(id) if !others.contains(id)),
    );
    if let Some(id) = switching.merge_target.take_if(|id| others.contains(id)) {
        switching.has_asked = true;
        return ctx.effects.push(Effect::AcceptCluster(id));
    }
    let Some(id) = others.first() else {
        switching.has_asked = false;
        return;
    };
    let is_gone = ctx.now_ms >= ctx.link.since_ms + GONE_MS && ctx.running().is_none();
    if is_gone && !std::mem::replace(&mut switching.has_asked, true) {
        // a text in the operator's own editor stays, and returns as a draft
        if ctx.prompt.take().is_some() {
            app.screens.data.edit = None;
        }
        ctx.confirm = Some(dialog(ctx, id));
    }
}

fn dialog(ctx: &Context, id: &str) -> Confirm {
    let ids = &ctx.link.cluster_ids;
    let of_it = ids.others.iter().filter(|(_, other)| *other == id);
    let addresses: Vec<&str> = of_it.map(|(address, _)| address.as_str()).collect();
    let own = ids.own.as_deref().unwrap_or_default();
    let effects = vec![
        format!("no node of cluster {own} answers"),
        format!("cluster {id} answers at {}", addresses.join(", ")),
        "a switch shows and changes that cluster, and drops unsaved edits, events and the undo history"
            .to_owned(),
        "Esc keeps waiting for this cluster, and r asks again".to_owned(),
    ];
    let action = ConfirmAction::AcceptCluster(id.to_owned());
    let title = "Switch to another cluster".to_owned();
    let name = Confirm::name(ringmaster_ops::format::cluster_id(id));
    Confirm::new(action, title, effects, &name)
}

/// Drops all that belongs to the previous cluster. A merge continues on its screen.
pub(super) fn switched(app: &mut App) {
    let mut previous = std::mem::take(&mut app.screens);
    let ctx = &mut app.ctx;
    if ctx.running().is_some() {
        std::mem::swap(&mut app.screens.procedures, &mut previous.procedures);
        app.screens.procedures.close_plans();
    }
    (ctx.cluster, ctx.table) = (Cluster::default(), TableState::default());
    (ctx.prompt, ctx.confirm, ctx.frozen, ctx.moment) = (None, None, None, None);
    ctx.link_log.clear();
    let id = ctx.link.cluster_ids.own.as_deref().unwrap_or_default();
    ctx.notify(Tone::Good, format!("switched to cluster {id}"));
}
