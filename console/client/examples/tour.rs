//! Values, conditions, siblings, batches and listings. The arguments are the endpoints.

use ringmaster_client::{Client, ErrorCode, Result};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Job {
    owner: Option<String>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::new(std::env::args().skip(1))?;

    // Values are whatever serde can write, or bytes.
    client.put("tour/job", &Job { owner: None }).await?;
    let job = client
        .get::<Job>("tour/job")
        .await?
        .expect("it was written");
    assert_eq!(job.value.owner, None);
    client.put_bytes("tour/icon", [0x89, b'P']).await?;

    // Of several writes on the same version, one wins.
    let claim = |name: &str| Job {
        owner: Some(name.to_owned()),
    };
    let first = client.put("tour/job", &claim("worker-1"));
    first.if_match(&job.context).await?;
    let second = client.put("tour/job", &claim("worker-2"));
    let lost = second.if_match(&job.context).await;
    assert!(lost.is_err_and(|error| error.is(ErrorCode::PreconditionFailed)));

    // With a context instead of a condition, both are kept, as siblings.
    let empty = client.get_siblings::<Vec<String>>("tour/cart").await?;
    for item in ["tea", "milk"] {
        let write = client.put("tour/cart", &[item]);
        write.superseding(&empty.context).await?;
    }
    let cart = client.get_siblings::<Vec<String>>("tour/cart").await?;
    let items = cart.values.concat();
    assert_eq!(items, ["milk", "tea"]);
    let merged = client.put("tour/cart", &items);
    merged.superseding(&cart.context).await?;

    // A batch has any size, and a result for each key.
    let squares = (0..300).map(|n| (format!("tour/square/{n}"), n * n));
    for written in client.put_many(squares).await {
        written?;
    }

    // A listing is a stream, with or without the values.
    let mut squares = client.items::<u32>("tour/square/29");
    while let Some(item) = squares.next().await {
        let (key, entry) = item?;
        assert!(entry.value >= 29 * 29, "{key}");
    }
    let mut keys = client.list("tour/");
    while let Some(key) = keys.next().await {
        client.delete(&key?).await?;
    }
    Ok(())
}
