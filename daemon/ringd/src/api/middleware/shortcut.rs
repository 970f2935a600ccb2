//! Passes reads and writes of one key to their handlers without the router.
//!
//! The router and its layers box a request several times, which is a tenth of the work of a read. These requests
//! pass the same framing and reach the same handlers as they would through the router.

use std::{convert::Infallible, sync::Arc};

use axum::{
    Router,
    extract::{Request, State},
    http::Method,
    response::{IntoResponse, Response},
};
use tower::{ServiceExt, service_fn};

use super::framing::{self, Frame};
use crate::api::{
    error::ApiResult,
    query,
    routes::data::{self, key},
    server::Routes,
    state::ApiState,
};

struct Shortcut {
    router: Router,
    frame: Arc<Frame>,
    state: ApiState,
}

/// `router` answers all other requests.
pub fn in_front_of(router: Router, frame: Arc<Frame>, state: ApiState) -> Routes {
    let shortcut = Arc::new(Shortcut {
        router,
        frame,
        state,
    });
    Routes::new(service_fn(move |request| shortcut.clone().answer(request)))
}

impl Shortcut {
    async fn answer(self: Arc<Self>, request: Request) -> Result<Response, Infallible> {
        let is_taken = matches!(*request.method(), Method::GET | Method::PUT)
            && key::matches_route(request.uri().path());
        if !is_taken {
            return self.router.clone().oneshot(request).await;
        }
        let state = &self.state;
        let handler = |request| async move { read_or_write(state, request).await.into_response() };
        Ok(framing::around(&self.frame, key::ROUTE, request, handler).await)
    }
}

async fn read_or_write(state: &ApiState, request: Request) -> ApiResult<Response> {
    let (node, api) = (State(state.node.clone()), State(state.shared.clone()));
    if request.method() == Method::GET {
        data::read(node, api, query::parse(request.uri())?, request).await
    } else {
        data::write(node, api, query::parse(request.uri())?, request).await
    }
}
