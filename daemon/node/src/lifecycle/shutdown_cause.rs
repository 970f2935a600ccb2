//! Why the node shuts down, and how orders that arrive during the shutdown change that. Pure.

use ringd_base::failure::Failure;

use crate::lifecycle::{orders::Order, ticket::StandbyTicket};

/// How the node ended without failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    Stopped,
    /// Replace the process image.
    Replace {
        standby: Option<StandbyTicket>,
        /// A merge into another cluster is pending for the next process.
        adopts: bool,
    },
}

/// Why the node shuts down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    Stop { why: String },
    Replace(NextProcess),
    Fail(Failure),
}

/// What the next process is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextProcess {
    pub why: String,
    pub standby: Option<StandbyTicket>,
    /// Seeds of the cluster to adopt.
    pub adopt: Option<Vec<String>>,
}

impl NextProcess {
    pub fn restart(why: String) -> Self {
        Self {
            why,
            standby: None,
            adopt: None,
        }
    }

    fn standby(ticket: StandbyTicket) -> Self {
        Self {
            why: ticket.reason.clone(),
            standby: Some(ticket),
            adopt: None,
        }
    }

    /// Both were accepted, so the next process does both.
    fn and(self, later: Self) -> Self {
        Self {
            why: later.why,
            standby: later.standby.or(self.standby),
            adopt: later.adopt.or(self.adopt),
        }
    }
}

impl Cause {
    /// The shutdown that an order causes, if any.
    pub fn of(order: Order) -> Option<Self> {
        match order {
            Order::Stop { why } => Some(Self::Stop { why }),
            Order::Restart { why, adopt } => Some(Self::Replace(NextProcess {
                adopt,
                ..NextProcess::restart(why)
            })),
            Order::Standby(ticket) => Some(Self::Replace(NextProcess::standby(ticket))),
            Order::Fail(failure) => Some(Self::Fail(failure)),
            Order::Start { .. } => None,
        }
    }

    /// The cause after a further order during the shutdown. A restart can become a stop, never the other
    /// way round.
    #[must_use]
    pub fn then(self, order: Order) -> Self {
        match (self, Self::of(order)) {
            (Self::Replace(first), Some(Self::Replace(later))) => Self::Replace(first.and(later)),
            (Self::Replace(_), Some(last)) => last,
            (decided, _) => decided,
        }
    }

    /// A phrase for messages about the node, without a full stop.
    pub fn sentence(&self) -> String {
        match self {
            Self::Stop { why } => why.clone(),
            Self::Replace(NextProcess {
                why,
                standby: Some(_),
                ..
            }) => format!("to enter standby: {why}"),
            Self::Replace(NextProcess { why, .. }) => format!("to restart ({why})"),
            // the last line on stderr says why
            Self::Fail(_) => "a fatal error occurred".to_owned(),
        }
    }
}

/// How a start ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Started {
    Runs,
    /// A step is done; the next one needs a new process.
    Again {
        why: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_during_the_shutdown_are_combined() {
        let stop = || Order::Stop { why: "s".into() };
        let restart = |why: &str| Order::Restart {
            why: why.into(),
            adopt: None,
        };
        let seeds = || Some(vec!["s:1".to_owned()]);
        let adopt = || Order::Restart {
            why: "b".into(),
            adopt: seeds(),
        };
        let ticket = |until| StandbyTicket {
            hold_until: until,
            reason: "t".into(),
            lease: None,
        };
        let fail = |why: &str| Order::Fail(Failure::Failed(why.into()));
        let start = || Order::Start { seeds: None };
        let replace = |why: &str, standby| {
            Cause::Replace(NextProcess {
                why: why.into(),
                standby,
                adopt: None,
            })
        };
        let adopting = |why: &str, standby| {
            Cause::Replace(NextProcess {
                why: why.into(),
                standby,
                adopt: seeds(),
            })
        };
        let stopped = Cause::Stop { why: "s".into() };
        let failed = |why: &str| Cause::Fail(Failure::Failed(why.into()));
        let cases = [
            (vec![restart("a")], replace("a", None)),
            (vec![restart("a"), start()], replace("a", None)),
            (vec![restart("a"), stop()], stopped.clone()),
            (vec![Order::Standby(ticket(1)), stop()], stopped.clone()),
            (vec![restart("a"), fail("f")], failed("f")),
            (vec![restart("a"), fail("f"), stop()], failed("f")),
            // a stop or a failure is final
            (vec![stop(), restart("a")], stopped.clone()),
            (vec![stop(), Order::Standby(ticket(1))], stopped.clone()),
            (vec![stop(), fail("f")], stopped.clone()),
            (vec![fail("f"), fail("g")], failed("f")),
            (vec![stop(), adopt()], stopped.clone()),
            (vec![adopt(), stop()], stopped.clone()),
            // accepted orders are combined, whichever comes first
            (vec![adopt(), restart("a")], adopting("a", None)),
            (vec![restart("a"), adopt()], adopting("b", None)),
            (
                vec![adopt(), Order::Standby(ticket(1))],
                adopting("t", Some(ticket(1))),
            ),
            (
                vec![restart("a"), Order::Standby(ticket(1))],
                replace("t", Some(ticket(1))),
            ),
            (
                vec![Order::Standby(ticket(1)), restart("a")],
                replace("a", Some(ticket(1))),
            ),
            (
                vec![Order::Standby(ticket(1)), Order::Standby(ticket(2))],
                replace("t", Some(ticket(2))),
            ),
        ];
        for (orders, becomes) in cases {
            let shown = format!("{orders:?}");
            let mut orders = orders.into_iter();
            let first = orders
                .next()
                .and_then(Cause::of)
                .expect("it ends the process");
            assert_eq!(orders.fold(first, Cause::then), becomes, "{shown}");
        }
        assert_eq!(Cause::of(start()), None);
    }
}
