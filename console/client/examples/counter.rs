//! `cargo run localhost:8081 localhost:8082 localhost:8083` counts until Ctrl+C.

use ringmaster_client::{Client, Outcome, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::new(std::env::args().skip(1))?;
    loop {
        let increment = |visits: Option<u64>| visits.unwrap_or(0) + 1;
        match client.update("visits", increment).await {
            Ok(visits) => println!("{visits}"),
            // A node died with this increment. It counts once or not at all.
            Err(error) if error.outcome() == Outcome::Unknown => eprintln!("{error}"),
            Err(error) => return Err(error),
        }
    }
}
