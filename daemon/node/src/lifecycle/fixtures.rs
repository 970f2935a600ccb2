//! Values for the tests of the life cycle.

use ringmaster_shared::id::ClusterId;

use super::{preflight::Check, start_report::Start, ticket::StandbyTicket};

pub fn cluster(number: u8) -> ClusterId {
    ClusterId::new(format!("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a1{number:02}").as_str())
        .expect("valid")
}

/// A member without seeds.
pub fn start() -> Start {
    Start {
        directory: Some((1, 1)),
        generation: 2,
        has_seeds: false,
        copy: None,
        bind: [127, 0, 0, 1].into(),
        port: 1,
        advertise: "h:1".into(),
        data_dir: "/old".into(),
        cluster: Some(cluster(1)),
        settings: [("data_dir".into(), "/old".into())].into(),
        takes_handover: true,
    }
}

/// Of a lone node for which nothing has changed.
pub fn check() -> Check {
    Check {
        own: start(),
        cluster: Some(cluster(1)),
        at_own_path: start().directory,
        named: None,
        next: Ok(start()),
        is_partial_copy: false,
        is_misadvertised: false,
        has_replicas: false,
        untrusted: None,
    }
}

pub fn ticket(hold_until: u64) -> StandbyTicket {
    StandbyTicket {
        hold_until,
        reason: String::new(),
        lease: None,
    }
}
