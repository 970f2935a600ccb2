//! REST API: request and response bodies, one file per resource.
//!
//! Published fields keep their names and meanings; responses may gain fields. Nodes reject unknown
//! request fields, clients ignore unknown response fields. `timestamp` fields are Unix seconds, all
//! other times are RFC 3339 in UTC. `feature` lists what some release does not accept.

pub mod admin;
pub mod background;
pub mod change_sets;
pub mod contents;
pub mod data;
pub mod engine;
pub mod expiry;
pub mod feature;
pub mod figures;
pub mod health;
pub mod history;
pub mod keys;
pub mod limits;
pub mod log;
pub mod membership;
pub mod observations;
pub mod procedure;
pub mod ring;
pub mod tokens;
pub mod top;
pub mod versions;
pub mod watch;

/// Response header with the request ID.
pub const HEADER_REQUEST_ID: &str = "x-request-id";
/// Response header with the ring epoch of the responding node.
pub const HEADER_RING_EPOCH: &str = "x-ring-epoch";
/// Request header of the console. Browsers do not let pages set `Sec-` headers, so it
/// shows that the request comes from a program.
pub const HEADER_CONSOLE: &str = "sec-ringmaster-console";
/// Request header with the ID of the node that forwards a client's request. A request that has it
/// is never forwarded again.
pub const HEADER_FORWARDED_BY: &str = "sec-ringmaster-forwarded-by";
/// Request header of a client whose path has `%2F`. A proxy that decodes it may turn the key `/a` into `a`.
pub const HEADER_ENCODED_SLASH: &str = "x-ring-encoded-slash";
/// Response header with the ID of the node that executed a forwarded request.
pub const HEADER_COORDINATOR: &str = "x-ring-coordinator";
/// Response header with the number of siblings, if the key has several. A raw body contains only
/// one.
pub const HEADER_SIBLINGS: &str = "x-ring-siblings";
