//! The JSON body of an operator's request. Such a request takes no parameters.

use axum::extract::{FromRequest, Request};
use serde::de::DeserializeOwned;

use crate::api::{
    error::{ApiError, ApiResult},
    query::{self, NoParameters},
    state::ApiState,
};

pub struct AdminBody<T>(pub T);

/// An empty body stands for the default.
pub struct OptionalBody<T>(pub T);

impl<T: DeserializeOwned> FromRequest<ApiState> for AdminBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &ApiState) -> ApiResult<Self> {
        query::parse::<NoParameters>(request.uri())?;
        let (head, body) = request.into_parts();
        let order = state.shared.orders.json(&head.headers, body);
        order.await.map(Self)
    }
}

impl<T: DeserializeOwned + Default> FromRequest<ApiState> for OptionalBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &ApiState) -> ApiResult<Self> {
        query::parse::<NoParameters>(request.uri())?;
        let (head, body) = request.into_parts();
        let order = state.shared.orders.optional_json(&head.headers, body);
        order.await.map(Self)
    }
}
