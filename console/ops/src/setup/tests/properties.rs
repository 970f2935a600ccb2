//! Any commands in any order, among files of the operator and with any owners and modes.

use std::{fs::Permissions, os::unix::fs::PermissionsExt};

use proptest::{prelude::*, sample::Index};

use super::*;
use crate::setup::certificate::NodeHosts;
use crate::setup::{
    certificates,
    tokens::{self, Grant},
};

const SECRETS: [&str; 7] = [
    "ca.crt",
    "ca.key",
    "keyring",
    "admin.token",
    "console.token",
    "backup.token",
    "metrics.token",
];
/// Names that an operator or an editor gives, some of them close to ours.
const FOREIGN: [&str; 7] = [
    "notes",
    "tokens.toml.old",
    "tls~/tls.key",
    "node-1~/tls.crt",
    "node-2.old/keyring",
    ".tmpx",
    "lock",
];

#[derive(Debug, Clone)]
enum Step {
    Command(Command),
    /// The operator puts a file into a directory.
    Foreign(Index, &'static str),
    /// The operator adds a line to a file.
    Edit(Index),
    /// The operator gives a file or directory another owner and mode.
    Rights(Index, u32),
}

#[derive(Debug, Clone)]
enum Command {
    Init {
        nodes: Vec<(u8, u8)>,
        remove: Vec<u8>,
        renew: bool,
    },
    Install {
        node: u8,
        overwrite: bool,
    },
    /// `token create`, at the top of the directory of `init` or on the machine.
    Token(&'static str, u8),
    /// `cert create` on the machine.
    Certificate,
}

fn step() -> impl Strategy<Value = Step> {
    use prop::{collection::vec, sample::select};
    let init = (
        vec((1..6u8, 1..12u8), 0..2),
        vec(2..6u8, 0..2),
        prop::bool::weighted(0.2),
    );
    let file = select(&["ring/tokens.toml", "root/etc/ringd/tokens.toml"][..]);
    let command = prop_oneof![
        3 => init.prop_map(|(nodes, remove, renew)| Command::Init { nodes, remove, renew }),
        3 => (select(&[1, 1, 1, 2][..]), prop::bool::weighted(0.3))
            .prop_map(|(node, overwrite)| Command::Install { node, overwrite }),
        2 => (file, 0..4u8).prop_map(|(file, name)| Command::Token(file, name)),
        1 => Just(Command::Certificate),
    ];
    prop_oneof![
        4 => command.prop_map(Step::Command),
        2 => (any::<Index>(), select(&FOREIGN[..])).prop_map(|(dir, name)| Step::Foreign(dir, name)),
        2 => any::<Index>().prop_map(Step::Edit),
        2 => (any::<Index>(), 0..0o100u32).prop_map(|(file, mode)| Step::Rights(file, mode)),
    ]
}

impl Command {
    fn run(&self, site: &Site) -> anyhow::Result<()> {
        let now = Timestamp::now();
        match self {
            Self::Init {
                nodes,
                remove,
                renew,
            } => {
                init::run(
                    &init::Request {
                        renew: *renew,
                        ..site.request(nodes, remove)
                    },
                    now,
                )?;
            }
            Self::Install { node, overwrite } => {
                drop(site.install(&format!("ring/nodes/node-{node}"), *overwrite)?);
            }
            Self::Token(file, name) => {
                tokens::create(
                    &site.path(file),
                    &Grant {
                        name: format!("t{name}"),
                        ..Grant::default()
                    },
                )?;
            }
            Self::Certificate => {
                let (authority, _) = certificates::authority(&site.path("ring"), now)?;
                let hosts = NodeHosts {
                    node: id(1),
                    hosts: Vec::new(),
                };
                let issued = authority.issue(&hosts, 30, now)?;
                let ca = site.read("root/etc/ringd/tls/ca.crt");
                certificates::replace(&site.path("root/etc/ringd/tls"), &issued, ca.as_bytes())?;
            }
        }
        Ok(())
    }

    /// The command may write only there.
    fn home(&self) -> &str {
        match self {
            Self::Init { .. } => "ring",
            Self::Install { .. } => "root/etc",
            Self::Token(file, _) => file,
            Self::Certificate => "root/etc/ringd/tls",
        }
    }
}

fn is_dir(entry: &Entry) -> bool {
    entry.rights.2 & 0o040_000 != 0
}

/// The marked lines of the operator, wherever they are.
fn marks(tree: &BTreeMap<PathBuf, Entry>) -> std::collections::BTreeSet<String> {
    let texts = tree
        .values()
        .map(|entry| String::from_utf8_lossy(&entry.content).into_owned());
    let of = |text: String| {
        text.lines()
            .filter(|line| line.starts_with("# mine"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    texts.flat_map(of).collect()
}

fn check(site: &Site, command: &Command, foreign: &[PathBuf]) {
    let before = site.tree();
    let result = command.run(site);
    let after = site.tree();
    if let Err(error) = result {
        assert!(error.is::<Refused>(), "{error:#}");
        assert_eq!(after, before, "a refusal changes nothing");
        return;
    }
    assert_eq!(
        marks(&after),
        marks(&before),
        "all that the operator wrote is still there"
    );
    let removed: Vec<PathBuf> = match command {
        Command::Init { remove, .. } => remove
            .iter()
            .map(|n| site.path(&format!("ring/nodes/node-{n}")))
            .collect(),
        _ => Vec::new(),
    };
    let home = site.path(command.home());
    for (path, old) in &before {
        if removed.iter().any(|dir| path.starts_with(dir)) {
            let mut set_aside = after
                .iter()
                .filter(|(path, _)| path.starts_with(site.path("ring/removed")));
            assert!(set_aside.any(|(_, new)| new == old), "{path:?} is lost");
            continue;
        }
        let new = after
            .get(path)
            .unwrap_or_else(|| panic!("{path:?} is gone"));
        assert_eq!(new.rights, old.rights, "{path:?}");
        let is_secret = SECRETS
            .iter()
            .any(|name| *path == site.path("ring").join(name));
        if is_secret || foreign.contains(path) || !path.starts_with(&home) {
            assert_eq!(new, old, "{path:?}");
        }
    }
    for path in after.keys().filter(|path| !before.contains_key(*path)) {
        assert!(path.starts_with(&home), "{path:?} is new");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn each_command_touches_only_what_is_its_own(steps in prop::collection::vec(step(), 1..24)) {
        let site = Site::new();
        site.install("ring/nodes/node-1", false).expect("installed");
        let mut foreign = Vec::new();
        for (n, step) in steps.iter().enumerate() {
            let tree = site.tree();
            let pick = |index: &Index, fits: &dyn Fn(&Path, &Entry) -> bool| {
                let paths: Vec<&PathBuf> = tree.iter().filter(|(p, e)| fits(p, e)).map(|(p, _)| p).collect();
                index.get(&paths).to_str().expect("UTF-8").to_owned()
            };
            match step {
                Step::Command(command) => check(&site, command, &foreign),
                Step::Foreign(dir, name) => {
                    let path = format!("{}/{name}", pick(dir, &|_, entry| is_dir(entry)));
                    if !site.path(&path).exists() {
                        site.write(&path, &format!("# mine {n}\n"));
                        foreign.push(site.path(&path));
                    }
                }
                Step::Edit(file) => {
                    let names = ["ringd.toml", "config.toml", "tokens.toml", "keyring", "ca.crt"];
                    let path = pick(file, &|path, _| names.iter().any(|name| path.ends_with(name)));
                    site.append(&path, &format!("# mine {n}\n"));
                }
                Step::Rights(file, mode) => {
                    // root refuses the directory of another user
 let path = pick(file, &|path, _| !path.ends_with("ring"));
                    if is_root() {
                        std::os::unix::fs::chown(&path, Some(4000 + mode), Some(5000 + mode)).expect("given");
                    }
                    fs::set_permissions(&path, Permissions::from_mode(0o700 | mode)).expect("set");
                }
            }
        }
    }
}
