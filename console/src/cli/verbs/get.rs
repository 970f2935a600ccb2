//! `ringmaster get`: reads one key, or several in a batch.

use std::time::Duration;

use ringmaster_client::{
    Client,
    admin::{Content, time_left},
};
use ringmaster_data::key_lines::KeyLines;
use ringmaster_ops::format::age;
use ringmaster_shared::{
    api::data::ReadResponse, collection::CollectionKind, error::ErrorCode, version::ValueType,
};

use crate::{
    cli::{
        args::GetArgs,
        error::{CliError, Result},
        many,
    },
    exit::{self, Exit},
    output::{Output, print_bytes, print_text, report},
    source::{self, INPUT_BYTES_MAX},
};

pub async fn run(client: &Client, args: &GetArgs) -> Result<Exit> {
    let (client, output) = (args.consistency.client(client), args.output.output);
    let (siblings, ttl) = match (args.keys.as_slice(), args.raw || args.as_file) {
        ([key], false) => print_value(&client, key, output).await?,
        ([key], true) => {
            let (content, siblings, ttl) = client.read(|node| node.content(key)).await?;
            if let Content::Collection(kind, _) = content {
                report_type(kind);
            }
            print_bytes(&match content {
                Content::Json(json) if args.as_file => json.plain().into_bytes(),
                stored => stored.into_bytes(),
            });
            (siblings, ttl)
        }
        (_, true) => {
            return Err(CliError::usage(
                "--raw and --as-file take one key: nothing would separate several values",
            ));
        }
        (keys, false) => {
            let keys = match &args.batch {
                Some(file) => {
                    let text = source::text(file, INPUT_BYTES_MAX)?;
                    many::keys_of(&client, &KeyLines::parse(&text), file).await?
                }
                None => keys.to_vec(),
            };
            return many::get(&client, &keys, output).await;
        }
    };
    if siblings > 1 && output == Output::Table {
        report!("this is the winner of {siblings} siblings; see --output json");
    }
    if let Some(ttl) = ttl.filter(|_| output == Output::Table) {
        report!("this value expires in {}", age(ttl));
    }
    Ok(exit::OK)
}

/// Returns the number of siblings, and the time that the value has left.
async fn print_value(
    client: &Client,
    key: &str,
    output: Output,
) -> Result<(usize, Option<Duration>)> {
    let answer = client.read(|node| node.get::<ReadResponse>(key)).await;
    if let Err(error) = &answer
        && error.is(ErrorCode::KeyNotFound)
    {
        // scripts tell it from a failure by its code
        output.json(&error.body())?;
    }
    let answer = answer?;
    if let (Some(ValueType::Collection(kind)), Output::Table) = (answer.raw, output) {
        report_type(kind);
    }
    match output {
        Output::Json => output.json(&answer)?,
        Output::Table => print_text(&(answer.value.plain() + "\n")),
    }
    let siblings = answer.siblings.map_or(1, |siblings| siblings.len());
    Ok((siblings, answer.ttl.map(time_left)))
}

fn report_type(kind: CollectionKind) {
    report!(
        "this is a {kind}, which `put` would store as a string; `export` and `import` keep its type"
    );
}
