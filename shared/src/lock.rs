//! What a lock is: a key whose value is the claim of a process, as the client's lock writes it.

use std::{collections::BTreeMap, sync::LazyLock};

use memchr::memmem::{self, Finder};
use serde_json::value::RawValue;

/// The fields of the client's `Claim`.
const FIELDS: [&str; 5] = ["holder", "pid", "command", "since", "id"];

static HOLDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(br#""holder""#));

pub fn is_claim(json: &[u8]) -> bool {
    // the parser would quote any other value in its error
    if !json.trim_ascii_start().starts_with(b"{") {
        return false;
    }
    let object = serde_json::from_slice::<BTreeMap<String, &RawValue>>(json);
    object.is_ok_and(|object| FIELDS.iter().all(|field| object.contains_key(*field)))
}

/// True for any bytes that contain the start of a claim, and for few others. Fast enough for every write.
pub fn may_contain_claim(bytes: &[u8]) -> bool {
    // both fields come before the command, which may be long
    HOLDER.find(bytes).is_some() && memmem::find(bytes, br#""pid""#).is_some()
}
