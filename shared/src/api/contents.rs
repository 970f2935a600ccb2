//! What the store contains: `GET /api/v1/sizes` and `GET /api/v1/locks`.

use std::{collections::BTreeMap, ops::AddAssign};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{data::ReadResponse, top::Absence};
use crate::id::NodeId;

/// `GET /api/v1/sizes?prefix=&limit=`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SizesResponse {
    /// The members that have not reported. Other replicas stand in for them, or the figures are extrapolated.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Absence>)]
    pub missing: BTreeMap<NodeId, Absence>,
    /// Includes `other`, and the folders beyond the limit.
    pub total: Size,
    /// The keys that the token may not read.
    pub other: Size,
    /// The folders directly below the requested prefix, the largest first. That prefix itself stands for the keys in no
    /// such folder.
    pub prefixes: Vec<PrefixSize>,
    /// The largest keys of the sample, the largest first.
    pub largest: Vec<KeySize>,
}

/// Of one copy of some keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Size {
    pub keys: u64,
    /// Of keys and values.
    pub bytes: u64,
    /// The keys whose value has a deadline.
    pub expiring: u64,
    /// The figures come from a sample of the partitions.
    pub estimated: bool,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.expiring += other.expiring;
        self.estimated |= other.estimated;
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PrefixSize {
    pub prefix: String,
    #[serde(flatten)]
    pub size: Size,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeySize {
    pub key: String,
    /// Of the key and its values.
    pub bytes: u64,
}

/// `GET /api/v1/locks?prefix=&after=&limit=`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LocksResponse {
    /// A quorum read of each key that the token may read and whose value looks like a lock, in byte order.
    pub locks: Vec<ReadResponse>,
    /// Pass it as `after` to get the next page. Only the last page has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Locks may be missing, because too few replicas of some partition have reported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The members that have not reported.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Absence>)]
    pub missing: BTreeMap<NodeId, Absence>,
}
