//! The routes that show what applications do: their load, their data and their locks.

use ringmaster_shared::api::{
    contents::{LocksResponse, SizesResponse},
    limits::{LimitOrder, LimitsResponse},
    tokens::TokensResponse,
    top::{TopQuery, TopResponse},
};

use super::{Node, PATIENT_TIMEOUT, encode, get, path};
use crate::Result;

impl Node<'_> {
    /// The load of the whole cluster.
    pub async fn top(self, query: &TopQuery) -> Result<TopResponse> {
        let limit = query.limit.map(|limit| limit.to_string());
        let at = query.at.map(|at| at.to_string());
        let parameters = [
            ("at", at.as_ref()),
            ("prefix", Some(&query.prefix)),
            ("token", query.token.as_ref()),
            ("address", query.address.as_ref()),
            ("agent", query.agent.as_ref()),
            ("limit", limit.as_ref()),
        ];
        self.call(get(path("/api/v1/top", &parameters))).await
    }

    /// The limits that are in force.
    pub async fn limits(self) -> Result<LimitsResponse> {
        self.call(get("/api/v1/limits")).await
    }

    /// Sets or removes a limit in the whole cluster.
    pub async fn change_limit(self, order: &LimitOrder) -> Result<LimitsResponse> {
        self.post("/api/v1/limits", order).await
    }

    /// The tokens of all members, with their last use.
    pub async fn tokens(self) -> Result<TokensResponse> {
        self.call(get("/api/v1/tokens")).await
    }

    /// The sizes of up to `limit` folders below `prefix`. The nodes read a sample of their data for it.
    pub async fn sizes(self, prefix: &str, limit: usize) -> Result<SizesResponse> {
        let path = format!("/api/v1/sizes?prefix={}&limit={limit}", encode(prefix));
        let patient = self.with_timeout(PATIENT_TIMEOUT.max(self.timeout));
        patient.call(get(path)).await
    }

    /// A page of up to `limit` locks with this prefix.
    pub async fn locks(
        self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<LocksResponse> {
        let limit = limit.to_string();
        let parameters = [
            ("prefix", Some(prefix)),
            ("after", after),
            ("limit", Some(&limit)),
        ];
        let patient = self.with_timeout(PATIENT_TIMEOUT.max(self.timeout));
        patient.call(get(path("/api/v1/locks", &parameters))).await
    }
}
