//! Gathers a quorum of bulk reads, for listings and backups: replaces replicas that fail or are late, and
//! adopts a later topology. It ends by the deadline.

use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};
use ringd_rpc::{
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::id::{Epoch, NodeId};
use tokio::time::{Instant, sleep_until};

use crate::{
    coordinator::{Inner, ReplicationError, protocol::quorum::QuorumTracker},
    replica_client::AskError,
};

/// Who waits for the replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// Without a quorum, it awaits all replicas, so that the error can give the reason of each.
    Listing,
    /// Its replicas pause between pages while clients keep them busy.
    Backup,
}

impl Reader {
    /// A replica that is silent for so long is not waited for, if another one can take its place.
    fn hedge_delay(self) -> Duration {
        match self {
            Self::Listing => Duration::from_millis(50),
            Self::Backup => Duration::from_secs(1),
        }
    }
}

impl Inner {
    /// The results of the replicas that `responses` asks, which then says whether they are a quorum. `None` if the
    /// topology has changed.
    pub async fn gather<T>(
        &self,
        responses: &mut QuorumTracker,
        reader: Reader,
        epoch: Epoch,
        deadline: Instant,
        request: impl Fn(&NodeId) -> Request,
        content: impl Fn(Result<Response, AskError>) -> Result<T, AskError>,
    ) -> Result<Option<Vec<(NodeId, T)>>, ReplicationError> {
        let client = &self.ctx.client;
        let ask = |id: NodeId| {
            let request = request(&id);
            async move {
                let answer = client.ask(&id, Class::Bulk, epoch, request, deadline).await;
                (id, answer)
            }
        };
        let mut calls: FuturesUnordered<_> = responses.waiting().iter().cloned().map(ask).collect();
        let (mut results, mut hedge_at) = (Vec::new(), Instant::now() + reader.hedge_delay());
        let awaits_all = reader == Reader::Listing;
        while !responses.is_met() && !calls.is_empty() && (awaits_all || responses.can_be_met()) {
            let more = tokio::select! {
                biased;
                Some((id, answer)) = calls.next() => {
                    match content(answer) {
                        Ok(response) => {
                            responses.answered(&id);
                            results.push((id, response));
                        }
                        Err(AskError::Failed(failure)) => responses.failed(&id, failure.why),
                        Err(AskError::Newer { topology, .. }) => {
                            // a pending request to the local replica holds its epoch, and adopting waits for that
                            drop(calls);
                            let adopted = client.adopt(*topology, deadline).await;
                            return adopted.map(|()| None).map_err(ReplicationError::Storage);
                        }
                    }
                    responses.ask_for_failed()
                }
                () = sleep_until(hedge_at.min(deadline)) => {
                    if Instant::now() >= deadline {
                        break;
                    }
                    hedge_at = Instant::now() + reader.hedge_delay();
                    responses.ask_for_late()
                }
            };
            calls.extend(more.into_iter().map(ask));
        }
        Ok(Some(results))
    }
}
