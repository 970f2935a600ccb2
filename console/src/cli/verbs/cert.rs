//! `ringmaster cert`: creates the CA of a cluster, and the certificates of its nodes.

use std::{fs, path::PathBuf};

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_ops::{
    setup::certificates::{self, CA, CA_KEY, OF_NODE, PRIVATE_DIR},
    staged::{cannot, lock},
};
use ringmaster_shared::id::NodeId;
use serde::Serialize;

use crate::{
    cli::{
        args::{CertArgs, CertVerb},
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::report,
};

/// What was written.
#[derive(Debug, Serialize)]
struct Written {
    ca: WrittenCa,
    nodes: Vec<WrittenNode>,
}

#[derive(Debug, Serialize)]
struct WrittenCa {
    certificate: PathBuf,
    key: PathBuf,
    /// False if it existed.
    created: bool,
    expires: Timestamp,
}

#[derive(Debug, Serialize)]
struct WrittenNode {
    node_id: NodeId,
    directory: PathBuf,
    hosts: Vec<String>,
    expires: Timestamp,
}

pub fn run(verb: &CertVerb) -> Result<Exit> {
    let CertVerb::Create(args) = verb;
    let written = create(args, Timestamp::now()).map_err(CliError::of_setup)?;
    args.output.output.print(&written, written.lines())?;
    report!(
        "copy the files of each node to its tls_dir, and ca.crt to the clients. Keep {} offline: only `cert create` \
         needs it",
        written.ca.key.display()
    );
    Ok(exit::OK)
}

impl Written {
    fn lines(&self) -> Vec<String> {
        let day = |time: &Timestamp| time.strftime("%Y-%m-%d").to_string();
        let ca = &self.ca;
        let verb = if ca.created { "created" } else { "used" };
        let mut lines = vec![format!(
            "{verb} the CA {}, valid until {}",
            ca.certificate.display(),
            day(&ca.expires)
        )];
        lines.extend(self.nodes.iter().map(|node| {
            format!(
                "wrote {}/{{{}}} for {}, valid until {}",
                node.directory.display(),
                OF_NODE.join(","),
                node.hosts.join(", "),
                day(&node.expires)
            )
        }));
        lines
    }
}

fn create(args: &CertArgs, now: Timestamp) -> anyhow::Result<Written> {
    let dir = &args.dir;
    certificates::ensure_distinct(args.nodes.iter().map(|node| &node.node))?;
    PRIVATE_DIR.create_dir(dir)?;
    let _lock = lock(dir)?;
    let (authority, created) = certificates::authority(dir, now)?;
    let ca = fs::read(dir.join(CA)).with_context(|| cannot("read", &dir.join(CA)))?;
    // all are issued before the first is written, because the CA may refuse one
    let issued = args
        .nodes
        .iter()
        .map(|node| authority.issue(node, args.days, now));
    let issued = issued.collect::<anyhow::Result<Vec<_>>>()?;
    let mut nodes = Vec::new();
    for (node, issued) in args.nodes.iter().zip(issued) {
        let directory = dir.join(node.node.as_str());
        certificates::replace(&directory, &issued, &ca)?;
        nodes.push(WrittenNode {
            node_id: node.node.clone(),
            directory,
            hosts: node.hosts.iter().map(ToString::to_string).collect(),
            expires: issued.expires,
        });
    }
    let ca = WrittenCa {
        certificate: dir.join(CA),
        key: dir.join(CA_KEY),
        created,
        expires: authority.expires,
    };
    Ok(Written { ca, nodes })
}

#[cfg(test)]
mod tests;
