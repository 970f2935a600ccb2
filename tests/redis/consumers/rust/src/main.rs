//! The driver of tower-sessions, whose Redis store uses the client fred. judge.py describes the protocol.

use std::{error::Error, io::stdin, sync::Arc};

use tower_sessions::Session;
use tower_sessions_redis_store::{RedisStore, fred::prelude::*};

type Store = Arc<RedisStore<Client>>;
type Result<T> = std::result::Result<T, Box<dyn Error>>;

async fn open(url: &str) -> Result<Store> {
    let client = Builder::from_config(Config::from_url(url)?).build()?;
    client.init().await?;
    Ok(Arc::new(RedisStore::new(client)))
}

fn version() -> Option<&'static str> {
    let (_, rest) =
        include_str!("../Cargo.lock").split_once("name = \"tower-sessions\"\nversion = \"")?;
    rest.split('"').next()
}

async fn reply(store: &mut Option<Store>, operation: &str, argument: &str) -> Result<String> {
    if operation == "open" {
        *store = Some(open(argument).await?);
        return Ok(version().ok_or("no version")?.to_owned());
    }
    let id = (operation != "create").then(|| argument.parse());
    let session = Session::new(id.transpose()?, store.clone().ok_or("not open")?, None);
    match operation {
        "create" => session.insert("user", argument).await?,
        "read" => return Ok(session.get("user").await?.unwrap_or_default()),
        "refresh" => session.insert("seen", true).await?,
        "rotate" => session.cycle_id().await?,
        _ => return Ok(session.flush().await.map(|()| String::new())?),
    }
    session.save().await?;
    Ok(session.id().ok_or("no ID")?.to_string())
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut store = None;
    for line in stdin().lines() {
        let line = line?;
        let words: Vec<_> = line.split(' ').collect();
        match reply(&mut store, words[1], words[2]).await {
            Ok(value) => println!("ok {value}"),
            Err(error) => println!("error {error}"),
        }
    }
    Ok(())
}
