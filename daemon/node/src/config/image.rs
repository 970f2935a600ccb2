//! The defaults of the container image, with which it runs as a single node.
//!
//! They only complete settings that would be refused without them, so a node that has a name keeps its bind address.
//! Any sign that the node belongs to a cluster turns them off: it must not found its own.

use std::path::{Path, PathBuf};

use ringd_base::{failure::Failure, identity::format_of};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use super::{Config, Environment, Layers, data_dir::is_for_settings, listens_at, settings};

/// Not `node-1`: the volume of a cluster's member then refuses a start without its settings.
const NODE_ID: &str = "single";
/// What the image sets `RINGD_DATA_DIR` to.
pub(super) const DATA_DIR: &str = "/var/lib/ringd";
const CLUSTER_SETTINGS: [&str; 7] = [
    "seed_node",
    "seed_nodes",
    "discovery_service",
    "advertise",
    "join",
    "adopt",
    "copy",
];

/// Adds the defaults to `layers` where they apply. `has_file`: a config file was given.
pub fn add_defaults(
    layers: &mut Layers,
    environment: &Environment,
    has_file: bool,
    host_name: &str,
) -> Result<(), Failure> {
    let has_name = !layers.all(&["node_id"]).is_empty();
    let file = has_file.then(|| "a config file".to_owned());
    match sign_of_cluster(layers, environment).or(file) {
        Some(_) if has_name => return Ok(()),
        Some(sign) => {
            return Err(Failure::Usage(format!(
                "--node-id is missing: with {sign}, the image does not start as a single node; \
                 set --node-id, --bind=0.0.0.0 and --advertise"
            )));
        }
        None if has_name => {}
        None => {
            layers.add_default("node_id", NODE_ID);
            layers.add_default("bind", "0.0.0.0");
        }
    }
    let address = listens_at(layers)?;
    if address.ip().is_unspecified() {
        layers.add_default("advertise", &format!("{host_name}:{}", address.port()));
    }
    Ok(())
}

/// The volume of the config file, if a new node would keep its data in the container instead, because the image's variable
/// overrides that file.
pub(super) fn unused_volume(layers: &Layers, usual: &Path) -> Option<PathBuf> {
    // volumes from one disk have the same device
    let mount = |path: &Path| {
        let found = path
            .ancestors()
            .find_map(|dir| statx(CWD, dir, AtFlags::empty(), StatxFlags::MNT_ID).ok())?;
        Some((found.stx_dev_major, found.stx_dev_minor, found.stx_mnt_id))
    };
    let [flag, variable, file] = layers
        .of_each_source("data_dir")
        .map(|text| text.map(PathBuf::from));
    let beside = layers.file.as_ref().and_then(|file| file.path.parent());
    let beside = beside.filter(|dir| !is_for_settings(dir));
    let file = file.map(|dir| beside.unwrap_or(Path::new("")).join(dir));
    let is_volume = |dir: &Path| dir.is_absolute() && mount(dir) != mount(Path::new("/"));
    let is_chosen = flag.is_none() && variable.as_deref() == Some(usual);
    let is_unused = is_chosen && format_of(usual).is_none() && !is_volume(usual);
    file.filter(|dir| is_unused && is_volume(dir))
}

/// A misspelt or empty variable may have been meant as a seed, a name or a narrower bind address.
fn sign_of_cluster(layers: &Layers, environment: &Environment) -> Option<String> {
    if let Some(given) = layers.all(&CLUSTER_SETTINGS).first() {
        return Some(given.origin.to_string());
    }
    if let Some(name) = environment.unknown.first() {
        return Some(format!("the unknown variable {name}"));
    }
    let keys = CLUSTER_SETTINGS.into_iter().chain(["node_id", "bind"]);
    let mut variables = keys.filter_map(|key| Some(settings::find(key)?.variable()));
    let empty = variables.find(|name| environment.empty.contains(name));
    empty.map(|name| format!("an empty {name}"))
}

/// What the user of a container must know once the node serves in a ring of `members`.
pub fn warnings(config: &Config, members: usize) -> Vec<String> {
    let (id, bind) = (&config.node_id, config.bind);
    let mut warnings = Vec::new();
    if members == 1 && config.other_seeds().is_empty() && config.discovery.is_none() {
        warnings.push(format!(
            "this node is alone and keeps one copy of the data, in {}; without a volume there, removing the container deletes it",
            config.data_dir.display()
        ));
    }
    if bind.is_loopback() {
        warnings.push(format!(
            "{id} listens only on {bind}; published ports and other containers need --bind=0.0.0.0"
        ));
    } else if config.access.tokens_file.is_none() {
        warnings.push(
            "no authentication: every client that reaches this container can read and write all data (docs/operations/containers.md)".to_owned(),
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::config::environment::tests::environment;

    fn in_image(variables: &[(&str, &str)]) -> Result<Config, Failure> {
        let environment = environment(&[variables, &[("RINGD_IN_IMAGE", "1")]].concat());
        let mut layers = Layers::load([].into(), &environment, None)?;
        let has_file = environment.config.is_some();
        add_defaults(&mut layers, &environment, has_file, "box")?;
        Config::resolve(&layers)
    }

    #[test]
    fn only_a_node_without_a_name_listens_on_all_addresses_by_default() {
        let (name, all) = (("RINGD_NODE_ID", "a"), ("RINGD_BIND", "0.0.0.0"));
        let cases: [(&[(&str, &str)], &str); 6] = [
            (&[], "single 0.0.0.0 box:8081"),
            (&[("RINGD_PORT", "9")], "single 0.0.0.0 box:9"),
            (&[("RINGD_BIND", "::1")], "single ::1 [::1]:8081"),
            (&[name], "a 127.0.0.1 localhost:8081"),
            (&[name, all], "a 0.0.0.0 box:8081"),
            (&[name, ("RINGD_ADVERTISE", "a:1")], "a 127.0.0.1 a:1"),
        ];
        for (variables, wanted) in cases {
            let c = in_image(variables).expect(wanted);
            assert_eq!(format!("{} {} {}", c.node_id, c.bind, c.advertise), wanted);
        }
    }

    #[test]
    fn a_new_node_does_not_ignore_the_only_volume() {
        let (plain, volume) = ("/no-volume", "/dev/shm/no-data");
        for (usual, variable, in_file, starts) in [
            (plain, plain, volume, false),
            (plain, plain, "/other", true),
            (plain, plain, "data/node-1", true),
            (plain, "/chosen", volume, true),
            (volume, volume, "/dev/shm/other", true),
        ] {
            // a volume, but one for settings
            let mut file = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file");
            writeln!(file, "data_dir = '{in_file}'").expect("written");
            let environment = environment(&[("RINGD_DATA_DIR", variable)]);
            let layers = Layers::load([].into(), &environment, file.path().to_str()).expect("read");
            let unused = unused_volume(&layers, Path::new(usual));
            assert_eq!(unused.is_none(), starts, "{usual} {variable} {in_file}");
            let flags = [("data_dir".to_owned(), vec![in_file.to_owned()])].into();
            let layers = Layers::load(flags, &environment, file.path().to_str()).expect("read");
            assert!(unused_volume(&layers, Path::new(usual)).is_none());
        }
    }

    #[test]
    fn a_sign_of_a_cluster_turns_the_defaults_off() {
        for variable in [
            ("RINGD_SEED_NODES", "a:1"),
            ("RINGD_SEEDS", "a:1"),
            ("RINGD_ADVERTISE", "a:1"),
            ("RINGD_JOIN", "manual"),
            ("RINGD_DISCOVERY_SERVICE", ""),
            ("RINGD_NODE_ID", ""),
            ("RINGD_BIND", ""),
        ] {
            let error = in_image(&[variable]).expect_err(variable.0);
            assert_eq!(error.exit_code(), 2);
            assert!(error.to_string().contains(variable.0), "{error}");
        }
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        let path = file.path().display().to_string();
        in_image(&[("RINGD_CONFIG", &path)]).expect_err("the file has no name");
        writeln!(file, "node_id = \"a\"").expect("written");
        let named = in_image(&[("RINGD_CONFIG", &path)]).expect("valid");
        assert!(named.bind.is_loopback());
    }
}
