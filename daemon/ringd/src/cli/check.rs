//! `--check`: everything that a start needs and that shows without changing anything. It opens the same files, and asks
//! the same preflight.
//!
//! A running node asks the program on disk this way before it restarts. So the port may be taken, and the
//! data directory in use. Root checks the node of a service as that service's user. It checks any other node as
//! root, and warns if the directory's owner could not start it.

use std::{
    net::{IpAddr, Ipv6Addr, TcpListener, UdpSocket},
    path::Path,
};

use ringd_base::{
    failure::Failure,
    identity::{Owner, Recorded},
    permissions::{self, Need},
};
use ringd_node::{
    config::{Config, warnings},
    control::next_start::{Trial, try_start},
    data_dir::verdict_at,
    lifecycle::{
        exit_reasons,
        judge::{Expected, Occasion, Outcome, Verdict, outcome},
        next_step::Step,
        start_report::Start,
    },
    membership::older_members,
};
use ringd_storage::free_bytes;

use crate::{
    exec::{ADOPTS_LISTENERS, CAN_START, OWN_PORTS, STARTS_AS},
    signals::HANDOVER,
    user,
};

/// Returns a sentence about the success.
pub fn check(config: &Config) -> Result<String, Failure> {
    let dir = &config.data_dir;
    let check_as_user = |owner| user::as_user(owner, || check_as(Some(owner), config));
    let mut text = match user::service_user(dir) {
        None => check_as(None, config)?,
        Some(owner) if user::runs_as_service(dir) => check_as_user(owner)?,
        Some(owner) => {
            let mut text = user::for_owner(dir, || check_as(None, config))?;
            if let Err(why) = check_as_user(owner) {
                let owner = permissions::user(owner.uid);
                text.extend([format!("warning: a start as {owner} would fail: {why}\n")]);
            }
            text
        }
    };
    if std::env::var_os(HANDOVER).is_some() {
        let parent = std::os::unix::process::parent_id();
        text.extend([format!("{ADOPTS_LISTENERS} {parent}\n")]);
        text.extend([format!(
            "{STARTS_AS}{}\n",
            serde_json::json!(Start::of(config))
        )]);
        check_new_ports(config)?;
    }
    Ok(text)
}

fn check_new_ports(config: &Config) -> Result<(), Failure> {
    let Ok(own) = std::env::var(OWN_PORTS) else {
        return Ok(());
    };
    let own_ip = own.split(' ').find_map(|word| word.parse::<IpAddr>().ok());
    // a node on 127.0.0.1 also listens on ::1
    let is_shared = |ip: IpAddr| ip.is_unspecified() || ip == Ipv6Addr::LOCALHOST;
    let overlaps =
        own_ip.is_none_or(|ip| ip == config.bind || is_shared(ip) || is_shared(config.bind));
    let is_own = |port: &u16| overlaps && own.split(' ').any(|own| own == port.to_string());
    let ports = [config.port].into_iter().chain(config.redis_port);
    for port in ports.filter(|port| !is_own(port)) {
        let failure = |error| Failure::Failed(format!("cannot listen on port {port}: {error}"));
        TcpListener::bind((config.bind, port)).map_err(failure)?;
        if port == config.port {
            UdpSocket::bind((config.bind, port)).map_err(failure)?;
        }
    }
    Ok(())
}

/// `owner`: the user that root has switched to.
fn check_as(owner: Option<Owner>, config: &Config) -> Result<String, Failure> {
    if let Some(file) = config.file().map(|file| &file.path) {
        permissions::check(file, Need::Read)
            .map_err(|why| Failure::Usage(format!("config file {}: {why}", file.display())))?;
    }
    let Trial {
        recorded,
        step,
        access,
    } = try_start(config)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|e| Failure::Failed(format!("cannot create a runtime: {e}")))?;
    let members = runtime.block_on(older_members::refuse(config, &recorded));
    // a name lookup may still be running
    runtime.shutdown_background();
    members?;
    let user = owner.map(|owner| format!(" as {}", permissions::user(owner.uid)));
    let mut text = format!(
        "{} {CAN_START}{} with these settings and the data directory {}\n",
        config.node_id,
        user.unwrap_or_default(),
        config.data_dir.display()
    );
    let warnings = access.warnings().into_iter().chain(little_space(config));
    let warnings = warnings.chain(
        warnings::all(config)
            .iter()
            .chain(&config.location.warning)
            .cloned(),
    );
    let warnings = warnings.chain(store_warning(config, &recorded));
    let waits = match step {
        Step::Wait(departure) => Some(exit_reasons::departed(&config.node_id, &departure)),
        _ => None,
    };
    let warnings = warnings.chain(waits.map(|why| format!("the node would only wait: {why}")));
    text.extend(warnings.map(|warning| format!("warning: {warning}\n")));
    Ok(text)
}

/// What the store lacks, and what a start would do about that.
fn store_warning(config: &Config, identity: &Recorded) -> Option<String> {
    // a node that restarts judges the store itself
    if std::env::var_os(HANDOVER).is_some() {
        return None;
    }
    let verdict = verdict_at(&config.data_dir, identity, &Expected::default());
    let result = match outcome(verdict, Occasion::Opening, identity.is_replicated) {
        _ if verdict == Verdict::Current => return None,
        Outcome::Serve => "set it aside if its table is unusable",
        Outcome::ServeAndRepair => "repair it from the other replicas",
        Outcome::ServeWithLoss => "serve the rest, and report the loss",
        _ if identity.is_replicated => "re-replicate its data",
        _ => "start without its data",
    };
    Some(format!("the store {verdict}; the node would {result}"))
}

/// Why the node would take no writes.
fn little_space(config: &Config) -> Option<String> {
    const MIB: u64 = 1024 * 1024;
    let exists = |dir: &&Path| dir.exists();
    let free = free_bytes(config.data_dir.ancestors().find(exists)?).ok()?;
    let needed = config.storage.min_free_bytes;
    (free < needed).then(|| {
        format!(
            "the node would take no writes: {} MiB are free on the disk of its data directory, and \
             storage.min_free_bytes is {} MiB",
            free / MIB,
            needed.div_ceil(MIB)
        )
    })
}
