//! Sends a request about several keys to one replica.

use futures_util::future::join_all;
use ringd_rpc::{
    UnexpectedResponse,
    frames::{BatchAnswer, Request, Response},
    peers::{Class, PeerError},
};
use ringmaster_shared::id::{Epoch, NodeId};
use tokio::time::Instant;

use super::{AskError, ReplicaClient, may_arrive, reason_of, within};
use crate::coordinator::protocol::messages::FailureKind;

/// For each key, in their order: what [`ReplicaClient::ask`] would return. `None` for a read or promise that must be
/// repeated as a single request.
pub type KeyResponses = Vec<Option<Result<Response, AskError>>>;

impl ReplicaClient {
    /// Sends a batch or group. An error holds for all of its keys.
    pub async fn ask_batch(
        &self,
        to: &NodeId,
        class: Class,
        epoch: Epoch,
        request: Request,
        deadline: Instant,
    ) -> Result<KeyResponses, AskError> {
        let keys = request.batch_len().unwrap_or_default();
        if to == &self.local.node_id {
            let response = self.local.serve(epoch, request).await;
            return self.for_each_key(self.classify(response)?, keys);
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let call = self.network.call(to, class, epoch, &request, left);
        let may_have_arrived = match within(to, deadline, left, call).await {
            Ok(Response::EpochAhead { .. }) => {
                self.push_topology(to, left).await;
                false
            }
            Ok(response) => return self.for_each_key(self.classify(response)?, keys),
            Err(error @ PeerError::Timeout { .. }) => {
                return Err(AskError::failed(FailureKind::Unknown, reason_of(&error)));
            }
            Err(error) => may_arrive(&error),
        };
        // the records of single reads may be large, so the caller decides how many it holds at once
        let Some(writes) = request.into_single_writes() else {
            return Ok(vec![None; keys]);
        };
        let ask = async |write| {
            let answer = self.ask(to, class, epoch, write, deadline).await;
            Some(answer.map_err(|error| error.after(may_have_arrived)))
        };
        Ok(join_all(writes.into_iter().map(ask)).await)
    }

    fn for_each_key(&self, response: Response, keys: usize) -> Result<KeyResponses, AskError> {
        match response {
            Response::Batch { answers } if answers.len() == keys => {
                let classify = |answer: BatchAnswer| Some(self.classify(answer.into_response()?));
                Ok(answers.into_iter().map(classify).collect())
            }
            _ => Err(UnexpectedResponse.into()),
        }
    }
}
