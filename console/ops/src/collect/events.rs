//! Reads the event logs of all members as one. No event is returned twice.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError, admin::EventMark};
use ringmaster_shared::{event::Event, id::NodeId};

use crate::collect::Collector;

#[derive(Default)]
pub struct EventReader {
    marks: BTreeMap<NodeId, EventMark>,
    /// Of the last call: the members whose events are missing, and why.
    pub missing: Vec<(NodeId, ClientError)>,
}

impl EventReader {
    /// The events since the last call, by time. Those of a member that does not answer come with a later call.
    pub async fn read(&mut self, client: &Client) -> Result<Vec<Event>, ClientError> {
        let targets = Collector::new(client).addresses().await?.targets;
        let answers = join_all(targets.iter().map(|member| {
            let mark = self.marks.get(&member.id).copied().unwrap_or_default();
            member.node(client).new_events(mark)
        }));
        let mut all = Vec::new();
        self.missing.clear();
        for (member, answer) in targets.iter().zip(answers.await) {
            match answer {
                Ok((events, mark)) => {
                    self.marks.insert(member.id.clone(), mark);
                    all.extend(events);
                }
                Err(error) => self.missing.push((member.id.clone(), error)),
            }
        }
        all.sort_by_key(|event| event.time);
        Ok(all)
    }
}
