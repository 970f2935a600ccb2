//! A test key that proves that a node serves writes and reads.

use std::collections::BTreeSet;

use jiff::Timestamp;
use ringmaster_client::{Client, Error as ClientError, Outcome, admin::Mutation};
use ringmaster_shared::{
    api::data::{ReadResponse, WriteResponse},
    json_text::JsonText,
};

use crate::cluster::Target;

pub(super) use crate::operations::procedure::CANARY_KEY as KEY;

/// How many nodes are asked to delete it.
const ATTEMPTS: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Canary {
    /// Nodes through which it was written, and not deleted since.
    at: BTreeSet<Target>,
}

impl Canary {
    /// Writes the key; returns its value.
    pub(super) async fn write(
        &mut self,
        client: &Client,
        through: &Target,
    ) -> Result<JsonText, ClientError> {
        let value = JsonText::string(&Timestamp::now().to_string());
        let answer = send(client, through, &Mutation::put(value.clone())).await;
        if !matches!(&answer, Err(error) if error.outcome() == Outcome::NotStored) {
            self.at.insert(through.clone());
        }
        answer.map(|()| value)
    }

    /// Writes through one node, and checks that a read through it returns the value.
    pub(super) async fn pass(&mut self, client: &Client, through: &Target) -> Result<(), String> {
        let written = self.write(client, through).await;
        let written = written.map_err(|e| e.to_string())?;
        let read = through.node(client).get(KEY).await;
        let read: ReadResponse = read.map_err(|e| e.to_string())?;
        if read.value == written {
            return Ok(());
        }
        let id = &through.id;
        Err(format!(
            "{id} does not return the value that was just written through it"
        ))
    }

    /// Deletes the key, through one of the nodes through which it was written. Returns the error if it
    /// remains among the users' keys.
    pub(super) async fn remove(&mut self, client: &Client) -> Option<ClientError> {
        let mut left = None;
        for through in std::mem::take(&mut self.at).iter().take(ATTEMPTS) {
            left = send(client, through, &Mutation::delete()).await.err();
            if left.is_none() {
                break;
            }
        }
        left
    }
}

async fn send(client: &Client, through: &Target, mutation: &Mutation) -> Result<(), ClientError> {
    let written = through.node(client).write::<WriteResponse>(KEY, mutation);
    written.await.map(drop)
}
