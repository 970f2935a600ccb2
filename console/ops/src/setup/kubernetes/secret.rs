//! The secret of the pods: their certificate, the tokens and the gossip keys.

use std::{fs, path::Path};

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_client::admin::Access;
use ringmaster_shared::id::NodeId;

use super::{Api, Names, api::Files};
use crate::{
    operations::keyring,
    setup::{
        certificate::{Authority, DAYS_DEFAULT, Host, NodeHosts},
        certificates::{CA, CA_KEY, CERTIFICATE, KEY},
        tokens::{self, Grant},
    },
    staged::{self, Rights},
};

const ADMIN_TOKEN: &str = "admin.token";

/// Creates the secret unless it exists, and returns whether it did. The CA's key goes into a second secret, which no
/// pod mounts.
pub async fn create(api: &Api, names: &Names) -> anyhow::Result<bool> {
    if api.secret(&names.set).await?.is_some() {
        return Ok(false);
    }
    let name_of_ca = format!("{}-ca", names.set);
    if api.secret(&name_of_ca).await?.is_none() {
        let (_, ca) = Authority::create(Timestamp::now(), rand::random())?;
        let files = [
            (CA.into(), ca.certificate.into()),
            (CA_KEY.into(), ca.key.into()),
        ];
        api.create_secret(&name_of_ca, &files.into()).await?;
    }
    let ca = api.secret(&name_of_ca).await?.unwrap_or_default();
    let (certificate, key) = (file(&ca, &name_of_ca, CA)?, file(&ca, &name_of_ca, CA_KEY)?);
    let files = generate(names, certificate, key)?;
    api.create_secret(&names.set, &files).await?;
    Ok(true)
}

fn generate(names: &Names, ca: &[u8], ca_key: &[u8]) -> anyhow::Result<Files> {
    let Names { set, namespace, .. } = names;
    let hosts = [
        set.clone(),
        format!("{set}.{namespace}"),
        format!("{set}.{namespace}.svc"),
        format!("{set}.{namespace}.svc.{}", names.cluster_domain),
        format!("*.{}", names.headless_service()),
    ];
    let pods = NodeHosts {
        node: NodeId::new(set)?,
        hosts: hosts.map(Host::Name).into(),
    };
    let issued = Authority::read(ca, ca_key)?.issue(&pods, DAYS_DEFAULT, Timestamp::now())?;
    let mut files = Files::from([
        (CA.into(), ca.into()),
        (CERTIFICATE.into(), issued.certificate.into()),
        (KEY.into(), issued.key.into()),
        ("keyring".into(), keyring::generate().into()),
    ]);
    let mut hashes = Vec::new();
    for name in ["admin", "backup", "metrics"] {
        let token = tokens::generate();
        hashes = tokens::with_entry(&hashes, &token, &Grant::standard(name))?;
        files.insert(format!("{name}.token"), token.into());
    }
    files.insert("tokens.toml".into(), hashes);
    Ok(files)
}

/// While this secret exists, pods start with `existing_cluster`. It outlives the release, as the claims do.
pub(super) async fn record_cluster(api: &Api, names: &Names) -> anyhow::Result<()> {
    let name = format!("{}-cluster", names.set);
    if api.secret(&name).await?.is_some() {
        return Ok(());
    }
    api.create_secret(&name, &[("exists".into(), "true".into())].into())
        .await
}

/// Saves the CA and the operator's token in `dir`. A volume would get a new secret only after a minute.
pub(super) async fn save_access(api: &Api, secret: &str, dir: &Path) -> anyhow::Result<Access> {
    let files = api.secret(secret).await?;
    let files = files.with_context(|| format!("the secret {secret} does not exist"))?;
    fs::write(dir.join(CA), file(&files, secret, CA)?)?;
    let token = file(&files, secret, ADMIN_TOKEN)?;
    staged::replace(&dir.join(ADMIN_TOKEN), token, Rights::AtMost(0o600))?;
    Ok(Access {
        ca_file: Some(dir.join(CA)),
        token_file: Some(dir.join(ADMIN_TOKEN)),
        https: true,
        ..Access::default()
    })
}

fn file<'a>(files: &'a Files, secret: &str, key: &str) -> anyhow::Result<&'a [u8]> {
    let found = files.get(key).map(Vec::as_slice);
    found.with_context(|| {
        format!("the secret {secret} has no key {key}; see docs/operations/kubernetes.md")
    })
}
