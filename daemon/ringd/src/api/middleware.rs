//! What a request passes between its connection and its handler.

pub mod browser_guard;
pub mod forwarding;
pub mod framing;
pub mod login;
pub mod recording;
pub mod shortcut;
