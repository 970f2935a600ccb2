//! The state machine by example and by property, and the driver with real sockets.

mod examples;
mod properties;
mod secure;
mod sockets;
