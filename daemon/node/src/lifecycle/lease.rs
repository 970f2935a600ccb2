//! The lease of the restart procedure that this node takes part in. Pure except for [`Leases`].
//!
//! The console that runs a procedure holds a lease of a few seconds on every node and renews it. Two
//! consoles cannot both hold the first node, so two procedures never run at once. Until the lease ends,
//! the node accepts only that procedure's orders.
//!
//! | the lease here | the request | outcome |
//! |---|---|---|
//! | none, or expired | begin | granted |
//! | none, or expired | renew, or an order with a procedure's id | refused: this node may have started automatically |
//! | none, or expired | an order without an id | accepted |
//! | held | begin with the same id, or by one that replaces the holder | granted |
//! | held | begin by another, or an order without the holder's id | refused, with the holder's name |
//! | held | renew, order or end with the holder's id | accepted |
//! | any | end with another id | no effect |
//!
//! A rolling restart that ends early leaves its expired lease behind, by which the node knows that it was not
//! restarted. A dismissal drops it, which is an end without nodes.
//!
//! Consequences:
//!
//! - **The console disappears.** A node in standby starts automatically when its lease expires. Leases
//!   expire at different times, so nodes start in any order, with the topology on disk. A node that kept its
//!   gossip state passes it on to the others: the restart is then not clean, but loses nothing.
//! - **A node is slow to stop.** Its lease is still renewed, and passed on to the next process image
//!   ([`crate::lifecycle::ticket::StandbyTicket`]). If it expires on the way, the node starts without entering standby.
//! - **A paused console resumes.** Its renewals and orders are refused, whether its lease expired or
//!   another operator took over.
//! - **Clocks differ.** A lease is a duration on this node's monotonic clock. Only across `exec` it is
//!   measured by the wall clock, and bounded.
//! - **The process starts for another reason** (a crash, a rolling restart). It holds no lease until the
//!   console begins again.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use ringmaster_shared::{
    api::procedure::{
        CANCELLED, LEASE_SECONDS_MAX, LeaseAction, LeaseOrder, Procedure, ProcedureKind,
        ProcedureStatus,
    },
    id::NodeId,
    time::TimeFormat,
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

const LEASE_MAX: Duration = Duration::from_secs(LEASE_SECONDS_MAX);
/// How long an interrupted restart is worth continuing.
const MISSED_FOR: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    procedure: Procedure,
    since: Timestamp,
    until: Instant,
}

/// A predicate, to follow the node's name; no full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LeaseRefusal {
    #[error(
        "takes part in a {}. Wait for its end, or take it over with \
         `ringmaster restart --finish --yes` or `ringmaster restart --abort --yes`",
        .0.sentence(&TimeFormat::Script)
    )]
    Held(Box<ProcedureStatus>),
    #[error(
        "refuses orders of this restart: its lease expired without a renewal, another operator ended it, or \
         its process has crashed since. Check `ringmaster status` before you start it again"
    )]
    Expired,
}

impl Lease {
    fn status(&self, now: Instant) -> ProcedureStatus {
        ProcedureStatus {
            procedure: self.procedure.clone(),
            since: self.since,
            lease_ms: self.left(now).as_millis() as u64,
        }
    }

    fn left(&self, now: Instant) -> Duration {
        self.until.saturating_duration_since(now)
    }
}

/// The lease after `order`.
fn decide(
    held: Option<&Lease>,
    order: LeaseOrder,
    now: Instant,
    utc: Timestamp,
) -> Result<Option<Lease>, LeaseRefusal> {
    // a console that was taken over may end its procedure late; only an end without nodes dismisses another one
    let is_late_end = |last: &&Lease| {
        order.action == LeaseAction::End
            && last.procedure.id != order.procedure.id
            && !order.procedure.nodes.is_empty()
    };
    if let Some(last) = held.filter(is_late_end) {
        return Ok(Some(last.clone()));
    }
    let held = held.filter(|lease| !lease.left(now).is_zero());
    let is_own = held.is_some_and(|lease| lease.procedure.id == order.procedure.id);
    let replaces = |holder: &Lease| {
        order.action == LeaseAction::Begin && order.replaces.as_ref() == Some(&holder.procedure.id)
    };
    match (order.action, held) {
        // remembered as expired, for `missed`
        (LeaseAction::End, Some(holder)) if is_own && is_unfinished(&order.procedure) => {
            return Ok(Some(Lease {
                procedure: order.procedure,
                since: holder.since,
                until: now,
            }));
        }
        (LeaseAction::End, held) => return Ok(held.filter(|_| !is_own).cloned()),
        (LeaseAction::Renew, None) => return Err(LeaseRefusal::Expired),
        (_, Some(holder)) if !is_own && !replaces(holder) => {
            return Err(LeaseRefusal::Held(Box::new(holder.status(now))));
        }
        _ => {}
    }
    Ok(Some(Lease {
        since: held.filter(|_| is_own).map_or(utc, |lease| lease.since),
        until: now + Duration::from_secs(order.lease_seconds).min(LEASE_MAX),
        procedure: order.procedure,
    }))
}

/// Whether to accept an order with this procedure ID, or without one.
fn admit(held: Option<&Lease>, id: Option<&str>, now: Instant) -> Result<(), LeaseRefusal> {
    let held = held.filter(|lease| !lease.left(now).is_zero());
    match (held, id) {
        (None, None) => Ok(()),
        (None, Some(_)) => Err(LeaseRefusal::Expired),
        (Some(lease), id) if id == Some(&lease.procedure.id) => Ok(()),
        (Some(lease), _) => Err(LeaseRefusal::Held(Box::new(lease.status(now)))),
    }
}

/// Whether a rolling restart has come to some of its nodes, but not to all.
fn is_unfinished(procedure: &Procedure) -> bool {
    let is_rolling = procedure.kind == ProcedureKind::RollingRestart;
    is_rolling && (1..procedure.nodes.len()).contains(&procedure.step)
}

/// Whether a rolling restart ended before it came to this process. A process that it restarted has a later step
/// in its lease, or none.
fn missed(last: Option<&Lease>, me: &NodeId, now: Instant) -> bool {
    last.is_some_and(|lease| {
        let nodes = lease.procedure.nodes.iter();
        let own_step = nodes.into_iter().position(|node| node == me);
        lease.procedure.kind == ProcedureKind::RollingRestart
            && lease.left(now).is_zero()
            && now.duration_since(lease.until) < MISSED_FOR
            && own_step.is_some_and(|own| own >= lease.procedure.step)
    })
}

/// A lease as it is passed to the next process image.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CarriedLease {
    procedure: Procedure,
    since: Timestamp,
    /// Unix milliseconds.
    until: u64,
}

impl CarriedLease {
    #[must_use]
    pub fn expired(self) -> Self {
        Self { until: 0, ..self }
    }
}

/// The lease on this node.
#[derive(Default)]
pub struct Leases {
    lease: watch::Sender<Option<Lease>>,
}

impl Leases {
    /// Restores the lease from the previous process image.
    pub fn resume(&self, carried: &CarriedLease, unix_ms: u64) {
        let left = Duration::from_millis(carried.until.saturating_sub(unix_ms));
        self.lease.send_replace(Some(Lease {
            procedure: carried.procedure.clone(),
            since: carried.since,
            until: Instant::now() + left.min(LEASE_MAX),
        }));
    }

    pub fn order(&self, order: LeaseOrder) -> Result<Option<ProcedureStatus>, LeaseRefusal> {
        let mut outcome = Ok(None);
        self.lease.send_modify(|lease| {
            let now = Instant::now();
            outcome = decide(lease.as_ref(), order, now, Timestamp::now()).map(|next| {
                *lease = next;
                lease.as_ref().map(|lease| lease.status(now))
            });
        });
        outcome
    }

    pub fn admit(&self, id: Option<&str>) -> Result<(), LeaseRefusal> {
        admit(self.lease.borrow().as_ref(), id, Instant::now())
    }

    /// The procedure that holds an unexpired lease.
    pub fn status(&self) -> Option<ProcedureStatus> {
        let now = Instant::now();
        let lease = self.lease.borrow();
        let held = lease.as_ref().filter(|lease| !lease.left(now).is_zero());
        held.map(|lease| lease.status(now))
    }

    /// Returns when no procedure holds a lease.
    pub async fn ended(&self) {
        let mut changes = self.watch();
        while let Some(held) = self.status() {
            let left = Duration::from_millis(held.lease_ms + 1);
            let _ = tokio::time::timeout(left, changes.changed()).await;
        }
    }

    /// Whether a rolling restart ended within the last hour, before it came to this process.
    pub fn missed_restart(&self, me: &NodeId) -> bool {
        missed(self.lease.borrow().as_ref(), me, Instant::now())
    }

    /// Whether the operator of the last procedure has cancelled it.
    pub fn was_cancelled(&self) -> bool {
        let last = self.lease.borrow();
        last.as_ref()
            .is_some_and(|l| l.procedure.title == CANCELLED)
    }

    pub fn carry(&self, unix_ms: u64) -> Option<CarriedLease> {
        let held = self.status()?;
        Some(CarriedLease {
            procedure: held.procedure,
            since: held.since,
            until: unix_ms.saturating_add(held.lease_ms),
        })
    }

    /// Also notifies of renewals.
    pub fn watch(&self) -> watch::Receiver<Option<Lease>> {
        self.lease.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn procedure(id: &str) -> Procedure {
        Procedure {
            id: id.into(),
            kind: ProcedureKind::CleanRestart,
            operator: format!("{id}@laptop"),
            step: 1,
            title: "stop all".into(),
            nodes: Vec::new(),
        }
    }

    fn lease(id: &str, until: Instant) -> Lease {
        Lease {
            procedure: procedure(id),
            since: Timestamp::UNIX_EPOCH,
            until,
        }
    }

    #[derive(Debug, PartialEq)]
    enum Is {
        /// The resulting holder; empty: none.
        Held(&'static str),
        HeldByOther,
        Expired,
    }
    use Is::{Expired, Held, HeldByOther};

    #[test]
    fn an_interrupted_rolling_restart_is_missed_by_the_nodes_after_it() {
        let ended = Instant::now();
        let mut last = lease("ann", ended);
        last.procedure.nodes = ["a", "b", "c"]
            .map(|n| NodeId::new(n).expect("valid"))
            .into();
        let missed_by = |last: &Lease, node: &str, seconds| {
            let now = ended + Duration::from_secs(seconds);
            missed(Some(last), &NodeId::new(node).expect("valid"), now)
        };
        assert!(!missed_by(&last, "c", 1), "a clean restart");
        last.procedure.kind = ProcedureKind::RollingRestart;
        let all = |last: &Lease, seconds| ["a", "b", "c"].map(|n| missed_by(last, n, seconds));
        assert_eq!(all(&last, 1), [false, true, true], "at step 1, of b");
        assert_eq!(all(&last, 3600), [false; 3]);
        last.until = ended + Duration::from_secs(2);
        assert_eq!(all(&last, 1), [false; 3], "it goes on");
    }

    #[test]
    fn a_rolling_restart_that_ends_early_is_remembered() {
        let now = Instant::now();
        let mut held = lease("ann", now + Duration::from_secs(8));
        held.procedure.kind = ProcedureKind::RollingRestart;
        held.procedure.nodes = ["a", "b"].map(|n| NodeId::new(n).expect("valid")).into();
        for (step, is_remembered) in [(0, false), (1, true), (2, false)] {
            let mut order = LeaseOrder {
                action: LeaseAction::End,
                procedure: held.procedure.clone(),
                lease_seconds: 8,
                replaces: None,
            };
            order.procedure.step = step;
            let after = decide(Some(&held), order, now, Timestamp::UNIX_EPOCH);
            let after = after.expect("it may end");
            assert!(admit(after.as_ref(), None, now).is_ok(), "others may begin");
            let b = NodeId::new("b").expect("valid");
            assert_eq!(missed(after.as_ref(), &b, now), is_remembered, "{step}");
        }
    }

    #[test]
    fn only_a_dismissal_makes_a_node_forget_the_restart_of_another_console() {
        let now = Instant::now();
        let last = lease("ann", now);
        for (nodes, is_remembered) in [(1, true), (0, false)] {
            let mut order = LeaseOrder {
                action: LeaseAction::End,
                procedure: procedure("bob"),
                lease_seconds: 8,
                replaces: None,
            };
            order.procedure.nodes = vec![NodeId::new("a").expect("valid"); nodes];
            let after = decide(Some(&last), order, now, Timestamp::UNIX_EPOCH);
            assert_eq!(after, Ok(is_remembered.then(|| last.clone())));
        }
    }

    /// The table in the module documentation.
    #[test]
    fn a_node_accepts_orders_of_one_procedure_at_a_time() {
        use LeaseAction::{Begin, End, Renew};
        let now = Instant::now() + Duration::from_secs(100);
        let second = Duration::from_secs(1);
        let free = None;
        let expired = Some(lease("ann", now));
        let held = Some(lease("ann", now + second));
        let cases = [
            (&free, Begin, "bob", None, Held("bob")),
            (&free, Renew, "bob", None, Expired),
            (&free, End, "bob", None, Held("")),
            (&expired, Begin, "bob", None, Held("bob")),
            (&expired, Begin, "ann", None, Held("ann")),
            // the console was paused and the lease expired
            (&expired, Renew, "ann", None, Expired),
            (&held, Begin, "ann", None, Held("ann")),
            (&held, Begin, "bob", None, HeldByOther),
            (&held, Begin, "bob", Some("ann"), Held("bob")),
            // two operators take over at once: ann has already replaced eve
            (&held, Begin, "bob", Some("eve"), HeldByOther),
            (&held, Renew, "ann", None, Held("ann")),
            // ann took over while the console of bob was paused
            (&held, Renew, "bob", None, HeldByOther),
            (&held, Renew, "bob", Some("ann"), HeldByOther),
            (&held, End, "ann", None, Held("")),
            (&held, End, "bob", None, Held("ann")),
        ];
        for (before, action, id, replaces, wanted) in cases {
            let order = LeaseOrder {
                action,
                procedure: procedure(id),
                lease_seconds: 8,
                replaces: replaces.map(str::to_owned),
            };
            let after = decide(before.as_ref(), order, now, Timestamp::UNIX_EPOCH);
            let shown = format!("{action:?} by {id} for {replaces:?} on {before:?}: {after:?}");
            if let (Ok(Some(lease)), Begin | Renew) = (&after, action) {
                assert_eq!(lease.left(now), Duration::from_secs(8), "{shown}");
            }
            let is = match &after {
                Ok(None) => Held(""),
                Ok(Some(lease)) if lease.procedure.id == "ann" => Held("ann"),
                Ok(Some(_)) => Held("bob"),
                Err(LeaseRefusal::Held(_)) => HeldByOther,
                Err(LeaseRefusal::Expired) => Expired,
            };
            assert_eq!(is, wanted, "{shown}");
        }
        let orders = [
            (&free, None, Held("")),
            (&free, Some("ann"), Expired),
            (&expired, None, Held("")),
            (&expired, Some("ann"), Expired),
            (&held, Some("ann"), Held("")),
            (&held, Some("bob"), HeldByOther),
            (&held, None, HeldByOther),
        ];
        for (before, id, wanted) in orders {
            let is = match admit(before.as_ref(), id, now) {
                Ok(()) => Held(""),
                Err(LeaseRefusal::Held(_)) => HeldByOther,
                Err(LeaseRefusal::Expired) => Expired,
            };
            assert_eq!(is, wanted, "an order with {id:?} on {before:?}");
        }
    }

    #[test]
    fn a_refusal_names_the_operator_and_the_remedy() {
        let now = Instant::now();
        let held = lease("ann", now + Duration::from_secs(1));
        let why = admit(Some(&held), None, now).expect_err("held").to_string();
        for part in [
            "clean restart by ann@laptop",
            "00:00:00 UTC",
            "stop all",
            "--abort",
        ] {
            assert!(why.contains(part), "no {part}: {why}");
        }
    }

    #[test]
    fn a_lease_survives_exec_and_is_bounded() {
        let leases = Leases::default();
        assert_eq!(leases.carry(0), None);
        let order = |lease_seconds| LeaseOrder {
            action: LeaseAction::Begin,
            procedure: procedure("ann"),
            lease_seconds,
            replaces: None,
        };
        let granted = leases.order(order(u64::MAX)).expect("granted");
        assert_eq!(granted.map(|p| p.lease_ms), Some(LEASE_SECONDS_MAX * 1000));
        let carried = leases.carry(5_000).expect("held");
        // the wall clock was set back during exec
        let next = Leases::default();
        next.resume(&carried, 0);
        let status = next.status().expect("held");
        assert_eq!(status.procedure, procedure("ann"));
        assert!(status.lease_ms <= LEASE_SECONDS_MAX * 1000, "{status:?}");
        // exec took too long
        let late = Leases::default();
        late.resume(&carried, carried.until);
        assert_eq!(late.status(), None);
    }
}
