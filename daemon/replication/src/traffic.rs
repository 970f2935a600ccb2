//! Counts the traffic that repair causes.

use serde::Serialize;

/// Repair traffic in bytes, frames included: digests, record exchange, hints and tombstone checks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    pub sent: u64,
    pub received: u64,
}

impl Traffic {
    /// Counts a request, and its response if there was one.
    pub(crate) fn add(&mut self, sent: u64, received: u64) {
        self.sent += sent;
        self.received += received;
    }

    pub fn total(self) -> u64 {
        self.sent + self.received
    }
}

/// Approximate size of a frame with this body, including its length field and ID.
pub fn wire_bytes(body: &impl Serialize) -> u64 {
    let size = postcard::serialize_with_flavor(body, postcard::ser_flavors::Size::default());
    size.map_or(0, |n| n as u64) + 12
}
