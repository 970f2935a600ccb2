//! Names and numbers as the panels write them. An estimate has `~`, and an unknown figure is a dash.

use std::time::Duration;

use ringmaster_ops::format;
use ringmaster_shared::api::top::Load;

use crate::tui::{theme::Theme, widget::table::Cell};

/// Keys per second are shown from so many keys in a request.
const KEYS_OF_A_BULK: f64 = 3.0;

pub fn marked(text: &str, is_estimate: bool) -> String {
    let mark = if is_estimate && text != "0" { "~" } else { "" };
    format!("{mark}{text}")
}

/// `1,204`; `0.3` for less than one a second.
pub fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 0.95 {
        format!("{:.1}", per_second.max(0.1))
    } else {
        format::count_short(format::whole(per_second))
    }
}

pub fn share(part: f64, of: f64) -> String {
    let thousandths = |value: f64| format::whole(value * 1_000.0) as usize;
    if part > 0.0 && part < of / 200.0 {
        return "<1%".to_owned();
    }
    format::share(thousandths(part), thousandths(of))
}

pub fn unknown(theme: &Theme) -> Cell {
    Cell::styled(theme.glyphs.dash, theme.quiet())
}

/// A count that is quiet while it is 0.
pub fn counted(count: u64, theme: &Theme) -> Cell {
    Cell::styled(format::count_short(count), theme.quiet_if(count == 0))
}

/// Whether the requests alone understate the load, as with listings and batches.
pub fn is_bulk(load: &Load) -> bool {
    load.requests > 0.0 && load.keys() >= load.requests * KEYS_OF_A_BULK
}

pub fn key(key: &str) -> String {
    format::key_line(key).into_owned()
}

/// Of a listing or a watch.
pub fn prefix(prefix: &str) -> String {
    if prefix.is_empty() {
        "(all keys)".to_owned()
    } else {
        key(prefix)
    }
}

/// Without tenths, which would change with every frame.
pub fn age(seconds: u64) -> String {
    match seconds {
        ..60 => format!("{seconds} s"),
        _ => format::age(Duration::from_secs(seconds)),
    }
}
