//! A program outside the workspace that has added the client. Arguments: endpoint, CA file.

use std::time::Duration;

use ringmaster_client::Client;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ringmaster_client::Result<()> {
    // These panic unless the features of rustls select exactly one provider.
    #[cfg(all(any(feature = "defaults", feature = "ring"), not(feature = "later")))]
    let _ = rustls::ClientConfig::builder();
    #[cfg(feature = "plain")]
    let _ = reqwest::Client::new();
    let value = serde_json::json!({"b": 1, "a": 2});
    assert_eq!(value.to_string(), r#"{"a":2,"b":1}"#);

    let arguments: Vec<String> = std::env::args().collect();
    let client = Client::builder([&arguments[1]]).ca_file(&arguments[2]);
    let client = client.build()?;
    #[cfg(feature = "later")]
    {
        let installed = rustls::crypto::ring::default_provider().install_default();
        assert!(installed.is_ok(), "the client has installed a provider");
        let _ = reqwest::Client::new();
    }
    client.put("outside", &value).await?;
    let read = client.get("outside").await?;
    assert_eq!(read.map(|entry| entry.value), Some(value));
    let lock = client.lock("lock", "outside", Duration::from_secs(60));
    assert!(lock.await?.release().await?);
    Ok(())
}
