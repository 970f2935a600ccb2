//! Conditional writes behind a proxy that repeats PUT and DELETE, as nginx does by default.

use serde_json::{Value, json};

use super::Scene;
use crate::relay::{Action, Request, error};

super::cases![
    an_update_counts_once_behind_a_proxy,
    a_repeated_release_is_no_loss,
    a_node_without_the_post_form_gets_put_and_delete,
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

/// Only the previous release needs this.
async fn a_node_without_the_post_form_gets_put_and_delete(scene: &Scene) {
    let no_route = Action::Respond(error(404, "NOT_FOUND", ""));
    scene.relays.always(Request::is_post_form, no_route);
    let create = json!({"key": scene.key, "value": 1, "if_absent": true});
    let created = scene.client.ok("put", create.clone()).await;
    let again = scene.client.fails("put", create).await;
    assert!(again.is("PRECONDITION_FAILED"), "{again:?}");
    let delete = json!({"key": scene.key, "if_match": created["context"]});
    scene.client.ok("delete", delete).await;
    assert_eq!(scene.stored().await, None);
    assert_eq!(scene.relays.seen(Request::is_post_form).len(), 1);
}
