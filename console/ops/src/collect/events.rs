//! Reads the event logs of all members as one. No event is returned twice.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError, admin::EventMark};
use ringmaster_shared::{event::Event, id::NodeId};

use crate::collect::snapshot::find_targets;

#[derive(Default)]
pub struct EventReader {
    marks: BTreeMap<NodeId, EventMark>,
}

impl EventReader {
    /// The events since the last call, by time. Those of a member that does not answer come with a later call.
    pub async fn read(&mut self, client: &Client) -> Result<Vec<Event>, ClientError> {
        let targets = find_targets(client).await?;
        let answers = join_all(targets.iter().map(|member| {
            let mark = self.marks.get(&member.id).copied().unwrap_or_default();
            client.node(&member.address).new_events(mark)
        }));
        let mut all = Vec::new();
        for (member, answer) in targets.iter().zip(answers.await) {
            if let Ok((events, mark)) = answer {
                self.marks.insert(member.id.clone(), mark);
                all.extend(events);
            }
        }
        all.sort_by_key(|event| event.time);
        Ok(all)
    }
}
