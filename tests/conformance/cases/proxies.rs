//! Conditional writes behind a proxy that repeats PUT and DELETE, as nginx does by default.

use serde_json::{Value, json};

use super::Scene;
use crate::relay::{Action, Request};

super::cases![
    an_update_counts_once_behind_a_proxy,
    a_repeated_release_is_no_loss,
];

async fn an_update_counts_once_behind_a_proxy(scene: &Scene) {
    for (value, stored) in [(1, json!([1])), (2, json!([1, 2]))] {
        scene.relays.script(Request::is_write, [Action::FailOver]);
        let append = json!({"key": scene.key, "value": value});
        let appended = scene.client.call("append", append).await;
        assert_eq!(scene.stored().await, Some(stored));
        assert!(appended.is_err_and(|failure| failure.outcome == "unknown"));
    }
}

async fn a_repeated_release_is_no_loss(scene: &Scene) {
    let block = scene.client.create("with_lock", scene.lock()).await;
    scene.relays.script(Request::is_delete, [Action::FailOver]);
    assert_eq!(block.ask("exit").await, Value::Null);
    assert_eq!(scene.stored().await, None);
}
