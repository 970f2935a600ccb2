//! `cargo run NAME localhost:8081 localhost:8082` registers itself, and leads when no other process does.

use std::time::Duration;

use ringmaster_client::{Client, Result};

const TTL: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> Result<()> {
    let name = std::env::args().nth(1).expect("a name");
    let client = Client::new(std::env::args().skip(2))?;
    let key = format!("workers/{name}");
    let _registration = client.register(&key, &std::process::id(), TTL).await?;
    loop {
        let lock = client.lock("leader", &name, TTL).await?;
        tokio::select! {
            lost = lock.lost() => eprintln!("{lost}"),
            () = lead(lock.fence()) => {}
        }
    }
}

/// Real work sends the fencing token with each request to what the lock protects.
async fn lead(fence: u64) {
    loop {
        println!("leading with {fence}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
