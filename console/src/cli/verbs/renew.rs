//! `ringmaster renew`: moves the deadline of one value that expires, or of several in a batch.

use ringmaster_client::{Client, admin::PATIENT_TIMEOUT};

use crate::{
    cli::{
        args::RenewArgs,
        error::{CliError, Result},
        many,
    },
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &RenewArgs) -> Result<Exit> {
    let (client, output) = (client.with_timeout(PATIENT_TIMEOUT), args.output.output);
    let context = args.if_match.as_deref();
    let key = match (args.keys.as_slice(), context) {
        ([key], _) => key,
        (keys, None) => return many::renew(&client, keys, args.ttl, output).await,
        (_, Some(_)) => return Err(CliError::usage("--if-match takes one key")),
    };
    // a renewal may be repeated like a read
    let renewed = client.read(|node| node.renew(key, args.ttl, context));
    let renewed = renewed.await?;
    let line = format!("{}: {}", renewed.key, many::expires_in(renewed.ttl));
    output.print(&renewed, [line])?;
    Ok(exit::OK)
}
