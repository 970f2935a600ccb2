//! The directory on which `init`, `deploy` and `token` work. Without `--dir`, they refuse while another cluster is named.

use std::{
    env,
    path::{self, Path, PathBuf},
};

use ringmaster_ops::{
    format::shell_word,
    setup::identity::{self, Relation},
};

use super::{
    args::{Common, Naming, Origin, Rank},
    error::{CliError, Result},
};
use crate::config::clusters::{self, NamedCluster};

const USUAL: &str = "ring";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Task {
    /// It may create the directory.
    Init,
    Deploy,
}

pub struct Directory {
    pub path: PathBuf,
    /// A printed command needs `--dir` even for the usual path.
    is_in_doubt: bool,
}

impl Directory {
    pub fn at(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            is_in_doubt: false,
        }
    }

    /// `given` is the value of `--dir`, or its default.
    pub async fn choose(common: &Common, given: &Path, task: Task) -> Result<Self> {
        let mut dir = Self::at(given);
        let Some(naming) = &common.naming else {
            return Ok(dir);
        };
        let Origin { rank, name } = naming.origin;
        let home = naming
            .cluster
            .as_ref()
            .ok()
            .and_then(|named| named.home.as_deref());
        let is_new = !identity::is_cluster(given);
        if common.has_dir_flag && rank < Rank::Flag {
            dir.is_in_doubt = true;
            return Ok(dir);
        }
        if is_new && task != Task::Init {
            let home = home.filter(|home| {
                given.symlink_metadata().is_err() && !is_in_other_cluster(home, rank)
            });
            return Ok(home.filter(|_| !common.has_dir_flag).map_or(dir, Self::at));
        }
        let claim = match (&naming.cluster, dir.relation(common, naming).await) {
            (_, Relation::Same) => return Ok(dir),
            // no other cluster can be the target of a new directory, and its config file may be exported in advance
            (named, _)
                if is_new
                    && (rank == Rank::Default || (rank == Rank::Variable && named.is_err())) =>
            {
                dir.is_in_doubt = named.is_ok();
                return Ok(dir);
            }
            (Err(why), _) => format!("the cluster of {name} is unknown ({why})"),
            (_, Relation::Other) => format!("{name} names another cluster"),
            _ => format!("{name} may name another cluster"),
        };
        let remedy = match rank {
            Rank::Flag => format!("omit {name}, and add"),
            Rank::Variable | Rank::Default => "add".to_owned(),
        };
        let for_other = home.map_or(String::new(), |home| {
            format!(", or {} for the other", dir_flag(home))
        });
        Err(CliError::usage(format!(
            "{claim}, but this command works on {}; {remedy} {} if you mean that{for_other}",
            dir.absolute().display(),
            dir_flag(given)
        )))
    }

    async fn relation(&self, common: &Common, naming: &Naming) -> Relation {
        let is_own = |config: &Path| {
            let own = identity::config_of(&self.path).0;
            let [own, config] = [&own, config].map(|file| path::absolute(file).ok());
            own == config && !config.is_some_and(|file| file.exists())
        };
        match &naming.cluster {
            // `init` writes that file
            Err(_) if common.config.as_deref().is_some_and(is_own) => Relation::Same,
            Ok(named) if identity::is_cluster(&self.path) => {
                let endpoints = self.cluster().map(|(_, own)| own.endpoints);
                identity::relation(&self.path, &endpoints.unwrap_or_default(), named).await
            }
            _ => Relation::Unknown,
        }
    }

    fn absolute(&self) -> PathBuf {
        path::absolute(&self.path).unwrap_or_else(|_| self.path.clone())
    }

    /// Its cluster in its own config file, with the name that it has there.
    pub fn cluster(&self) -> Result<(String, NamedCluster)> {
        let (file, name) = identity::config_of(&self.path);
        let mut config = clusters::load(Some(&file))?;
        let own = config.clusters.remove_entry(&name);
        let own = own.or_else(|| config.clusters.remove_entry(config.default.as_ref()?));
        own.ok_or_else(|| CliError::refused(format!("{} lacks the cluster {name}", file.display())))
    }

    /// The line with which a change or a preview begins.
    pub fn target_line(&self) -> String {
        let cluster = match self.cluster() {
            Ok((name, own)) => format!("cluster {name} at {}", own.endpoints[0]),
            Err(_) if identity::is_cluster(&self.path) => "cluster".to_owned(),
            Err(_) => "new cluster".to_owned(),
        };
        format!(
            "{cluster}, from the directory {}",
            self.absolute().display()
        )
    }

    /// The command line of a subcommand that takes `--dir`.
    pub fn command(&self, subcommand: &str) -> String {
        if self.path == Path::new(USUAL) && !self.is_in_doubt {
            return format!("ringmaster {subcommand}");
        }
        format!("ringmaster {subcommand} {}", dir_flag(&self.path))
    }

    /// The command line of a subcommand that asks its cluster, whatever the environment names.
    pub fn cluster_command(&self, subcommand: &str) -> String {
        let file = identity::config_of(&self.path).0;
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        let mut words = vec!["ringmaster".to_owned(), subcommand.to_owned()];
        if !variable("RINGMASTER_CONFIG")
            .is_some_and(|usual| identity::is_same_path(usual.as_ref(), &file))
        {
            words.push(format!("--config={}", shell_word(&file.to_string_lossy())));
        }
        if let Ok((name, _)) = self.cluster() {
            let default = || clusters::load(Some(&file)).ok()?.default.map(Into::into);
            let chosen = variable("RINGMASTER_CLUSTER")
                .or_else(|| default().filter(|_| variable("RINGMASTER_ENDPOINTS").is_none()));
            if chosen.is_none_or(|chosen| chosen != *name) {
                words.push(format!("--cluster={}", shell_word(&name)));
            }
        }
        words.join(" ")
    }
}

/// The command line of `init` for the target of another subcommand.
pub fn init_command(common: &Common, arguments: &str) -> String {
    let usual = Path::new(USUAL);
    let home = common
        .home()
        .filter(|home| !identity::is_same_path(home, usual));
    Directory::at(home.as_deref().unwrap_or(usual)).command(&format!("init {arguments}"))
}

/// Whether the working directory is within the directory of another cluster than that in `home`.
/// Unless a flag has named `home`, the `ring` of a directory further up counts too.
fn is_in_other_cluster(home: &Path, rank: Rank) -> bool {
    let here = env::current_dir().unwrap_or_default();
    let with_ring = |dir: &Path| {
        [
            Some(dir.to_owned()),
            (rank != Rank::Flag).then(|| dir.join(USUAL)),
        ]
    };
    let mut around = here.ancestors().flat_map(with_ring).flatten();
    let nearest = around.find(|dir| identity::is_cluster(dir));
    nearest.is_some_and(|nearest| !identity::is_same_path(&nearest, home))
}

fn dir_flag(dir: &Path) -> String {
    format!("--dir={}", shell_word(&dir.to_string_lossy()))
}
