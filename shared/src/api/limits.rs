//! `/api/v1/limits`: rates that an operator sets for a client or a prefix, in the whole cluster and for a set time.

use std::{collections::BTreeMap, net::IpAddr};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::top::{Absence, ClientId};
use crate::id::NodeId;

/// In force at the same time.
pub const LIMITS_MAX: usize = 32;
/// The longest time of a limit, so that none is forgotten.
pub const SECONDS_MAX: u64 = 24 * 3600;
/// Renewals and releases of locks that each node admits in a second beyond its part of a limit.
pub const LOCK_ALLOWANCE: u32 = 30;

/// Of a User-Agent, and of the name of a Redis client.
pub const AGENT_BYTES_MAX: usize = 32;

/// The product of a User-Agent, without its version.
pub fn agent_name(text: &[u8]) -> &str {
    let name = text.iter().take(AGENT_BYTES_MAX);
    let name = name.take_while(|byte| byte.is_ascii_graphic() && **byte != b'/');
    str::from_utf8(&text[..name.count()]).unwrap_or_default()
}

/// The requests that match all given fields. An empty text matches the clients that have none.
#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema,
)]
#[serde(deny_unknown_fields)]
pub struct Selector {
    /// The name of a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub address: Option<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
}

impl Selector {
    pub fn of_client(client: &ClientId) -> Self {
        Self {
            token: Some(client.token.clone()).filter(|token| !token.is_empty()),
            address: client.address.parse().ok(),
            agent: Some(client.agent.clone()),
            prefix: None,
        }
    }

    pub fn matches_client(&self, token: &str, address: IpAddr, agent: &str) -> bool {
        let is_agent = |own: &String| {
            let shortened = [own.get(..AGENT_BYTES_MAX), Some(agent_name(own.as_bytes()))];
            own == agent || (!agent.is_empty() && shortened.contains(&Some(agent)))
        };
        self.token.as_ref().is_none_or(|own| own == token)
            && self.address.is_none_or(|own| own == address)
            && self.agent.as_ref().is_none_or(is_agent)
    }

    /// `token shop at 10.0.3.7`. It leaves out the prefix unless `names_keys`, because not every token may read it.
    pub fn describe(&self, names_keys: bool) -> String {
        let named = |what: &str, name: &String| match name.as_str() {
            "" => format!("no {what}"),
            name => format!("{what} {}", name.escape_debug()),
        };
        let prefix = |prefix: &String| {
            if names_keys {
                format!("prefix {prefix:?}")
            } else {
                "a prefix".to_owned()
            }
        };
        let parts = [
            self.token.as_ref().map(|name| named("token", name)),
            self.agent.as_ref().map(|name| named("agent", name)),
            self.address.map(|address| format!("address {address}")),
            self.prefix.as_ref().map(prefix),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Limit {
    pub selector: Selector,
    /// Requests a second in the whole cluster; 0 blocks.
    pub rate: u32,
    #[schema(value_type = String, format = DateTime)]
    pub until: Timestamp,
    /// The name of the token that set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_by: Option<String>,
}

impl Limit {
    /// `500 requests a second`, or `no requests`.
    pub fn rate_in_words(&self) -> String {
        match self.rate {
            0 => "no requests".to_owned(),
            1 => "1 request a second".to_owned(),
            rate => format!("{rate} requests a second"),
        }
    }
}

/// Replaces the limit with the same selector.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LimitOrder {
    pub selector: Selector,
    /// Requests a second in the whole cluster; 0 blocks.
    #[serde(default)]
    pub rate: u32,
    /// How long it lasts, at most a day; 0 removes the limit.
    #[serde(deserialize_with = "crate::time::whole_seconds_field")]
    pub seconds: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitsResponse {
    /// Without those for prefixes that the token may not read.
    pub limits: Vec<Limit>,
    /// The members that have not confirmed them. One that is too old limits nothing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Absence>)]
    pub missing: BTreeMap<NodeId, Absence>,
    /// Why the new limit may stop more or less than was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The limits of a node, without their names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ActiveLimits {
    pub count: usize,
    /// The end of the last one.
    #[schema(value_type = String, format = DateTime)]
    pub until: Timestamp,
}
