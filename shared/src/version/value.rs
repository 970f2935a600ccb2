//! A stored value, and its type.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::collection::CollectionKind;

/// The order of the variants and fields is the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// JSON text.
    Json(Bytes),
    /// Raw bytes (`application/octet-stream`).
    Raw(Bytes),
    /// One of the two that expires. The others keep their encoding.
    Expiring {
        /// Unix milliseconds.
        deadline: u64,
        is_raw: bool,
        bytes: Bytes,
    },
    /// Since data format 6. [`crate::collection`] describes the bytes.
    Collection {
        kind: CollectionKind,
        deadline: Option<u64>,
        bytes: Bytes,
    },
}

/// The field `raw` of the API. A collection is a string there, which clients of earlier releases fail to parse. So
/// none takes it for JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RawField", into = "RawField")]
pub enum ValueType {
    #[default]
    Json,
    Bytes,
    Collection(CollectionKind),
}

/// What `value` stands for: with true, `{"base64": ...}` stands for raw bytes; otherwise the name of a Redis type.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(untagged, expecting = r#"raw is true, false, "hash" or "zset""#)]
pub enum RawField {
    IsBytes(bool),
    Collection(CollectionKind),
}

impl From<RawField> for ValueType {
    fn from(field: RawField) -> Self {
        match field {
            RawField::IsBytes(false) => Self::Json,
            RawField::IsBytes(true) => Self::Bytes,
            RawField::Collection(kind) => Self::Collection(kind),
        }
    }
}

impl From<ValueType> for RawField {
    fn from(value_type: ValueType) -> Self {
        match value_type {
            ValueType::Collection(kind) => Self::Collection(kind),
            other => Self::IsBytes(other == ValueType::Bytes),
        }
    }
}

impl ValueType {
    pub fn is_json(&self) -> bool {
        *self == Self::Json
    }
}

impl Value {
    pub fn new(value_type: ValueType, bytes: Bytes, deadline: Option<u64>) -> Self {
        match (value_type, deadline) {
            (ValueType::Collection(kind), _) => Self::Collection {
                kind,
                deadline,
                bytes,
            },
            (_, Some(deadline)) => Self::Expiring {
                deadline,
                is_raw: value_type == ValueType::Bytes,
                bytes,
            },
            (ValueType::Json, None) => Self::Json(bytes),
            (ValueType::Bytes, None) => Self::Raw(bytes),
        }
    }

    pub fn value_type(&self) -> ValueType {
        match self {
            Self::Json(_) | Self::Expiring { is_raw: false, .. } => ValueType::Json,
            Self::Raw(_) | Self::Expiring { is_raw: true, .. } => ValueType::Bytes,
            Self::Collection { kind, .. } => ValueType::Collection(*kind),
        }
    }

    pub fn bytes(&self) -> &Bytes {
        match self {
            Self::Json(bytes)
            | Self::Raw(bytes)
            | Self::Expiring { bytes, .. }
            | Self::Collection { bytes, .. } => bytes,
        }
    }

    pub fn is_raw(&self) -> bool {
        self.value_type() == ValueType::Bytes
    }

    pub fn is_collection(&self) -> bool {
        matches!(self, Self::Collection { .. })
    }

    pub fn len(&self) -> usize {
        self.bytes().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
