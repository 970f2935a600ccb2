//! Consul only: failing checks, ACL tokens, TLS variables.

use hyper::StatusCode;

use super::*;

#[tokio::test]
#[ignore = "needs consul"]
async fn a_killed_node_is_listed_after_the_healthy_ones() {
    let registry = registry::consul("");
    let ring = discovery(&registry, "ring", &[]);
    let killed = node("node-1", "localhost:8081");
    let healthy = node("node-2", "localhost:8082");
    let first = Registered::start(&ring, &killed);
    finds(&ring, std::slice::from_ref(&killed)).await;
    let second = Registered::start(&ring, &healthy);
    finds(&ring, &[killed.clone(), healthy.clone()]).await;
    first.task.abort();
    eventually("the check of the killed node fails", GENEROUS, async || {
        let found = ring.find().await?;
        same("the answer", &found, &vec![healthy.clone(), killed.clone()])
    })
    .await;
    second.stop().await;
}

/// Consul since 1.22, which refuses keys with other characters.
#[tokio::test]
async fn a_refused_name_is_named_as_the_cause() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a free port");
    let agent = listener.local_addr().expect("bound");
    let keys = axum::routing::any(|path: axum::extract::Path<String>| async move {
        if path.contains(['é', ' ']) {
            (StatusCode::BAD_REQUEST, "Invalid key name")
        } else {
            (StatusCode::OK, "true")
        }
    });
    let app = axum::Router::new().route("/v1/kv/{*key}", keys);
    let serving = tokio::spawn(async move { axum::serve(listener, app).await });
    let at = |name: &str| {
        let service = format!("consul://{agent}/{name}").parse().expect("valid");
        let bind = std::net::Ipv4Addr::LOCALHOST.into();
        Discovery::with_variables(&service, bind, &|_| None).expect("valid")
    };
    let ours = founding('1', "node-1");
    let recorded = at("my-ring_1.b").record_founding(&ours).await;
    assert_eq!(recorded.expect("accepted"), Some(ours.clone()));
    let refused = at("ring%20%C3%A9").record_founding(&ours).await;
    let refused = refused.expect_err("refused").to_string();
    assert!(refused.contains("only letters, digits"), "{refused}");
    serving.abort();
}

#[tokio::test]
#[ignore = "needs consul"]
async fn a_token_is_taken_from_the_environment_or_a_file() {
    const TOKEN: &str = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ master = "{TOKEN}" }} }}"#
    );
    let registry = registry::consul(&acl);
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), format!("{TOKEN}\n")).expect("written");
    let file = file.path().display().to_string();
    let from_file = [("CONSUL_HTTP_TOKEN_FILE", file.as_str())];
    let ring = discovery(&registry, "ring", &from_file);
    ready(&ring).await;
    let ours = founding('1', "node-1");
    let recorded = ring.record_founding(&ours).await.expect("allowed");
    assert_eq!(recorded.as_ref(), Some(&ours));
    let one = node("node-1", "localhost:8081");
    let registered = Registered::start(&ring, &one);
    finds(&ring, &[one]).await;
    registered.stop().await;

    let ring = discovery(&registry, "ring", &[("CONSUL_HTTP_TOKEN", TOKEN)]);
    assert_eq!(ring.founding().await.expect("allowed"), Some(ours.clone()));

    let wrong = TOKEN.replace('0', "1");
    let ring = discovery(&registry, "ring", &[("CONSUL_HTTP_TOKEN", &wrong)]);
    let refused = ring.record_founding(&ours).await.expect_err("refused");
    let text = refused.to_string();
    assert!(text.contains("ACL not found (HTTP 403)"), "{text}");
    assert!(!text.contains(&wrong), "{text}");
}

#[tokio::test]
#[ignore = "needs consul"]
async fn https_accepts_only_certificates_of_the_named_ca() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = registry::certificates(dir.path());
    let registry = registry::consul_https(&files);
    let ca = files.ca.display().to_string();
    let encrypted = ("CONSUL_HTTP_SSL", "true");
    let ring = discovery(&registry, "ring", &[encrypted, ("CONSUL_CACERT", &ca)]);
    ready(&ring).await;
    let command = ring.forget_founding_command().expect("a command");
    assert!(command.contains("https://"), "{command}");

    let other = tempfile::tempdir().expect("a directory");
    let other = registry::certificates(other.path()).ca;
    let other = std::fs::read(other).expect("readable");
    let path = dir.path().join("other.pem");
    std::fs::write(&path, other).expect("written");
    let ca = path.display().to_string();
    let ring = discovery(&registry, "ring", &[encrypted, ("CONSUL_CACERT", &ca)]);
    let error = ring.find().await.expect_err("another CA").to_string();
    assert!(
        error.contains("certificate") && error.contains("CONSUL_CACERT"),
        "{error}"
    );
}
