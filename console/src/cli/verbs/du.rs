//! `ringmaster du`: the prefixes or keys that take the most space.

use ringmaster_client::Client;
use ringmaster_ops::{
    cluster::top::{missing_note, share_of},
    collect::top,
    format::{bytes, count, key_line},
};
use ringmaster_shared::api::contents::{Size, SizesResponse};

use super::top::{OTHER, folder_name};
use crate::{
    cli::{args::DuArgs, error::Result, table::Table},
    exit::{self, Exit},
    output::report,
};

pub async fn run(client: &Client, args: &DuArgs) -> Result<Exit> {
    let sizes = top::sizes(client, &args.prefix, args.limit).await?;
    if let Some(note) = missing_note(&sizes.missing) {
        report!("the report is {note}");
    }
    let lines = if args.keys {
        if sizes.total.estimated {
            report!("these are the largest keys of a sample; a longer prefix may show others");
        }
        Table::of(&sizes.largest)
            .right("SIZE", |key| bytes(key.bytes))
            .left("KEY", |key| key_line(&key.key))
            .lines()
    } else {
        folders(&sizes, &args.prefix)
    };
    args.output.output.print(&sizes, lines)?;
    Ok(exit::OK)
}

fn folders(sizes: &SizesResponse, prefix: &str) -> Vec<String> {
    let mut rows = Vec::new();
    let mut shown = sizes.other;
    for folder in &sizes.prefixes {
        shown += folder.size;
        rows.push((folder_name(&folder.prefix, prefix), folder.size));
    }
    let rest = Size {
        keys: sizes.total.keys.saturating_sub(shown.keys),
        bytes: sizes.total.bytes.saturating_sub(shown.bytes),
        expiring: sizes.total.expiring.saturating_sub(shown.expiring),
        estimated: sizes.total.estimated,
    };
    for (name, size) in [("(smaller folders)", rest), (OTHER, sizes.other)] {
        if size.keys > 0 {
            rows.push((name.to_owned(), size));
        }
    }
    rows.push(("(total)".to_owned(), sizes.total));
    let mark = |size: &Size, text| format!("{}{text}", if size.estimated { "~" } else { "" });
    let share = |part: u64, all: u64| share_of(part as f64, all as f64);
    Table::of(&rows)
        .right("SIZE", |(_, size)| mark(size, bytes(size.bytes)))
        .right("SHARE", |(_, size)| share(size.bytes, sizes.total.bytes))
        .right("KEYS", |(_, size)| mark(size, count(size.keys)))
        .right("WITH TTL", |(_, size)| share(size.expiring, size.keys))
        .left("PREFIX", |(name, _)| name)
        .lines()
}

#[cfg(test)]
mod tests {
    use crate::ops_fixture::usage;

    use super::*;

    #[test]
    fn the_rows_add_up_to_the_total() {
        let mut sizes = usage::sizes(&[("a/b/", 70), ("a/", 20), ("a/c/", 10)]);
        sizes.prefixes.pop();
        sizes.prefixes[0].size.estimated = true;
        sizes.prefixes[1].size.expiring = 6;
        sizes.total.expiring = 6;
        assert_eq!(
            folders(&sizes, "a/"),
            [
                "  SIZE  SHARE  KEYS  WITH TTL  PREFIX",
                "~70 MB    70%   ~10        0%  a/b/",
                " 20 MB    20%    10       60%  a/ (no subfolder)",
                " 10 MB    10%    10        0%  (smaller folders)",
                "100 MB   100%    30       20%  (total)",
            ]
        );
        let empty = folders(&SizesResponse::default(), "");
        assert_eq!(empty[1], " 0 B     0%     0        0%  (total)");
    }
}
