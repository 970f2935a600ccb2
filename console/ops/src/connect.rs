//! The console's client. It repeats no request by itself: the operator gets an error at once.

mod pool;

use std::time::Duration;

use ringmaster_client::{
    Client, Error,
    admin::{Access, Libraries, Names},
};

/// Of each request, unless its caller sets another.
const TIMEOUT: Duration = Duration::from_secs(3);
const NAMES: Names = Names {
    program: "ringmaster",
    ca_file: "--ca-file",
    token_file: "--token-file",
};

pub fn libraries() -> Libraries {
    Libraries {
        provider: ringmaster_pki::provider(),
        pool: Some(pool::new),
    }
}

/// Reads the files of `access`. An error is a mistake of the operator.
pub fn client(endpoints: &[String], access: &Access) -> Result<Client, Error> {
    let client = Client::with_access(endpoints, access, NAMES, libraries(), TIMEOUT)?;
    // for a command, one more request costs less than an unknown outcome
    Ok(client.checking_after(Duration::ZERO))
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, ok};
    use serde_json::json;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_node_that_freezes_right_after_a_response_gets_no_write() {
        let response = || ok(&json!({"value": 1, "context": "c"}));
        let first = FakeNode::prepared(vec![response()]).await;
        let second = FakeNode::prepared(vec![response()]).await;
        let endpoints = [first.address.clone(), second.address.clone()];
        let client = client(&endpoints, &Access::default()).expect("a client");
        client.without_hedging().get::<u8>("k").await.expect("read");
        first.asked().await;
        // the system takes its connections, and nothing answers
        let _frozen = TcpListener::bind(&endpoints[0]).await.expect("its port");
        client
            .put("k", &2)
            .await
            .expect("written by the second node");
    }
}
