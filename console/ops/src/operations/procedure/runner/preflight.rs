//! Has all nodes test their next start before the first one stops. A node applies the rules of the procedure that has its
//! lease.

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError, admin::Order};
use ringmaster_shared::api::{admin::RestartOrder, health::StatusResponse};

use super::{Runner, Stop};
use crate::{
    cluster::{Target, messages::refuses_for_new_ca, restart::DrainCause},
    operations::{procedure::lease::Lease, progress::ProcedureKind},
};

impl Runner {
    /// Fails with the first node that could not start again.
    pub(super) async fn test_restarts<'a>(
        &self,
        orders: &Client,
        targets: &'a [Target],
    ) -> Result<(), (&'a Target, ClientError)> {
        let test = Order::Restart(RestartOrder {
            check_only: true,
            ..RestartOrder::default()
        });
        let is_clean = self.job.kind() == ProcedureKind::CleanRestart;
        let answers = join_all(targets.iter().map(|t| t.node(orders).order(&test))).await;
        for (target, answer) in targets.iter().zip(answers) {
            match answer {
                // without a lease, a node assumes that the others keep their certificates
                Err(error) if is_clean && refuses_for_new_ca(error.why()) => {}
                answer => drop(answer.map_err(|error| (target, error))?),
            }
        }
        Ok(())
    }

    /// For a node of any cluster, before a merge. A lease forbids the merge, so it lasts only for this test.
    pub(super) async fn test_before_merge(
        &self,
        at: &str,
        own: &StatusResponse,
    ) -> Result<(), Stop> {
        if DrainCause::of(own) == Some(DrainCause::Stopping) {
            return Ok(());
        }
        let node = [Target::new(
            own.node.id.clone(),
            &own.cluster.cluster_id,
            at.to_owned(),
        )];
        // a lease shows as a restart in the node's events, and changes the verdict only if something has changed
        let restart = own.node.clean_restart.as_ref();
        let tested = if restart.is_some_and(|own| own.replaces_process.is_some()) {
            let lease = Lease::begin(&self.client, self.procedure(&node, 0), node.to_vec(), None);
            let (lease, _) = lease.await.map_err(Stop::Failed)?;
            let tested = self.test_restarts(&lease.orders(), &node).await;
            lease.end(true).await;
            tested
        } else {
            self.test_restarts(&self.client, &node).await
        };
        tested.map_err(|(_, error)| error.into())
    }
}
