//! Which paths a connection may use, by what its client has proved.

use std::{net::SocketAddr, sync::Arc};

use hyper::{Method, Request, body::Incoming};
use ringd_rpc::{accept::PEER_PATH, tls::Admitted};
use ringmaster_shared::{api::HEADER_FORWARDED_BY, error::ErrorCode};

use super::client_connection::ClientConnection;
use crate::api::{error::ApiError, middleware::login::NO_TLS};

/// Load balancers often check in plain HTTP only.
const PROBES: [&str; 2] = ["/healthz", "/readyz"];

/// What the client of a connection has proved.
pub enum Entrance {
    /// Everything: nodes and clients need not prove anything.
    Open,
    /// Without TLS where it is required.
    Probes,
    /// With TLS.
    Clients,
    /// With the certificate of a node.
    Nodes(Arc<Admitted>),
}

impl Entrance {
    pub fn refusal<B>(&self, request: &Request<B>) -> Option<ApiError> {
        let path = request.uri().path();
        let reason = match self {
            Self::Probes => NO_TLS,
            _ => "the connection is of the wrong kind",
        };
        let why = match self {
            Self::Open => return None,
            Self::Probes if PROBES.contains(&path) => return None,
            Self::Probes => {
                "TLS is required here: clients use https:// with the CA of the cluster, nodes --tls-dir"
            }
            Self::Clients if path != PEER_PATH => return None,
            Self::Clients => "only nodes may use this path, with their certificate",
            Self::Nodes(_)
                if path == PEER_PATH || request.headers().contains_key(HEADER_FORWARDED_BY) =>
            {
                return None;
            }
            Self::Nodes(_) => {
                "this connection is one between nodes; clients name no protocol, or http/1.1"
            }
        };
        Some(ApiError::new(ErrorCode::NotAllowed, why).because(reason))
    }

    /// Whether the connection ends with this request. Health checks need no proof, so they may not keep the slots
    /// of clients.
    pub fn ends_after<B>(&self, request: &Request<B>) -> bool {
        match self {
            Self::Open => false,
            Self::Probes => true,
            Self::Clients | Self::Nodes(_) => PROBES.contains(&request.uri().path()),
        }
    }

    /// Returns when the client has lost its right to this connection.
    pub async fn revoked(&self) {
        match self {
            Self::Nodes(admitted) => admitted.revoked.cancelled().await,
            _ => std::future::pending().await,
        }
    }

    /// Passes on what the connection knows of its client: for the login, and the certificate that a connection
    /// between nodes ends with.
    pub fn mark(&self, mut request: Request<Incoming>, from: SocketAddr) -> Request<Incoming> {
        // the default of HAProxy's health check
        if request.method() == Method::OPTIONS && PROBES.contains(&request.uri().path()) {
            *request.method_mut() = Method::GET;
        }
        let extensions = request.extensions_mut();
        extensions.insert(ClientConnection {
            from,
            is_encrypted: matches!(self, Self::Clients | Self::Nodes(_)),
        });
        if let Self::Nodes(admitted) = self {
            extensions.insert(Arc::clone(admitted));
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls::pki_types::CertificateDer;

    use super::*;

    #[test]
    fn each_connection_has_its_paths() {
        let certificate = CertificateDer::from(Vec::new());
        let admitted = Arc::new(Admitted::new(certificate));
        let nodes = || Entrance::Nodes(Arc::clone(&admitted));
        let (forwarded, direct) = (true, false);
        let cases = [
            (Entrance::Open, PEER_PATH, direct, true),
            (Entrance::Open, "/api/v1/status", direct, true),
            (Entrance::Probes, "/healthz", direct, true),
            (Entrance::Probes, "/readyz", direct, true),
            (Entrance::Probes, "/api/v1/status", direct, false),
            (Entrance::Probes, "/api/v1/data/a", forwarded, false),
            (Entrance::Probes, PEER_PATH, direct, false),
            (Entrance::Clients, "/ws", direct, true),
            (Entrance::Clients, "/api/v1/data/a", forwarded, true),
            (Entrance::Clients, PEER_PATH, direct, false),
            (nodes(), PEER_PATH, direct, true),
            (nodes(), "/api/v1/data/a", forwarded, true),
            (nodes(), "/api/v1/data/a", direct, false),
        ];
        for (entrance, path, forwarded, allowed) in cases {
            let mut request = Request::get(path);
            if forwarded {
                request = request.header(HEADER_FORWARDED_BY, "node-2");
            }
            let request = request.body(()).expect("valid");
            let refusal = entrance.refusal(&request);
            assert_eq!(refusal.is_none(), allowed, "{path}");
        }
    }
}
