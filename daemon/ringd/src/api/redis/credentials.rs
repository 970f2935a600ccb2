//! The token of a connection. It is looked up for each command, so a revoked or changed one counts at once.

use jiff::Timestamp;
use ringd_node::{SharedNode, access::tokens::Need};
use ringd_redis::Login;
use zeroize::Zeroizing;

use crate::api::{middleware::login::Permit, server::client_connection::ClientConnection};

/// No token is longer.
const SECRET_CHARS_MAX: usize = 4096;

pub struct Credentials<'a> {
    node: &'a SharedNode,
    pub client: ClientConnection,
    pub secret: Option<Zeroizing<String>>,
    /// `None` if the node has no tokens.
    pub permit: Option<Permit>,
}

impl<'a> Credentials<'a> {
    pub fn new(
        node: &'a SharedNode,
        client: ClientConnection,
        secret: Option<Zeroizing<String>>,
    ) -> Self {
        let mut credentials = Self {
            node,
            client,
            secret,
            permit: None,
        };
        credentials.refresh();
        credentials
    }

    pub fn refresh(&mut self) {
        self.permit = self.permit_for(self.secret.as_ref().map(|secret| secret.as_str()));
    }

    fn permit_for(&self, secret: Option<&str>) -> Option<Permit> {
        let access = &self.node.access;
        access.has_login().then(|| {
            let token = secret.and_then(|secret| access.token(secret, Timestamp::now()));
            Permit::of_connection(self.node.clone(), token, self.client)
        })
    }

    pub fn token_name(&self) -> Option<&str> {
        Some(&self.permit.as_ref()?.token()?.name)
    }
}

impl Login for Credentials<'_> {
    fn log_in(&mut self, token: &str) -> bool {
        let permit = self.permit_for(Some(token));
        let is_accepted = permit
            .as_ref()
            .is_none_or(|permit| permit.check(Need::Observe).is_ok());
        if is_accepted {
            self.secret = Some(Zeroizing::new(
                token.chars().take(SECRET_CHARS_MAX).collect(),
            ));
            self.permit = permit;
        }
        is_accepted
    }

    fn is_logged_in(&self) -> bool {
        let access = &self.node.access;
        !(access.has_login() && access.is_enforced()) || self.token_name().is_some()
    }
}
