//! Which loss an operator accepts with `admin/refill`. Pure.

use ringd_replication::transfer::data_recovery::BlockedRecovery;

/// What a running node has lost.
#[derive(Debug, Clone, Default)]
pub struct Losses {
    pub blocked: Option<BlockedRecovery>,
    pub is_acceptor_state_lost: bool,
    /// `storage.loss` of the status.
    pub reported: Option<String>,
    /// The node copies its data from the other replicas.
    pub is_recovering: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcceptedLoss {
    /// The node recovers without the data of the replicas that it has waited for.
    Partitions(BlockedRecovery),
    /// The node votes on ring changes again.
    AcceptorState,
    /// The node stops reporting this loss.
    Reported(String),
}

impl Losses {
    /// One request accepts one loss. Fails with the state of a node that has none to accept.
    pub fn first(self) -> Result<AcceptedLoss, &'static str> {
        if let Some(blocked) = self.blocked {
            Ok(AcceptedLoss::Partitions(blocked))
        } else if self.is_acceptor_state_lost {
            Ok(AcceptedLoss::AcceptorState)
        } else if self.is_recovering {
            Err("is recovering its data from the other replicas and waits for no decision")
        } else {
            self.reported
                .map(AcceptedLoss::Reported)
                .ok_or("has all its data")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_that_blocks_the_node_is_accepted_before_one_that_is_only_reported() {
        let blocked = BlockedRecovery {
            with: [].into(),
            partitions: 1,
            empty: 0,
            has_fallback: false,
        };
        let mut losses = Losses {
            blocked: Some(blocked.clone()),
            is_acceptor_state_lost: true,
            reported: Some("x".into()),
            is_recovering: true,
        };
        assert_eq!(
            losses.clone().first(),
            Ok(AcceptedLoss::Partitions(blocked))
        );
        losses.blocked = None;
        assert_eq!(losses.clone().first(), Ok(AcceptedLoss::AcceptorState));
        losses.is_acceptor_state_lost = false;
        assert!(
            losses.clone().first().is_err(),
            "the recovery may repair it"
        );
        losses.is_recovering = false;
        assert_eq!(losses.first(), Ok(AcceptedLoss::Reported("x".into())));
        assert!(Losses::default().first().is_err());
    }
}
