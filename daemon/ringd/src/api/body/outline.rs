//! Checks the limits of a large JSON body before its parts take memory.
//!
//! Only the values of keys are large. Outside them, no list is longer than a batch, and no string is longer than
//! a context. Parsing would copy such input, and repeat it in an error.

use std::{cell::OnceCell, fmt};

use ringmaster_shared::{api::data::BATCH_MAX, context::CONTEXT_MAX_CHARS, error::ErrorCode};
use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::json;

use crate::api::error::{ApiError, ApiResult};

/// With room for the suffix of an `ETag`.
const STRING_BYTES_MAX: usize = CONTEXT_MAX_CHARS + 1024;

/// Other errors are left to the parser of the body, which stops at the same place or earlier.
pub fn check(text: &str) -> ApiResult<()> {
    let refusal = OnceCell::new();
    let outline = Outline {
        field: "the body",
        refusal: &refusal,
    };
    let _ = outline.deserialize(&mut serde_json::Deserializer::from_str(text));
    refusal.into_inner().map_or(Ok(()), Err)
}

pub fn too_many_keys() -> ApiError {
    let why = format!("a batch may have {BATCH_MAX} keys, this one has more; send several");
    ApiError::new(ErrorCode::TooLarge, why).details(json!({"limit_keys": BATCH_MAX}))
}

/// Walks one JSON value, and returns it if it is a string.
#[derive(Clone, Copy)]
struct Outline<'a> {
    field: &'a str,
    refusal: &'a OnceCell<ApiError>,
}

impl Outline<'_> {
    fn stop<E: Error>(self, refusal: ApiError) -> E {
        self.refusal.get_or_init(|| refusal);
        E::custom("over a limit")
    }
}

impl<'de> DeserializeSeed<'de> for Outline<'_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<String, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Outline<'_> {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<String, E> {
        Ok(String::new())
    }

    fn visit_bool<E>(self, _: bool) -> Result<String, E> {
        Ok(String::new())
    }

    fn visit_i64<E>(self, _: i64) -> Result<String, E> {
        Ok(String::new())
    }

    fn visit_u64<E>(self, _: u64) -> Result<String, E> {
        Ok(String::new())
    }

    fn visit_f64<E>(self, _: f64) -> Result<String, E> {
        Ok(String::new())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        if text.len() <= STRING_BYTES_MAX {
            return Ok(text.to_owned());
        }
        Err(self.stop(super::invalid(&format!(
            "{}: a string of {} bytes; only \"value\" may be that long",
            self.field,
            text.len()
        ))))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<String, A::Error> {
        for _ in 0..=BATCH_MAX {
            if items.next_element_seed(self)?.is_none() {
                return Ok(String::new());
            }
        }
        Err(self.stop(too_many_keys()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<String, A::Error> {
        while let Some(field) = fields.next_key_seed(self)? {
            if field == "value" {
                fields.next_value::<IgnoredAny>()?;
            } else {
                let field = &field;
                fields.next_value_seed(Outline { field, ..self })?;
            }
        }
        Ok(String::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_may_be_long() {
        let code = |body: serde_json::Value| check(&body.to_string()).err().map(|e| e.code());
        let (long, many) = ("x".repeat(STRING_BYTES_MAX + 1), vec![0; BATCH_MAX + 1]);
        let entry = json!({"key": "k", "value": {"a": long, "b": many}, "ttl": 1.5});
        assert_eq!(code(json!({"entries": vec![entry; BATCH_MAX]})), None);
        assert_eq!(code(json!({"keys": many})), Some(ErrorCode::TooLarge));
        for body in [
            json!({"entries": long}),
            json!({"keys": ["value", long]}),
            json!({"entries": [{"value": 1, "ttl": long}]}),
            json!({long.as_str(): 1}),
        ] {
            assert_eq!(code(body), Some(ErrorCode::BadBody));
        }
    }

    #[test]
    fn it_stops_after_the_first_entry_too_many() {
        let unfinished = format!(r#"{{"keys": [{}"k""#, "1,".repeat(BATCH_MAX));
        let refusal = check(&unfinished).expect_err("too many");
        assert_eq!(refusal.code(), ErrorCode::TooLarge);
    }
}
