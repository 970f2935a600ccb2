//! A stored value as the string, hash or sorted set and the deadline that commands see.
//!
//! UTF-8 is stored as a JSON string, and anything else as raw bytes. Other JSON reads as its text, and stays JSON
//! unless a command replaces it.

use std::cell::OnceCell;

use bytes::Bytes;
use ringmaster_shared::{
    collection::CollectionKind,
    version::{Value, ValueType},
};

use crate::error::{Error, Result};

#[derive(Debug)]
pub struct Entry {
    bytes: Bytes,
    value_type: ValueType,
    /// The string that JSON stands for, once a command has needed it.
    string: OnceCell<Bytes>,
    /// A command has set the bytes, perhaps to what they were.
    pub is_new: bool,
    /// Unix milliseconds.
    pub deadline: Option<u64>,
}

/// As `TYPE` returns it.
pub fn type_name(value_type: Option<ValueType>) -> &'static str {
    match value_type {
        None => "none",
        Some(ValueType::Json | ValueType::Bytes) => "string",
        Some(ValueType::Collection(CollectionKind::Hash)) => "hash",
        Some(ValueType::Collection(CollectionKind::SortedSet)) => "zset",
    }
}

impl Entry {
    pub fn new(bytes: Bytes, deadline: Option<u64>) -> Self {
        Self {
            bytes,
            value_type: ValueType::Bytes,
            string: OnceCell::new(),
            is_new: true,
            deadline,
        }
    }

    pub fn new_collection(kind: CollectionKind, stored: Bytes, deadline: Option<u64>) -> Self {
        Self {
            value_type: ValueType::Collection(kind),
            ..Self::new(stored, deadline)
        }
    }

    pub fn of(value: &Value) -> Self {
        Self {
            value_type: value.value_type(),
            is_new: false,
            ..Self::new(value.bytes().clone(), value.deadline())
        }
    }

    pub fn value_type(&self) -> ValueType {
        self.value_type
    }

    pub fn string(&self) -> Result<&Bytes> {
        match self.value_type {
            ValueType::Collection(_) => Err(Error::wrong_type()),
            ValueType::Bytes => Ok(&self.bytes),
            ValueType::Json => Ok(self.string.get_or_init(|| {
                let string = serde_json::from_slice::<String>(&self.bytes);
                string.map_or_else(|_| self.bytes.clone(), Bytes::from)
            })),
        }
    }

    pub fn collection(&self, kind: CollectionKind) -> Result<&Bytes> {
        let is_of_kind = self.value_type == ValueType::Collection(kind);
        is_of_kind
            .then_some(&self.bytes)
            .ok_or_else(Error::wrong_type)
    }

    /// Text whose JSON would exceed `bytes_max` stays raw, so that a restore accepts every value.
    pub fn into_value(self, bytes_max: usize) -> Value {
        if self.is_new
            && self.value_type == ValueType::Bytes
            && let Ok(Ok(json)) = str::from_utf8(&self.bytes).map(serde_json::to_vec)
            && json.len() <= bytes_max
        {
            return Value::new(ValueType::Json, json.into(), self.deadline);
        }
        Value::new(self.value_type, self.bytes, self.deadline)
    }
}
