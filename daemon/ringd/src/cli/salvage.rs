//! `--salvage`: writes the keys that damaged stores still hold as the lines of an export, and reports what they have lost.

use std::{
    fmt::Display,
    fs::Permissions,
    io::{self, BufWriter, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use ringd_base::{
    failure::Failure,
    plural::{plural, plural_of},
    time::timestamp_of_ms,
};
use ringd_node::data_dir::STORE_DIR;
use ringd_replication::coordinator::value_of;
use ringd_storage::{
    StorageError,
    salvage::{Salvage, Unreadable, is_store, latest_set_aside},
};
use ringmaster_shared::{
    clock::Hlc,
    collection,
    export::{Line, SALVAGE_WARNING, Sibling},
    json_text::JsonText,
    key::Key,
    version::{Record, Value, ValueType},
};

pub fn salvage(dirs: &[PathBuf]) -> Result<(), Failure> {
    let stores: Vec<PathBuf> = dirs
        .iter()
        .map(|dir| store_in(dir))
        .collect::<Result<_, _>>()?;
    let mut scratch = tempfile::Builder::new();
    scratch
        .prefix("ringd-salvage-")
        .permissions(Permissions::from_mode(0o700));
    let scratch = scratch.tempdir().map_err(|e| {
        Failure::Failed(format!(
            "cannot create the scratch directory: {e}; set TMPDIR to another place"
        ))
    })?;
    let mut salvage = Salvage::new(scratch.path()).map_err(|e| failed(&e))?;
    for store in &stores {
        let lost = salvage.add(store).map_err(|e| failed(&e))?;
        report(format_args!("{}: {}", store.display(), losses(&lost)));
    }
    let unwritten = |e: io::Error| Failure::Failed(format!("the output is incomplete: {e}"));
    let mut out = BufWriter::new(io::stdout().lock());
    let (mut keys, mut latest) = (0_u64, Hlc::default());
    for found in salvage.records() {
        let (key, record) = found.map_err(|e| failed(&e))?;
        latest = latest.max(record.max_hlc());
        if value_of(&record).is_some() {
            write_line(&mut out, &key, &record).map_err(unwritten)?;
            keys += 1;
        }
    }
    out.flush().map_err(unwritten)?;
    if keys == 0 {
        return Err(Failure::Failed("no key could be read".to_owned()));
    }
    let (keys, latest) = (plural(keys, "key"), timestamp_of_ms(latest.unix_ms()));
    report(format_args!(
        "salvaged {keys}; the latest write is from {latest:.0}"
    ));
    report(SALVAGE_WARNING);
    Ok(())
}

/// A data directory stands for the store that it has set aside last, or else for its own.
fn store_in(dir: &Path) -> Result<PathBuf, Failure> {
    let own = dir.join(STORE_DIR);
    if let Some(aside) = latest_set_aside(&own) {
        let own = own.display();
        report(format_args!(
            "reading the store that was set aside last; --salvage {own} reads the current one"
        ));
        return Ok(aside);
    }
    let found = [own, dir.to_owned()].into_iter().find(|dir| is_store(dir));
    found.ok_or_else(|| {
        Failure::Usage(format!(
            "--salvage: {} is not a readable data directory or store, such as DATA_DIR/store/set-aside/1",
            dir.display()
        ))
    })
}

fn failed(error: &StorageError) -> Failure {
    Failure::Failed(error.to_string())
}

fn report(text: impl Display) {
    // the keys matter more than a closed stderr
    let _ = writeln!(io::stderr(), "{text}");
}

fn losses(lost: &Unreadable) -> String {
    let counts = [
        (
            lost.log_entries,
            "log entry (a write, a delete or bookkeeping)",
            "log entries (writes, deletes or bookkeeping)",
        ),
        (lost.records, "record of the table", "records of the table"),
        (
            lost.pages,
            "range of keys in the table",
            "ranges of keys in the table",
        ),
    ];
    let counts = counts.into_iter().filter(|(count, ..)| *count > 0);
    let mut parts: Vec<String> = counts
        .map(|(n, one, many)| plural_of(n, one, many))
        .collect();
    parts.extend(
        lost.table
            .as_ref()
            .map(|why| format!("the latest state of the table ({why})")),
    );
    parts.extend(lost.is_end_unknown.then(|| "the end of the log".to_owned()));
    if parts.is_empty() {
        return "read completely".to_owned();
    }
    format!("could not read {}", parts.join(", "))
}

fn write_line(out: &mut impl Write, key: &Key, record: &Record) -> io::Result<()> {
    let values = record
        .by_rank()
        .into_iter()
        .filter_map(|s| s.value.as_ref());
    let siblings = values.map(sibling).collect::<Result<_, _>>()?;
    serde_json::to_writer(&mut *out, &Line::new(key.as_str().to_owned(), siblings))?;
    writeln!(out)
}

fn sibling(value: &Value) -> serde_json::Result<Sibling> {
    let mut sibling = Sibling {
        expires_at: value.deadline().map(|ms| timestamp_of_ms(ms).to_string()),
        ..Sibling::default()
    };
    match value.value_type() {
        ValueType::Bytes => sibling.base64 = Some(STANDARD.encode(value.bytes())),
        ValueType::Json => {
            let text: JsonText = serde_json::from_slice(value.bytes())?;
            sibling.value = Some(text.compact());
        }
        ValueType::Collection(kind) => {
            let text = collection::to_json(kind, &collection::decode(value.bytes()));
            (sibling.value, sibling.kind) = (Some(serde_json::from_str(&text)?), Some(kind));
        }
    }
    Ok(sibling)
}
