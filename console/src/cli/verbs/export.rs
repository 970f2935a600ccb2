//! `ringmaster export`: prints all keys and values, one document a line.

use std::cell::Cell;

use ringmaster_client::Client;
use ringmaster_data::backup::export;

use crate::{
    cli::{args::ExportArgs, error::Result, long_work::OBSERVER},
    exit::{self, Exit},
    output::{is_closed, print_text, report},
};

pub async fn run(client: &Client, args: &ExportArgs) -> Result<Exit> {
    let is_empty = Cell::new(true);
    let print = |lines: &str| {
        is_empty.set(is_empty.get() && lines.is_empty());
        print_text(lines);
        !is_closed()
    };
    export(client, &args.prefix, OBSERVER, print).await?;
    // such as a file name or a pattern
    if is_empty.get() && !args.prefix.is_empty() {
        report!("no key begins with {:?}", &*args.prefix);
    }
    Ok(exit::OK)
}
