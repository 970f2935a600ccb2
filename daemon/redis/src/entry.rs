//! A stored value as the string and the deadline that commands see.
//!
//! UTF-8 is stored as a JSON string, and anything else as raw bytes. Other JSON reads as its text, and stays JSON
//! unless a command replaces it.

use std::cell::OnceCell;

use bytes::Bytes;
use ringmaster_shared::version::Value;

#[derive(Debug)]
pub struct Entry {
    bytes: Bytes,
    form: Form,
    /// Unix milliseconds.
    pub deadline: Option<u64>,
}

#[derive(Debug)]
enum Form {
    /// A command has set the bytes.
    New,
    Raw,
    /// With the string that it stands for, once a command has needed that.
    Json(OnceCell<Bytes>),
}

impl Entry {
    pub fn new(bytes: Bytes, deadline: Option<u64>) -> Self {
        let form = Form::New;
        Self {
            bytes,
            form,
            deadline,
        }
    }

    pub fn of(value: &Value) -> Self {
        Self {
            bytes: value.bytes().clone(),
            form: if value.is_raw() {
                Form::Raw
            } else {
                Form::Json(OnceCell::new())
            },
            deadline: value.deadline(),
        }
    }

    /// Whether a command has set the bytes, perhaps to what they were.
    pub fn is_new(&self) -> bool {
        matches!(self.form, Form::New)
    }

    pub fn content(&self) -> &Bytes {
        let Form::Json(content) = &self.form else {
            return &self.bytes;
        };
        content.get_or_init(|| {
            let string = serde_json::from_slice::<String>(&self.bytes);
            string.map_or_else(|_| self.bytes.clone(), Bytes::from)
        })
    }

    /// Text whose JSON would exceed `bytes_max` stays raw, so that a restore accepts every value.
    pub fn into_value(self, bytes_max: usize) -> Value {
        let value = match self.form {
            Form::Json(_) => Value::Json(self.bytes),
            Form::Raw => Value::Raw(self.bytes),
            Form::New => match str::from_utf8(&self.bytes).map(serde_json::to_vec) {
                Ok(Ok(json)) if json.len() <= bytes_max => Value::Json(json.into()),
                _ => Value::Raw(self.bytes),
            },
        };
        match self.deadline {
            Some(deadline) => value.until(deadline),
            None => value,
        }
    }
}
