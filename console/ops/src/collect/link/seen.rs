//! Reports of the network tasks to the driver.

use ringmaster_client::admin::EventMark;
use ringmaster_shared::{
    api::{
        history::HistoryResponse,
        ring::{ClusterResponse, RingResponse},
    },
    event::Event,
    feed::Frame,
};

use super::TryId;
use crate::cluster::{NodeReport, Report};

#[derive(Debug)]
pub(super) enum TaskReport {
    Frame {
        id: TryId,
        frame: Box<Frame>,
    },
    Pong {
        id: TryId,
        rtt_ms: u64,
    },
    /// A node refused the feed, because it serves too many.
    FeedLimit,
    FeedEnded {
        id: TryId,
        reason: String,
    },
    Polled {
        id: TryId,
        rtt_ms: u64,
        result: Result<Box<ClusterResponse>, ringmaster_client::Error>,
    },
    /// The result of a direct status request.
    Asked {
        report: Box<NodeReport>,
        /// The events since the last request, and the mark for the next one.
        events: Option<(Vec<Event>, EventMark)>,
    },
    Observed(Report),
    /// The load of a node in the last hour.
    History {
        address: String,
        history: Box<HistoryResponse>,
    },
    /// The ring with its table, if it could be fetched.
    Table(Option<Box<RingResponse>>),
}
