//! `cert`: which nodes get a certificate, and for which hosts.

use std::{
    net::{IpAddr, Ipv6Addr},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use ringmaster_ops::setup::certificate::{DAYS_DEFAULT, Host, NodeHosts};
use ringmaster_shared::id::NodeId;
use tokio_rustls::rustls::pki_types::DnsName;

use super::values::{OutputArgs, days};

/// Files beside the directories of the nodes.
const RESERVED: [&str; 4] = [".", "..", "ca.crt", "ca.key"];

/// Certificates are files; no cluster is needed.
#[derive(Debug, Clone, Subcommand)]
pub enum CertVerb {
    /// Create or renew the certificates of nodes; creates the CA as well if there is none
    Create(CertArgs),
}

#[derive(Debug, Clone, Args)]
pub struct CertArgs {
    /// Directory of the CA (ca.crt and ca.key), with a directory for each node
    #[arg(long, value_name = "DIR", value_parser = super::paths::destination())]
    pub dir: PathBuf,
    /// Lifetime of the certificates, days; none is valid longer than the CA
    #[arg(long, value_name = "DAYS", default_value_t = DAYS_DEFAULT, value_parser = days)]
    pub days: u32,
    /// A node, and the DNS names and IP addresses at which clients reach it, separated by commas.
    /// A name may be a wildcard, as for the pods of a stateful set. Without =HOST the name is also the host
    #[arg(required = true, value_name = "NAME=HOST", value_parser = node_hosts)]
    pub nodes: Vec<NodeHosts>,
    #[command(flatten)]
    pub output: OutputArgs,
}

pub(super) fn node_hosts(text: &str) -> Result<NodeHosts, String> {
    let (name, hosts) = text.split_once('=').unwrap_or((text, text));
    let node = NodeId::new(name).map_err(|e| e.to_string())?;
    // some file systems ignore the case
    if RESERVED.iter().any(|used| used.eq_ignore_ascii_case(name)) {
        return Err(format!(
            "{name:?} cannot be the name of a node's directory; give the node another name"
        ));
    }
    let hosts = hosts.split(',').map(str::trim).filter(|h| !h.is_empty());
    let hosts = hosts.map(host).collect::<Result<Vec<_>, _>>()?;
    if hosts.is_empty() {
        return Err(format!("name at least one host: {name}=HOST"));
    }
    Ok(NodeHosts { node, hosts })
}

fn host(text: &str) -> Result<Host, String> {
    let in_brackets = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
    let address = match in_brackets {
        Some(inner) => inner.parse::<Ipv6Addr>().map(IpAddr::V6),
        None => text.parse(),
    };
    if let Ok(address) = address {
        if address.is_unspecified() {
            return Err(format!(
                "{address} stands for all addresses of a machine; name those that clients use"
            ));
        }
        return Ok(Host::Address(address));
    }
    let port = text.rsplit_once(':').map(|(_, port)| port);
    if port.is_some_and(|port| port.bytes().all(|b| b.is_ascii_digit())) {
        return Err(format!(
            "{text}: leave out the port; a certificate is for all ports of a host"
        ));
    }
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    // clients accept no other wildcard
    let domain = name.strip_prefix("*.").filter(|rest| rest.contains('.'));
    let domain = domain.unwrap_or(&name);
    if domain.contains('*') {
        return Err(format!(
            "{text}: a wildcard is the whole first label, before at least two more: *.example.net"
        ));
    }
    match DnsName::try_from(domain) {
        Ok(_) => Ok(Host::Name(name)),
        Err(_) => Err(format!("{text:?} is neither a DNS name nor an IP address")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_parsed_with_their_hosts() {
        let hosts = |text: &str| {
            let parsed = node_hosts(text).expect(text);
            let hosts: Vec<String> = parsed.hosts.iter().map(ToString::to_string).collect();
            format!("{} {}", parsed.node, hosts.join(" "))
        };
        for (text, want) in [
            ("node-1", "node-1 node-1"),
            ("10.0.0.1", "10.0.0.1 10.0.0.1"),
            ("a=10.0.0.3,DB3.example.net.", "a 10.0.0.3 db3.example.net"),
            ("a=fd00::1, [fd00::2],", "a fd00::1 fd00::2"),
            ("a_b=node_1", "a_b node_1"),
            ("a=*.Nodes.default.svc.", "a *.nodes.default.svc"),
        ] {
            assert_eq!(hosts(text), want, "{text}");
        }
    }

    #[test]
    fn other_names_and_hosts_are_refused_with_the_reason() {
        for (text, why) in [
            ("", "needs 1 to 64"),
            ("=a", "needs 1 to 64"),
            ("../a=a", "not '/'"),
            ("..=a", "another name"),
            (".", "another name"),
            ("CA.key=a", "another name"),
            ("a=", "at least one host"),
            ("a=,", "at least one host"),
            ("a=db:8081", "leave out the port"),
            ("a=10.0.0.1:8081", "leave out the port"),
            ("a=[::1]:8081", "leave out the port"),
            ("a=https://db", "neither a DNS name"),
            ("a=10.0.0.300", "neither a DNS name"),
            ("a=*", "whole first label"),
            ("a=*.net", "whole first label"),
            ("a=db*.example.net", "whole first label"),
            ("a=*.*.example.net", "whole first label"),
            ("a=*.10.0.0", "neither a DNS name"),
            ("a=[10.0.0.1]", "neither a DNS name"),
            ("a=b c", "neither a DNS name"),
            ("a-=", "at least one host"),
            ("a-", "neither a DNS name"),
            ("a=0.0.0.0", "all addresses"),
            ("a=[::]", "all addresses"),
        ] {
            let error = node_hosts(text).expect_err(text);
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
