//! `ringmaster export`: prints all keys and values, one document a line.

use ringmaster_client::Client;
use ringmaster_ops::backup::export;

use crate::{
    cli::{args::ExportArgs, error::Result, long_work::OBSERVER},
    exit::{self, Exit},
    output::{is_closed, print_text},
};

pub async fn run(client: &Client, args: &ExportArgs) -> Result<Exit> {
    let print = |lines: &str| {
        print_text(lines);
        !is_closed()
    };
    export(client, &args.prefix, OBSERVER, print).await?;
    Ok(exit::OK)
}
