//! The login of clients: which token may use which route.
//!
//! The right of a route stands in the `security` of its `#[utoipa::path]`. A route without one needs `operate`.
//! Rights to keys are checked here for a key in the path, and through the [`Permit`] by handlers that find
//! keys elsewhere.

use std::{collections::HashMap, sync::Arc};

use axum::{
    extract::Request,
    http::{Method, header},
};
use jiff::Timestamp;
use ringd_node::{
    SharedNode,
    access::{
        refusals::Missing,
        tokens::{Need, Token},
    },
};
use ringd_rpc::accept::PEER_PATH;
use ringmaster_shared::database::RESERVED_PREFIX;
use ringmaster_shared::error::ErrorCode;
use utoipa::openapi::{OpenApi, path::Operation, security::SecurityRequirement};

use crate::api::{error::ApiError, routes::data::key, server::client_connection::ClientConnection};

/// Name of the security scheme in the `OpenAPI` document.
pub const SCHEME: &str = "token";

/// The route of a request whose path matches none.
pub const NO_ROUTE: &str = "none";

/// The reason in the log.
pub const NO_TLS: &str = "the client does not use TLS";

// The challenges of RFC 6750, section 3. A request without a token gets no error code.
const NO_TOKEN: &str = r#"Bearer realm="ringd""#;
const INVALID_TOKEN: &str = r#"Bearer realm="ringd", error="invalid_token""#;
const NO_RIGHT: &str = r#"Bearer realm="ringd", error="insufficient_scope""#;

tokio::task_local! {
    /// The client whose order is carried out.
    static CLIENT: Permit;
}

/// The right that a route needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// No token.
    None,
    Observe,
    Operate,
    Read,
    Write,
}

const SCOPES: [(&str, Right); 4] = [
    ("observe", Right::Observe),
    ("operate", Right::Operate),
    ("read", Right::Read),
    ("write", Right::Write),
];

/// By method and route.
type Rights = HashMap<Method, HashMap<String, Right>>;

/// Checks each request before its handler runs.
pub struct Login {
    node: SharedNode,
    rights: Rights,
}

/// What the client of a request may do; passed to handlers that find keys outside the path.
#[derive(Clone)]
pub struct Permit {
    node: SharedNode,
    /// `None` without a login, and for a client without a valid token while it is not enforced.
    token: Option<Arc<Token>>,
    /// The client gave some bearer token.
    has_token: bool,
    connection: Option<ClientConnection>,
    /// Its orders are logged with its name.
    operates: bool,
}

impl Login {
    pub fn new(node: SharedNode, routes: &OpenApi) -> Self {
        Self {
            node,
            rights: rights(routes),
        }
    }

    pub fn is_needed(&self) -> bool {
        self.node.access.has_login()
    }

    /// The permit of the client, if its token allows the request as far as the path shows.
    pub fn admit(
        &self,
        request: &Request,
        route: &str,
        token: Option<Arc<Token>>,
    ) -> Result<Permit, ApiError> {
        let right = self.right(request.method(), route);
        let permit = Permit {
            node: self.node.clone(),
            token,
            has_token: bearer(request).is_some(),
            connection: request.extensions().get().copied(),
            operates: right == Right::Operate,
        };
        let path = request.uri().path();
        match right {
            Right::None => {}
            Right::Observe => permit.check(Need::Observe)?,
            Right::Operate => permit.check(Need::Operate)?,
            right @ (Right::Read | Right::Write) => match key::from_path(path) {
                Ok(key) if right == Right::Read => permit.check(Need::Read(key.as_str()))?,
                Ok(key) => permit.check(Need::Write(key.as_str()))?,
                Err(_) => permit.check(Need::Observe)?,
            },
        }
        Ok(permit)
    }

    fn right(&self, method: &Method, route: &str) -> Right {
        if route == PEER_PATH {
            // nodes have proved themselves by their certificate
            return Right::None;
        }
        if route == NO_ROUTE {
            // the response is an error, and may explain how to write a key
            return Right::Observe;
        }
        let method = if method == Method::HEAD {
            &Method::GET
        } else {
            method
        };
        let right = self.rights.get(method).and_then(|routes| routes.get(route));
        right.copied().unwrap_or(Right::Operate)
    }

    /// The valid token of a request.
    pub fn token(&self, request: &Request) -> Option<Arc<Token>> {
        self.node.access.token(bearer(request)?, Timestamp::now())
    }
}

/// `has_token`: the client has sent one.
pub fn not_authenticated(has_token: bool) -> ApiError {
    let error = |why| ApiError::new(ErrorCode::NotAuthenticated, why);
    if !has_token {
        return error("this node requires a valid token: Authorization: Bearer TOKEN")
            .header(header::WWW_AUTHENTICATE, NO_TOKEN);
    }
    let why = "the token is unknown to this node, or has expired; a new one takes effect within 20 seconds after it \
               is added to the node's tokens.toml";
    error(why)
        .because("unknown or revoked token, or one that has expired")
        .header(header::WWW_AUTHENTICATE, INVALID_TOKEN)
}

fn bearer(request: &Request) -> Option<&str> {
    let given = request.headers().get(header::AUTHORIZATION)?;
    let (scheme, secret) = given.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| secret.trim())
}

impl Permit {
    /// For a client that logs in once for its connection.
    pub fn of_connection(
        node: SharedNode,
        token: Option<Arc<Token>>,
        connection: ClientConnection,
    ) -> Self {
        Self {
            node,
            has_token: token.is_some(),
            token,
            connection: Some(connection),
            operates: false,
        }
    }

    pub fn token(&self) -> Option<&Arc<Token>> {
        self.token.as_ref()
    }

    pub fn token_name(&self) -> Option<String> {
        self.token.as_ref().map(|token| token.name.clone())
    }

    /// `None` if the client can read all keys, as every client can while access is not enforced.
    pub fn readable_prefixes(&self) -> Option<Vec<String>> {
        if !self.node.access.has_login() || !self.node.access.is_enforced() {
            return None;
        }
        let token = self.token.as_ref();
        token.map_or(Some(Vec::new()), |token| token.readable_prefixes())
    }

    /// Whether [`Self::check`] would pass.
    pub fn allows(&self, need: Need<'_>) -> bool {
        let is_enforced = self.node.access.has_login() && self.node.access.is_enforced();
        !is_enforced || self.token.as_ref().is_some_and(|token| token.allows(need))
    }

    /// Refuses what the token does not allow. While access is not enforced, that is only recorded.
    pub fn check(&self, need: Need<'_>) -> Result<(), ApiError> {
        let access = &self.node.access;
        let name = self.token.as_ref().map(|token| token.name.as_str());
        let from = self.connection.map(|connection| connection.from.ip());
        if !access.has_login() || self.token.as_ref().is_some_and(|token| token.allows(need)) {
            // only before access is enforced, see `entrance.rs`
            if self
                .connection
                .is_some_and(|connection| !connection.is_encrypted)
            {
                access.note_refused(name, from, Missing::Tls);
            }
            return Ok(());
        }
        if !access.is_enforced() {
            access.note_refused(name, from, Missing::of(name, need));
            return Ok(());
        }
        let Some(name) = name else {
            return Err(not_authenticated(self.has_token));
        };
        let missing = match need {
            Need::Observe | Need::Operate => "operate = true".to_owned(),
            Need::Read(key) => format!("read access to {key:?}"),
            Need::Write(key) => format!("write access to {key:?}"),
            Need::List("") => "read access to all keys; or list a prefix that it may read".into(),
            Need::List(prefix) => format!("read access to all keys that begin with {prefix:?}"),
        };
        let cure = match need {
            Need::Read(key) | Need::Write(key) | Need::List(key)
                if key.starts_with(RESERVED_PREFIX) =>
            {
                "; set the application to database 0, or grant its token the prefix of this database"
            }
            _ => "",
        };
        let why = format!("the token of {name} lacks {missing}{cure}");
        Err(ApiError::new(ErrorCode::NotAllowed, why).header(header::WWW_AUTHENTICATE, NO_RIGHT))
    }

    /// Carries out a request in the name of this client.
    pub async fn run<F: Future>(self, request: F) -> F::Output {
        if self.operates {
            // rare, so boxed: its state would enlarge the future of every request
            Box::pin(CLIENT.scope(self, request)).await
        } else {
            request.await
        }
    }

    /// `alice at 10.0.0.7`
    fn client(&self) -> String {
        let token = self.token.as_ref();
        let name = token.map_or("a client without token", |token| &token.name);
        match self.connection {
            Some(connection) => format!("{name} at {}", connection.from.ip()),
            None => name.to_owned(),
        }
    }
}

/// The client whose order this task carries out, if there is a login.
pub fn client() -> Option<String> {
    CLIENT.try_with(Permit::client).ok()
}

/// The name of that client's token, if it has a valid one.
pub fn token_name() -> Option<String> {
    CLIENT.try_with(Permit::token_name).ok().flatten()
}

/// For handlers that find keys outside the path; allows everything without a login.
pub fn check(permit: Option<&Permit>, need: Need<'_>) -> Result<(), ApiError> {
    permit.map_or(Ok(()), |permit| permit.check(need))
}

fn rights(routes: &OpenApi) -> Rights {
    let mut rights = Rights::new();
    let mut state = |method, path: &str, right| {
        let routes = rights.entry(method).or_default();
        routes.insert(path.to_owned(), right);
    };
    for (path, item) in &routes.paths.paths {
        let operations = [
            (Method::GET, &item.get),
            (Method::PUT, &item.put),
            (Method::POST, &item.post),
            (Method::DELETE, &item.delete),
        ];
        for (method, operation) in operations {
            // without an operation, the response is 405
            if let Some(right) = operation.as_ref().map_or(Some(Right::Observe), stated) {
                state(method, path, right);
            }
        }
    }
    // answers that the key is missing
    for method in [Method::GET, Method::PUT, Method::DELETE] {
        state(method, "/api/v1/data/", Right::Observe);
    }
    rights
}

/// The right that the documentation of a route names.
fn stated(operation: &Operation) -> Option<Right> {
    let requirement = operation.security.as_ref()?.first()?;
    if *requirement == SecurityRequirement::default() {
        return Some(Right::None);
    }
    let is = |scope: &str| *requirement == SecurityRequirement::new(SCHEME, [scope]);
    SCOPES
        .iter()
        .find(|(scope, _)| is(scope))
        .map(|(_, right)| *right)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_states_its_right() {
        let document = crate::api::public().into_openapi();
        let rights = rights(&document);
        for (path, item) in &document.paths.paths {
            let methods = [
                (Method::GET, item.get.is_some()),
                (Method::PUT, item.put.is_some()),
                (Method::POST, item.post.is_some()),
                (Method::DELETE, item.delete.is_some()),
            ];
            for (method, _) in methods.into_iter().filter(|(_, exists)| *exists) {
                let right = rights.get(&method).and_then(|routes| routes.get(path));
                let right = right.unwrap_or_else(|| panic!("{method} {path} has no `security`"));
                let is_data = ["/api/v1/data", "/api/v1/batch", "/api/v1/records"]
                    .iter()
                    .any(|start| path.starts_with(start));
                let expected = match (path.as_str(), &method) {
                    ("/healthz" | "/readyz", _) => vec![Right::None],
                    ("/api/v1/watch" | "/api/v1/versions", _)
                    | ("/api/v1/change-sets", &Method::GET) => vec![Right::Read],
                    _ if path.starts_with("/api/v1/change-sets") => vec![Right::Write],
                    _ if is_data => vec![Right::Read, Right::Write],
                    // it shows the prefixes of other clients
                    ("/api/v1/tokens", _) => vec![Right::Operate],
                    // probes change nothing
                    ("/api/v1/admin/paths", _) | (_, &Method::GET) => vec![Right::Observe],
                    _ => vec![Right::Operate],
                };
                assert!(expected.contains(right), "{method} {path}: {right:?}");
            }
        }
    }
}
