//! `/api/v1/tokens`: the tokens that the members accept. It shows no token and no hash of one.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::top::Absence;
use crate::{id::NodeId, rights::Rights};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokensResponse {
    /// Sorted by name. A name appears more than once if the members differ in its token.
    pub tokens: Vec<TokenInfo>,
    /// The members that have reported.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
    /// The other members, which may accept other tokens.
    #[schema(value_type = BTreeMap<String, Absence>)]
    pub missing: BTreeMap<NodeId, Absence>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenInfo {
    pub name: String,
    /// Differs between tokens with another secret, other permissions or another expiry.
    pub fingerprint: String,
    pub rights: Rights,
    /// The first moment at which it is not valid.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires: Option<Timestamp>,
    /// The latest request with it; the present while a watch or a feed is open. Null if no member remembers one.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_use: Option<Timestamp>,
    /// Since then, each of `nodes` has had this token without a restart. An earlier use may be forgotten.
    #[schema(value_type = String, format = DateTime)]
    pub tracked_since: Timestamp,
    /// The members that have it.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeId>,
}
