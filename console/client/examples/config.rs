//! Prints the settings under `config/`, and again after each change. The arguments are the endpoints.

use ringmaster_client::{Client, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::new(std::env::args().skip(1))?;
    let mut config = client.live_map::<u64>("config/").await?;
    let mut settings = config.snapshot();
    loop {
        println!("{:?}", settings.iter().collect::<Vec<_>>());
        for (_, error) in settings.errors() {
            eprintln!("{error}");
        }
        settings = config.changed().await?;
    }
}
