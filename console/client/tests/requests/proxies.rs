//! Endpoints that are no nodes.

use fake_node::FakeNode;
use ringmaster_client::{ErrorKind, Outcome};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::JoinSet,
};

use crate::{client, read, written};

/// Answers every request with this status and these headers, health checks too, until it is dropped.
async fn proxy(head: String) -> (String, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let response = format!("HTTP/1.1 {head}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    let mut server = JoinSet::new();
    server.spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            // the client may have gone on to another endpoint
            let _ = stream.read_u8().await;
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    (address, server)
}

#[tokio::test]
async fn a_gateway_without_its_node_is_passed_over() {
    let (gateway, _server) = proxy("502 Bad Gateway".to_owned()).await;
    let node = FakeNode::prepared(vec![written(), read(&json!(1))]).await;
    let endpoints = [gateway.as_str(), &node.address];
    client(&endpoints).put("k", &1).await.expect("written");
    client(&endpoints).get::<u8>("k").await.expect("read");
}

#[tokio::test]
async fn only_a_redirect_that_keeps_the_method_is_followed() {
    let node = FakeNode::start(|request, _| {
        if request.starts_with("PUT") {
            written()
        } else {
            read(&json!(1))
        }
    })
    .await;
    let write = async |status: u16| {
        let head = format!(
            "{status} Elsewhere\r\nlocation: http://{}/api/v1/data/k",
            node.address
        );
        let (address, _server) = proxy(head).await;
        client(&[&address]).put("k", &1).await
    };
    assert_eq!(write(307).await.expect("written").as_str(), "written");
    let error = write(303).await.expect_err("a read is no write");
    assert_eq!(
        (error.kind(), error.outcome()),
        (ErrorKind::InvalidResponse, Outcome::Unknown)
    );
}
