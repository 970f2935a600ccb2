//! The settings of key history.

use std::time::Duration;

use ringd_base::failure::Failure;
use ringd_storage::journal::JournalConfig;
use ringmaster_shared::{api::versions::ALL_KEYS, key::KEY_MAX_BYTES, time};

use super::{
    layers::{Layers, checked_parts},
    spelling::bytes,
};

const PREFIXES: &str = "history.prefixes";
const PREFIXES_MAX: usize = 16;
const HOUR: Duration = Duration::from_secs(3600);

pub fn resolve(layers: &Layers) -> Result<JournalConfig, Failure> {
    let given = layers.all(&[PREFIXES]);
    let prefixes = checked_parts(&given, prefix)?;
    let refuse = |why: String| Err(Failure::Usage(format!("{}: {why}", given[0].origin)));
    if prefixes.len() > PREFIXES_MAX {
        return refuse(format!("history covers at most {PREFIXES_MAX} prefixes"));
    }
    for inner in &prefixes {
        if let Some(outer) = prefixes
            .iter()
            .find(|outer| *outer != inner && inner.starts_with(*outer))
        {
            return refuse(format!(
                "{:?} includes {inner:?}; leave one of them out",
                spelled(outer)
            ));
        }
    }
    Ok(JournalConfig {
        prefixes,
        bytes_max: layers.required("history.bytes", |text| bytes(text, 1 << 20, 1 << 30))?,
        max_age: layers.required("history.max_age", age)?,
    })
}

/// As the setting has it.
pub fn spelled(prefix: &str) -> &str {
    if prefix.is_empty() { ALL_KEYS } else { prefix }
}

fn prefix(text: &str) -> Result<String, String> {
    match text {
        ALL_KEYS => Ok(String::new()),
        _ if text.ends_with('*') => {
            Err("a prefix needs no * at its end; a * alone covers all keys".to_owned())
        }
        _ if text.is_empty()
            || text.len() > KEY_MAX_BYTES
            || text.contains(char::is_whitespace) =>
        {
            Err(format!("a prefix has 1 to {KEY_MAX_BYTES} bytes"))
        }
        _ => Ok(text.to_owned()),
    }
}

fn age(text: &str) -> Result<Duration, String> {
    let age = time::duration(text).ok();
    let age = age.filter(|age| (HOUR..=HOUR * 24 * 3650).contains(age));
    age.ok_or_else(|| "an age has a unit, e.g. 12h or 30d, and is between 1h and 3650d".to_owned())
}
