//! A key that exists while its process runs.
//!
//! A heartbeat is a renewal, which wakes no watcher. The value is written again only after it has gone.
//! No heartbeat replaces the value of another client, so two processes with one key do not take turns.
//! Only an acknowledged write makes an owner: an equal value may be a successor's, and is renewed but not deleted.

use std::time::Duration;

use ringmaster_shared::json_text::JsonText;
use serde::Serialize;
use tokio::{sync::watch, task::AbortHandle, time::sleep};

use crate::{
    Client, Context, Error, Result,
    heartbeat::{Heartbeat, is_gone},
    keys::found,
    queue::Kind,
    value::to_json,
};

impl Client {
    /// Writes a JSON value, and keeps it until the [`Registration`] is dropped, or for `ttl` after the program dies.
    ///
    /// It replaces the key's value, so a restarted program does not wait for its earlier registration to expire.
    /// It fails as [`Self::put`] does, and may then be repeated.
    pub async fn register(
        &self,
        key: &str,
        value: &(impl Serialize + ?Sized),
        ttl: Duration,
    ) -> Result<Registration> {
        let (heartbeat, value) = (Heartbeat::new(self, key, ttl), to_json(key, value)?);
        let context = heartbeat.client.put(key, &value).ttl(ttl).await?;
        let (sender, state) = watch::channel(State {
            versions: Versions::written(context),
            error: None,
        });
        let task = tokio::spawn(keep_registered(heartbeat.clone(), value, sender));
        Ok(Registration {
            heartbeat,
            state,
            task: Some(task.abort_handle()),
        })
    }
}

/// A key that a background task renews every third of its time to live; see [`Client::register`].
///
/// If the key has expired during an outage or was deleted, the task writes it again.
/// If another client has replaced the value, the task waits until that one is gone.
///
/// Dropping it deletes the key in the background.
#[derive(Debug)]
#[must_use = "the key is deleted when the registration is dropped"]
pub struct Registration {
    heartbeat: Heartbeat,
    state: watch::Receiver<State>,
    /// `None` once it is stopped.
    task: Option<AbortHandle>,
}

#[derive(Debug)]
struct State {
    versions: Versions,
    error: Option<Error>,
}

#[derive(Debug, Clone)]
struct Versions {
    /// The one that heartbeats renew.
    renewed: Context,
    /// The only one that may be deleted.
    written: Context,
}

impl Versions {
    fn written(context: Context) -> Self {
        Self {
            renewed: context.clone(),
            written: context,
        }
    }
}

impl Registration {
    /// Why the last heartbeat failed, for a log or a health check. The task continues after any error.
    ///
    /// It also reports a task that has ended, as it does with its runtime.
    pub fn error(&self) -> Option<Error> {
        if self.state.has_changed().is_err() {
            return Some(Error::invalid("the task of the registration has ended"));
        }
        self.state.borrow().error.clone()
    }

    /// Deletes the key, unless another client has written it since. After an error, the key expires with its TTL.
    pub async fn deregister(mut self) -> Result<()> {
        if let Some(context) = self.stop() {
            self.heartbeat.delete(&context).await?;
        }
        Ok(())
    }

    /// The version to delete, the first time.
    fn stop(&mut self) -> Option<Context> {
        self.task.take()?.abort();
        Some(self.state.borrow().versions.written.clone())
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(context) = self.stop() {
            self.heartbeat.delete_in_background(context);
        }
    }
}

async fn keep_registered(heartbeat: Heartbeat, value: JsonText, state: watch::Sender<State>) {
    loop {
        sleep(heartbeat.ttl / 3).await;
        let mut backoff = heartbeat.backoff();
        loop {
            let known = state.borrow().versions.clone();
            let result = beat(&heartbeat, &value, known).await;
            let may_pass = result.as_ref().is_err_and(Error::is_temporary);
            state.send_modify(|state| match result {
                Ok(versions) => (state.versions, state.error) = (versions, None),
                Err(error) => state.error = Some(error),
            });
            if !may_pass {
                break;
            }
            backoff.pause().await;
        }
    }
}

async fn beat(heartbeat: &Heartbeat, value: &JsonText, known: Versions) -> Result<Versions> {
    let gone = match heartbeat.renew(&known.renewed, || ()).await {
        Err(error) if is_gone(&error) => error,
        renewed => return renewed.map(|_| known),
    };
    let client = heartbeat.hasty_client().in_background(Kind::Heartbeat);
    let key = &heartbeat.key;
    match found(client.read(|node| node.get(key)).await)? {
        None => {
            let write = client.put(key, value).if_absent().ttl(heartbeat.ttl);
            write.await.map(Versions::written)
        }
        Some(read) if read.value.to_value() == value.to_value() => {
            let renewed = read.context.into();
            heartbeat.renew(&renewed, || ()).await?;
            Ok(Versions { renewed, ..known })
        }
        Some(_) => Err(gone),
    }
}
