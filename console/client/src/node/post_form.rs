//! Sends a conditional write as a POST. A proxy would repeat a PUT or DELETE, and the 412 of that would hide the
//! success of the first.
//!
//! Only a node of the previous release gets the PUT or DELETE. Its `NOT_FOUND` decides without its document, because
//! behind a balancer another node may serve that.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hyper::Method;
use ringmaster_shared::api::feature::{DOCUMENT_PATH, Feature};
use serde_json::Value;
use tokio::time::Instant;

use super::{Node, get};
use crate::{
    ErrorCode, Result,
    http::{Request, Response},
};

/// After this time, a node may have been upgraded.
const KNOWN_FOR: Duration = Duration::from_secs(60);
/// The previous release closes the connection without reading the body. During a larger one, its refusal may be lost.
const SMALL_BODY: usize = 8 << 10;

/// Whether each node takes the POST form, and since when that is known.
#[derive(Debug, Default)]
pub struct PostForms(Mutex<HashMap<String, (bool, Instant)>>);

impl PostForms {
    fn set(&self, address: &str, takes_post: bool) {
        let known = (takes_post, Instant::now());
        self.all().insert(address.to_owned(), known);
    }

    fn get(&self, address: &str) -> Option<bool> {
        let (takes_post, since) = *self.all().get(address)?;
        (since.elapsed() < KNOWN_FOR).then_some(takes_post)
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, (bool, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node<'_> {
    /// `request` is a PUT or DELETE with a condition.
    pub(super) async fn send_conditional(self, request: Request) -> Result<Response> {
        if self.takes_post(&request).await? {
            let end = request.path.find('?').unwrap_or(request.path.len());
            let (key, query) = request.path.split_at(end);
            let post = Request {
                method: Method::POST,
                path: format!("{key}/{}{query}", request.method.as_str().to_lowercase()),
                ..request.clone()
            };
            match self.send(&post).await {
                Err(error) if error.is(ErrorCode::NotFound) => {
                    self.transport.post_forms.set(self.address, false);
                    self.transport.drop_idle(Instant::now());
                }
                response => return response,
            }
        }
        self.send(&request).await
    }

    async fn takes_post(self, request: &Request) -> Result<bool> {
        let known = self.transport.post_forms.get(self.address);
        if known.is_some() || request.body.len() <= SMALL_BODY {
            return Ok(known.unwrap_or(true));
        }
        let takes_post = match self.call::<Value>(get(DOCUMENT_PATH)).await {
            Ok(document) => Feature::CONDITIONAL_PUT.is_in(&document) != Some(false),
            Err(error) if error.is_temporary() => return Err(error.without_effect()),
            // a proxy may hide the document
            Err(_) => true,
        };
        self.transport.post_forms.set(self.address, takes_post);
        Ok(takes_post)
    }
}
