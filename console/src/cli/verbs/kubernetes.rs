//! `ringmaster kubernetes`: what the Helm chart runs in pods.

use std::fs;

use anyhow::Context;
use ringmaster_ops::{
    setup::kubernetes::{Api, Job, Names, Wish, secret},
    staged::cannot,
};

use crate::{
    cli::{
        args::{KubernetesVerb, UpdateArgs},
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::print_lines,
};

pub async fn run(verb: &KubernetesVerb) -> Result<Exit> {
    let api = Api::of_this_pod().map_err(|why| CliError::usage(format!("{why:#}")))?;
    match verb {
        KubernetesVerb::Update(args) => update(&api, args).await?,
        KubernetesVerb::Zone { machine, file } => {
            let zone = toml::Value::from(api.zone_of(machine).await?);
            fs::write(file, format!("zone = {zone}\n")).with_context(|| cannot("write", file))?;
        }
    }
    Ok(exit::OK)
}

async fn update(api: &Api, args: &UpdateArgs) -> Result<()> {
    let names = Names {
        set: args.name.clone(),
        namespace: api.namespace.clone(),
        cluster_domain: args.cluster_domain.clone(),
    };
    if args.secret.is_none() && secret::create(api, &names).await? {
        print_lines([format!("created the secret {}", args.name)]);
    }
    let dir = tempfile::tempdir()?;
    let job = Job {
        api,
        names: &names,
        wish: Wish {
            job: args.job.clone(),
            size: args.size,
        },
        secret: args.secret.as_ref().unwrap_or(&args.name),
        dir: dir.path(),
    };
    let ended = job.run(|line| print_lines([line.to_owned()])).await;
    ended.map_err(CliError::refused)
}
