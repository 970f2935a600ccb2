//! The console's client. It repeats no request by itself: the operator gets an error at once.

use std::time::Duration;

use ringmaster_client::{
    Client, Error,
    admin::{Access, Names, Node},
};
pub use ringmaster_pki::provider;
use ringmaster_shared::{
    api::top::{CONSOLE_AGENT, DASHBOARD_AGENT},
    rights::Rights,
};

/// Of each request that a node answers without waiting for others, unless its caller sets another.
const TIMEOUT: Duration = Duration::from_secs(3);
const NAMES: Names = Names {
    program: "ringmaster",
    agent: CONSOLE_AGENT,
    ca_file: "--ca-file",
    token_file: "--token-file",
};

/// Reads the files of `access`. An error is a mistake of the operator.
pub fn client(endpoints: &[String], access: &Access) -> Result<Client, Error> {
    named(endpoints, access, NAMES)
}

/// A [`client`] whose reads the nodes do not count as load.
pub fn dashboard(endpoints: &[String], access: &Access) -> Result<Client, Error> {
    let agent = DASHBOARD_AGENT;
    named(endpoints, access, Names { agent, ..NAMES })
}

/// The name and the permissions of the client's token, if a node reports that it enforces them.
pub async fn token(client: &Client) -> Option<(String, Rights)> {
    client.access().token_file.as_ref()?;
    let access = client.read(Node::status).await.ok()?.access?;
    access.token.zip(access.rights)
}

fn named(endpoints: &[String], access: &Access, names: Names) -> Result<Client, Error> {
    let client = Client::with_access(endpoints, access, names, provider(), TIMEOUT)?;
    // for a command, one more request costs less than an unknown outcome
    Ok(client.checking_after(Duration::ZERO).outlasting_waits())
}

/// `user@host` of this process, shown to other operators.
pub fn operator() -> String {
    let variable = |name: &str| std::env::var(name).ok().filter(|user| !user.is_empty());
    let user = variable("USER").or_else(|| variable("LOGNAME"));
    let user = user.or_else(|| uzers::get_current_username()?.into_string().ok());
    let user = user.unwrap_or_else(|| format!("uid {}", uzers::get_current_uid()));
    let system = rustix::system::uname();
    format!("{user}@{}", system.nodename().to_string_lossy())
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
