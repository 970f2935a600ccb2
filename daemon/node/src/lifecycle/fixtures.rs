//! Values for the tests of the life cycle.

use ringd_base::identity::Recorded;
use ringd_storage::{Closed, Contents};
use ringmaster_shared::id::ClusterId;

use super::{
    judge::{Expected, Verdict},
    preflight::Check,
    start_report::Start,
    ticket::StandbyTicket,
};

pub fn cluster(number: u8) -> ClusterId {
    ClusterId::new(format!("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a1{number:02}").as_str())
        .expect("valid")
}

/// A member without seeds.
pub fn start() -> Start {
    Start {
        directory: Some((1, 1)),
        bind: [127, 0, 0, 1].into(),
        port: 1,
        advertise: "h:1".into(),
        data_dir: "/old".into(),
        cluster: Some(cluster(1)),
        settings: [("data_dir".into(), "/old".into())].into(),
    }
}

/// Of a lone node for which nothing has changed.
pub fn check() -> Check {
    Check {
        own: start(),
        at_own_path: start().directory,
        next: Ok(start()),
        verdict: Verdict::Current,
        is_replicated: false,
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

pub const TABLE_BYTES: u64 = 1000;

pub fn identity() -> Recorded {
    Recorded {
        cluster: Some(cluster(1)),
        had_store: true,
        store: contents().id,
        keeps_last_entry: true,
        ..Recorded::default()
    }
}

/// The store of [`identity`], after a clean close.
pub fn contents() -> Contents {
    let closed = Closed {
        table_bytes: TABLE_BYTES,
        missing_values: Some(0),
        ..Closed::default()
    };
    Contents {
        id: Some("own".into()),
        last_lsn: 2,
        has_note: true,
        closed: Some(closed),
        ..Contents::default()
    }
}

/// What a standby expects that began with [`contents`].
pub fn expected() -> Expected {
    Expected {
        cluster: Some(cluster(1)),
        store: contents().id,
        lsn: 2,
        closed_table_bytes: Some(TABLE_BYTES),
    }
}
