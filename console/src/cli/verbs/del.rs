//! `ringmaster del`: deletes one key, or several.

use ringmaster_client::{
    Client,
    admin::{Condition, Mutation},
};

use super::put::write;
use crate::{
    cli::{
        args::DelArgs,
        error::{CliError, Result},
        many,
    },
    exit::Exit,
};

pub async fn run(client: &Client, args: &DelArgs) -> Result<Exit> {
    let (client, output) = (args.consistency.client(client), args.output.output);
    if let [key] = args.keys.as_slice() {
        let delete = Mutation::delete()
            .with_context(args.context.clone())
            .with_condition(args.if_match.clone().map(Condition::Match));
        return write(&client, key, &delete, output).await;
    }
    if args.context.is_some() || args.if_match.is_some() {
        return Err(CliError::usage(
            "a context belongs to one key: delete several keys without one",
        ));
    }
    let keys = many::keys(&args.keys, args.batch.as_deref())?;
    many::delete(&client, &keys, output).await
}
