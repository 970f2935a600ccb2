//! The blocking read: `GET /api/v1/data/{key}?wait=`. It has the answers of a plain read, only later.

use std::{pin::pin, sync::Arc, time::Duration};

use axum::{
    extract::Request,
    http::{Method, StatusCode, Uri, header, request::Parts},
    response::{IntoResponse, Response},
};
use ringd_replication::{
    coordinator::ReadOutcome,
    watch::{Content, Event, Form, KeyState, Scope, Subject, Watcher},
};
use ringmaster_shared::{
    api::{data::Consistency, top::WatchKind, watch::WAIT_MAX_SECONDS},
    error::ErrorCode,
    key::Key,
};
use tokio::time::{Instant, sleep};

use super::{
    ReadOptions, conditions, key, read_answer,
    service::DataService,
    watch::watching::{self, Interruptions},
};
use crate::api::{
    error::{ApiError, ApiResult},
    middleware::recording::{Waited, client_of},
    query::{self, Query},
    server::client_connection::WAITED,
    state::Api,
};

pub async fn read(
    service: &DataService<'_>,
    api: &Api,
    key: &Key,
    request: &Parts,
    seconds: f64,
    consistency: Consistency,
) -> ApiResult<Response> {
    let waited = WAITED.try_get().unwrap_or_default();
    let time = checked(seconds, consistency)?.saturating_sub(waited);
    let subject = Subject {
        scope: Scope::Key(key.clone()),
        form: Form::Read,
        has_state: true,
    };
    let mut read = BlockingRead {
        watcher: watching::open(service, api, subject, None)?,
        service,
        key,
        request,
    };
    let (recorder, client) = (&service.node().recorder, client_of(request));
    let _counted = recorder.watching(key.as_str(), WatchKind::Wait, client);
    let interruptions = Interruptions::new(&request.extensions);
    let began = Instant::now();
    let answer = tokio::select! {
        answer = read.answer(time, &interruptions) => answer,
        error = interruptions.error(service.node()) => Err(error),
    };
    drop(read);
    let mut response = match answer {
        Ok(answer) => api.answers.answer(answer).await.into_response(),
        Err(error) => error.into_response(),
    };
    response.extensions_mut().insert(Waited(began.elapsed()));
    Ok(response)
}

fn checked(seconds: f64, consistency: Consistency) -> ApiResult<Duration> {
    let why = if !(1.0..=WAIT_MAX_SECONDS as f64).contains(&seconds) {
        format!("wait must be 1 to {WAIT_MAX_SECONDS} seconds")
    } else if consistency != Consistency::Quorum {
        "wait needs consistency=quorum".to_owned()
    } else {
        return Ok(Duration::from_secs_f64(seconds));
    };
    Err(ApiError::bad_request(format!("query string: {why}")))
}

/// Whether the query may be that of a blocking read.
pub fn is_requested(uri: &Uri) -> bool {
    uri.query().is_some_and(|query| query.contains("wait="))
}

/// The URI without `wait`, if the request is a valid blocking read.
pub fn as_plain_read(request: &Request) -> Option<Uri> {
    let uri = request.uri();
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let Query(options) = query::parse::<ReadOptions>(uri).ok()?;
    checked(options.wait?, options.consistency).ok()?;
    (is_read && key::matches_route(uri.path())).then(|| uri.path().parse().ok())?
}

struct BlockingRead<'a> {
    watcher: Watcher,
    service: &'a DataService<'a>,
    key: &'a Key,
    request: &'a Parts,
}

impl BlockingRead<'_> {
    async fn answer(
        &mut self,
        time: Duration,
        interruptions: &Interruptions,
    ) -> ApiResult<Response> {
        let mut time_is_over = pin!(sleep(time));
        let mut state = self.next_state(false).await?;
        loop {
            let answer = self.answer_for(&state);
            if !self.must_wait(&state, &answer)? {
                return answer;
            }
            drop((answer, state));
            state = tokio::select! {
                state = self.next_state(true) => state?,
                () = &mut time_is_over => break,
                () = interruptions.client_closed() => break,
            };
        }
        // "unchanged" must be as true as in a plain read
        self.watcher.rejoin();
        let state = self.next_state(false).await?;
        self.answer_for(&state)
    }

    /// The first state after the watcher's barrier, or a later change.
    async fn next_state(&mut self, waits_for_quorum: bool) -> ApiResult<Arc<KeyState>> {
        loop {
            match self.watcher.next().await {
                Event::Changed(state) => return Ok(state),
                Event::Stale(lag) if !waits_for_quorum => return Err(watching::lag_error(&lag)),
                Event::TooLarge => return Err(watching::too_large()),
                Event::Reset | Event::Synced { .. } | Event::Stale(_) | Event::Waiting => {}
            }
        }
    }

    fn answer_for(&self, state: &KeyState) -> ApiResult<Response> {
        read_answer(
            self.service,
            self.key,
            &self.request.headers,
            outcome(state)?,
        )
    }

    /// Whether the client asked to wait for another answer than this.
    fn must_wait(&self, state: &KeyState, answer: &ApiResult<Response>) -> ApiResult<bool> {
        let headers = &self.request.headers;
        match (answer, headers.get(header::IF_NONE_MATCH)) {
            (Ok(response), _) => Ok(response.status() == StatusCode::NOT_MODIFIED),
            (Err(error), _) if error.code() != ErrorCode::KeyNotFound => Ok(false),
            (Err(_), None) => Ok(true),
            (Err(_), Some(tags)) if tags == "*" => Ok(false),
            // the context of a 404 names a version too, so a client can always send its last context
            (Err(_), Some(_)) => {
                let context = self.service.token(self.key, &outcome(state)?.record.clock);
                conditions::is_known(headers, &context, conditions::Form::Json)
            }
        }
    }
}

fn outcome(state: &KeyState) -> ApiResult<&ReadOutcome> {
    let Content::Read(outcome) = &state.content else {
        let why = "a bug in ringd: a blocking read got the event of a stream";
        return Err(ApiError::internal(why));
    };
    Ok(outcome)
}
