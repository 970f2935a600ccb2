//! The path from a certificate to its root, through the certificates of `tls.crt` and `ca.crt`.
//!
//! The path follows signatures. So the order in the files does not matter, and a CA that is only listed is not on it.

use jiff::Timestamp;

use crate::{CA, CERTIFICATE, Certificate};

/// A certificate, then its issuer, and so on as far as the files go. Never empty.
#[derive(Debug, Clone)]
pub struct Chain(Vec<Link>);

#[derive(Debug, Clone)]
pub struct Link {
    pub certificate: Certificate,
    /// [`CERTIFICATE`] or [`CA`].
    pub file: &'static str,
}

impl Chain {
    /// `presented` is the content of `tls.crt`, and `trusted` that of `ca.crt`.
    pub fn of(first: &Certificate, presented: &[Certificate], trusted: &[Certificate]) -> Self {
        let link = |certificate: &Certificate, file| Link {
            certificate: certificate.clone(),
            file,
        };
        let of_node = presented.iter().map(|c| link(c, CERTIFICATE));
        let mut unused: Vec<Link> = of_node.chain(trusted.iter().map(|c| link(c, CA))).collect();
        let file = if presented.contains(first) {
            CERTIFICATE
        } else {
            CA
        };
        let mut chain = Self(vec![link(first, file)]);
        while !chain.last().is_self_signed() {
            let last = chain.last();
            // CAs may have signed each other
            let identity = last.identity();
            unused.retain(|link| link.certificate.identity() != identity);
            let issuers = unused
                .iter()
                .filter(|ca| last.is_issued_by(&ca.certificate));
            let Some(issuer) = issuers.max_by_key(|ca| ca.preference()) else {
                break;
            };
            chain.0.push(issuer.clone());
        }
        chain
    }

    pub fn links(&self) -> &[Link] {
        &self.0
    }

    pub fn first(&self) -> &Certificate {
        &self.0[0].certificate
    }

    pub fn last(&self) -> &Certificate {
        &self.0[self.0.len() - 1].certificate
    }

    /// All but the first.
    pub fn authorities(&self) -> &[Link] {
        &self.0[1..]
    }

    /// When the first of its certificates expires.
    pub fn expires(&self) -> Timestamp {
        let ends = self.0.iter().map(|link| link.certificate.expires);
        ends.fold(Timestamp::MAX, Timestamp::min)
    }
}

impl Link {
    /// Among the certificates of one CA, a client uses its own copy of a root, and the node's copy of an intermediate.
    fn preference(&self) -> (u8, Timestamp) {
        let rank = match (self.certificate.is_self_signed(), self.file) {
            (true, CA) => 3,
            (false, CERTIFICATE) => 2,
            (false, _) => 1,
            (true, _) => 0,
        };
        (rank, self.certificate.expires)
    }
}
