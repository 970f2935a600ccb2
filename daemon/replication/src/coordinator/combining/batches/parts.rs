//! Divides the writes of a client's batch into parts. Pure.
//!
//! A part has each key once, so the writes of a key keep their order. A large value is a part of its own, so that a
//! batch does not reach the admission limit by itself.

use std::collections::HashMap;

use ringd_base::large::LARGE_BYTES;
use ringmaster_shared::{key::Key, version::Value};

use crate::coordinator::protocol::request::WriteRequest;

/// Bytes of the values that are written together.
const PART_BYTES_MAX: usize = 1024 * 1024;

/// The parts of these writes, to be written one after the other. `T` is the caller's label of a write.
pub fn batch_parts<T>(writes: Vec<(T, WriteRequest)>) -> Vec<Vec<(T, WriteRequest)>> {
    let mut seen: HashMap<Key, usize> = HashMap::with_capacity(writes.len());
    // the n-th writes of all keys
    let mut waves: Vec<Vec<(T, WriteRequest)>> = Vec::new();
    for write in writes {
        let earlier = seen.entry(write.1.key.clone()).or_default();
        if *earlier == waves.len() {
            waves.push(Vec::new());
        }
        waves[*earlier].push(write);
        *earlier += 1;
    }
    let mut parts = Vec::new();
    for wave in waves {
        let (mut part, mut part_bytes) = (Vec::new(), 0);
        for write in wave {
            let bytes = write.1.value.as_ref().map_or(0, Value::len);
            if bytes > LARGE_BYTES {
                parts.push(vec![write]);
                continue;
            }
            if part_bytes + bytes > PART_BYTES_MAX {
                parts.push(std::mem::take(&mut part));
                part_bytes = 0;
            }
            part_bytes += bytes;
            part.push(write);
        }
        parts.extend((!part.is_empty()).then_some(part));
    }
    parts
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The indexes in each part, for writes of these keys and sizes.
    fn parts_of(writes: &[(&str, usize)]) -> Vec<Vec<usize>> {
        let request = |(key, bytes): &(&str, usize)| {
            let value = Value::Raw(vec![0; *bytes].into());
            WriteRequest::plain(Key::new(key).expect("valid"), Some(value), Duration::ZERO)
        };
        let parts = batch_parts(writes.iter().map(request).enumerate().collect());
        let indexes = |part: Vec<(usize, _)>| part.into_iter().map(|(at, _)| at).collect();
        parts.into_iter().map(indexes).collect()
    }

    #[test]
    fn entries_of_one_key_stay_in_order() {
        let parts = parts_of(&["a", "b", "a", "c", "b", "a"].map(|key| (key, 1)));
        assert_eq!(parts, [vec![0, 1, 3], vec![2, 4], vec![5]]);
        let large = LARGE_BYTES + 1;
        let parts = parts_of(&[("a", 1), ("a", large), ("b", large), ("b", 1), ("c", 1)]);
        assert_eq!(parts, [vec![2], vec![0, 4], vec![1], vec![3]]);
    }

    #[test]
    fn the_bytes_of_a_part_are_bounded() {
        let keys: Vec<String> = (0..40).map(|n| n.to_string()).collect();
        let writes: Vec<_> = keys.iter().map(|key| (&**key, LARGE_BYTES)).collect();
        let lengths: Vec<usize> = parts_of(&writes).iter().map(Vec::len).collect();
        assert_eq!(lengths, [16, 16, 8]);
    }
}
