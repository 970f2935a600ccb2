//! Loads new certificates and tokens while the node runs.

use std::time::Duration;

use ringd_rpc::tls::Tls;
use ringmaster_shared::event::{Details, Severity};
use tokio::{sync::watch, time::sleep};

use crate::SharedNode;

/// Between two looks at the files.
const EVERY: Duration = Duration::from_secs(8);

/// Looks at the files periodically, and at once after `reload`.
pub async fn watch(node: SharedNode, mut reload: watch::Receiver<()>) {
    if node.access.tls.is_none() {
        return;
    }
    loop {
        let at_once = tokio::select! {
            () = sleep(EVERY) => false,
            Ok(()) = reload.changed() => true,
        };
        let looking = node.clone();
        let look = move || {
            looking.access.look_at_tokens(at_once);
            looking.access.look_at_certificates(at_once)
        };
        let loaded = tokio::task::spawn_blocking(look).await.ok().flatten();
        let retries = node.access.tls.as_ref().is_some_and(Tls::retries);
        if let Some(opened) = node
            .stage()
            .opened()
            .filter(|_| retries || loaded.is_some())
        {
            opened.peers.reconnect();
        }
        if let Some(expires) = loaded {
            let message = format!("new certificates are in use, valid until {expires}");
            let details = Details::CertificateLoaded { expires };
            node.events.report(&details, Severity::Info, None, message);
        }
    }
}
