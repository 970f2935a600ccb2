//! The options of all verbs: which cluster, and how it is shown.

mod target;

use std::path::PathBuf;

use clap::{
    Args,
    builder::{FalseyValueParser, OsStringValueParser, TypedValueParser},
    parser::ValueSource,
};
use ringmaster_client::admin::Access;
use ringmaster_ops::cluster::link::ENDPOINTS_DEFAULT;

pub use self::target::{Naming, Origin, Rank};
use crate::config::{
    background::ThemeChoice,
    clusters::{self, Clusters, NamedCluster},
    color::ColorChoice,
    endpoint::{endpoint_or_nothing, take_https},
    misspelt,
};

/// Options of all verbs.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Shared options")]
pub struct Common {
    /// A node to connect to, host:port; repeat it or separate several by commas
    #[arg(
        long = "endpoint",
        alias = "endpoints",
        short = 'e',
        global = true,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        value_parser = endpoint_or_nothing,
        env = "RINGMASTER_ENDPOINTS",
        default_value = ENDPOINTS_DEFAULT,
        hide_default_value = true,
        long_help = "A node to connect to, host:port; repeat it or separate several by commas. \
            With https:// before it, the console uses TLS with all nodes. \
            Without it: the default cluster of the config file, or else localhost:8081, localhost:8082 and localhost:8083"
    )]
    pub endpoints: Vec<String>,
    /// Use TLS, and trust only nodes with a certificate of the CA in this file
    // an empty value disables that of the environment
    #[arg(long, global = true, value_name = "FILE", env = "RINGMASTER_CA_FILE", value_parser = path())]
    ca_file: Option<PathBuf>,
    /// Send the token in this file with every request; needs TLS
    #[arg(long, global = true, value_name = "FILE", env = "RINGMASTER_TOKEN_FILE", value_parser = path())]
    token_file: Option<PathBuf>,
    /// How the cluster is reached, from all sources.
    #[arg(skip)]
    pub access: Access,
    /// A cluster of the config file, by its name, instead of --endpoint
    #[arg(long, global = true, value_name = "NAME", env = "RINGMASTER_CLUSTER")]
    pub cluster: Option<String>,
    /// File with named clusters [default: /etc/ringmaster/config.toml and ~/.config/ringmaster/config.toml]
    #[arg(long, global = true, value_name = "FILE", env = "RINGMASTER_CONFIG")]
    pub config: Option<PathBuf>,
    /// The config file protects the named cluster.
    #[arg(skip)]
    is_cluster_read_only: bool,
    #[arg(skip)]
    pub clusters: Clusters,
    #[arg(skip)]
    default_cluster: Option<String>,
    /// What has chosen the endpoints; `None` for the built-in ones.
    #[arg(skip)]
    pub origin: Option<Origin>,
    /// For a subcommand that works on a directory of `init`: the cluster that any other would use.
    #[arg(skip)]
    pub naming: Option<Naming>,
    /// The subcommand has `--dir` on the command line.
    #[arg(skip)]
    pub has_dir_flag: bool,
    /// The subcommand has `--output json`.
    #[arg(skip)]
    pub prints_json: bool,
    /// Notes on the command line.
    #[arg(skip)]
    pub warnings: Vec<String>,
    /// Refuse everything that would change the cluster or its data. In the environment, an empty
    /// value, 0, false, no or off disables it, and 1, true, yes or on enables it
    // any other value enables it, too: it was meant to protect
    #[arg(long, global = true, env = "RINGMASTER_READ_ONLY", value_parser = FalseyValueParser::new())]
    pub read_only: bool,
    /// Change nothing: show the plan, or exit 2 if the command has none. It overrides --yes
    #[arg(long, global = true)]
    pub dry_run: bool,
    /// Colours: auto, never, 16, 256 or true
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto")]
    pub color: ColorChoice,
    /// Draw with ASCII characters only
    #[arg(long, global = true)]
    pub ascii: bool,
    /// The palette for a dark or a light terminal; auto asks the terminal, and assumes dark without an answer
    #[arg(
        long,
        global = true,
        value_name = "THEME",
        env = "RINGMASTER_THEME",
        ignore_case = true
    )]
    pub theme: Option<ThemeChoice>,
    /// Leave the mouse to the terminal
    #[arg(long, global = true)]
    pub no_mouse: bool,
}

/// What a command needs a cluster for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Dashboard,
    Verb,
    /// It works on a cluster's directory, of `init` or of backups.
    Directory,
    /// It works on other files, or starts its own cluster.
    Local,
}

impl Purpose {
    fn uses_endpoints(self) -> bool {
        matches!(self, Self::Dashboard | Self::Verb)
    }
}

impl Common {
    /// Whether all endpoints belong to this cluster.
    fn is_within(&self, cluster: &NamedCluster) -> bool {
        let is_own = |at: &String| {
            cluster
                .endpoints
                .iter()
                .any(|own| own.eq_ignore_ascii_case(at))
        };
        self.endpoints
            .iter()
            .filter(|at| !at.is_empty())
            .all(is_own)
    }

    /// A misspelt variable was meant to choose or protect the cluster, so a warning is not enough.
    fn check_spelling(
        &mut self,
        purpose: Purpose,
        source: impl Fn(&str) -> Option<ValueSource>,
    ) -> Result<(), String> {
        let is_given = |id| source(id).is_some_and(|source| source != ValueSource::DefaultValue);
        let is_on = |(_, value): (String, String)| {
            !["0", "false", "no", "off"].contains(&value.to_lowercase().as_str())
        };
        self.read_only |= misspelt("RINGMASTER_READ_ONLY").is_some_and(is_on);
        if !purpose.uses_endpoints() || is_given("endpoints") || is_given("cluster") {
            return Ok(());
        }
        for meant in [
            "RINGMASTER_ENDPOINTS",
            "RINGMASTER_CLUSTER",
            "RINGMASTER_CONFIG",
        ] {
            if let Some((name, _)) = misspelt(meant) {
                return Err(format!(
                    "unknown variable {name}; set {meant}, or name the cluster with --endpoint"
                ));
            }
        }
        Ok(())
    }

    /// Replaces the name of a configured cluster by its endpoints, and returns how it is reached. Without a
    /// name, these options say how.
    pub(super) fn take_named(
        &mut self,
        cluster: &mut Vec<String>,
    ) -> Result<Option<Access>, String> {
        let Some(name) = cluster.iter().find(|given| !given.contains(':')) else {
            self.access.https |= take_https(cluster);
            return Ok(None);
        };
        if cluster.len() > 1 {
            return Err(format!(
                "give either the name {name:?} or the nodes of the cluster, not both"
            ));
        }
        let config = clusters::load(self.config.as_deref()).map_err(|e| format!("{e:#}"))?;
        let found = clusters::find(&config.clusters, name)?;
        self.is_cluster_read_only |= found.read_only;
        cluster.clone_from(&found.endpoints);
        Ok(Some(found.access.clone()))
    }

    pub fn refuses_changes(&self) -> bool {
        self.read_only || self.is_cluster_read_only
    }
}

fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

fn given(path: Option<&PathBuf>) -> Option<PathBuf> {
    path.filter(|path| !path.as_os_str().is_empty()).cloned()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{cli::args::Cli, config::Settings};

    /// The environment is given as a flag whose source is the environment.
    #[test]
    fn flags_count_more_than_the_cluster_and_that_more_than_the_environment() {
        let config = tempfile::NamedTempFile::new().expect("a file");
        let text = "[clusters.a]\nendpoints = ['a:1']\nca_file = '/a'\ntoken_file = '/t'\n\
                    [clusters.b]\nendpoints = ['b:1']\n";
        std::fs::write(config.path(), text).expect("written");
        let access = |line: &str, is_flag: bool| {
            let config = config.path().to_str().expect("UTF-8");
            let words = ["ringmaster", "--config", config];
            let words = words.into_iter().chain(line.split_whitespace());
            let mut common = Cli::try_parse_from(words).expect(line).common;
            let source = if is_flag {
                ValueSource::CommandLine
            } else {
                ValueSource::EnvVariable
            };
            let source = |id: &str| line.contains(&id.replace('_', "-")).then_some(source);
            common
                .choose_target(Purpose::Dashboard, false, source)
                .expect("known");
            let shown = Settings::new(&common, vec![]).access;
            assert_eq!(shown, common.access);
            (shown.ca_file, shown.https, shown.token_file)
        };
        let file = |name: &str| Some(PathBuf::from(name));
        for (line, is_flag, want) in [
            ("", true, (None, false, None)),
            ("-e a:1,https://b:1", true, (None, true, None)),
            ("--ca-file /x", true, (file("/x"), false, None)),
            ("--ca-file /x", false, (file("/x"), false, None)),
            ("--ca-file=", true, (None, false, None)),
            ("--token-file /y", false, (None, false, file("/y"))),
            ("--cluster a", true, (file("/a"), false, file("/t"))),
            (
                "--cluster a --ca-file /x",
                true,
                (file("/x"), false, file("/t")),
            ),
            (
                "--cluster a --ca-file /x",
                false,
                (file("/a"), false, file("/t")),
            ),
            ("--cluster a --token-file=", true, (file("/a"), false, None)),
            // a token for another cluster
            ("--cluster b --token-file /y", false, (None, false, None)),
        ] {
            assert_eq!(access(line, is_flag), want, "{line} {is_flag}");
        }
    }

    #[test]
    fn the_default_cluster_gives_way_to_all_that_is_given_and_keeps_its_token_from_other_nodes() {
        let config = tempfile::NamedTempFile::new().expect("a file");
        let text = "default = 'a'\n[clusters.a]\nendpoints = ['a:1', 'a:2']\nca_file = '/a'\ntoken_file = '/t'\n\
                    [clusters.b]\nendpoints = ['b:1']\n";
        std::fs::write(config.path(), text).expect("written");
        let config = config.path().to_str().expect("UTF-8");
        for (line, purpose, want) in [
            ("", Purpose::Verb, "a:1,a:2 /t"),
            ("", Purpose::Dashboard, "a:1,a:2 /t"),
            (
                "",
                Purpose::Local,
                "localhost:8081,localhost:8082,localhost:8083 ",
            ),
            ("--token-file /y", Purpose::Verb, "a:1,a:2 /y"),
            ("--cluster b", Purpose::Verb, "b:1 "),
            ("--endpoint a:2", Purpose::Verb, "a:2 /t"),
            ("--endpoint a:2,b:1", Purpose::Verb, "a:2,b:1 "),
        ] {
            let words = ["ringmaster", "--config", config].into_iter();
            let mut common = Cli::try_parse_from(words.chain(line.split_whitespace()))
                .expect(line)
                .common;
            let flag = |id: &str| id.trim_end_matches('s').replace('_', "-");
            let source = |id: &str| line.contains(&flag(id)).then_some(ValueSource::EnvVariable);
            common.choose_target(purpose, false, source).expect("known");
            let token = common.access.token_file.unwrap_or_default();
            assert_eq!(
                format!("{} {}", common.endpoints.join(","), token.display()),
                want,
                "{line}"
            );
        }
    }

    #[test]
    fn a_command_is_refused_if_its_cluster_is_in_doubt() {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, field) in [("good", "endpoints"), ("typo", "endpoint")] {
            let text = format!("default = 'a'\n[clusters.a]\n{field} = ['a:1']");
            std::fs::write(dir.path().join(name), text).expect("written");
        }
        for (file, line, purpose, is_refused) in [
            ("typo", "", Purpose::Verb, true),
            ("typo", "", Purpose::Dashboard, true),
            ("absent", "", Purpose::Verb, true),
            ("typo", "--endpoint b:1", Purpose::Verb, false),
            ("typo", "", Purpose::Local, false),
        ] {
            let config = format!("--config={}", dir.path().join(file).display());
            let words = ["ringmaster", &config].into_iter();
            let cli = Cli::try_parse_from(words.chain(line.split_whitespace()));
            let is_flag = |id: &str| line.contains(id.trim_end_matches('s'));
            let source = |id: &str| is_flag(id).then_some(ValueSource::CommandLine);
            let used = cli
                .expect(line)
                .common
                .choose_target(purpose, false, source);
            assert_eq!(used.is_err(), is_refused, "{file} {line}: {used:?}");
        }
    }

    #[test]
    fn a_merge_takes_names_of_configured_clusters() {
        let config = tempfile::NamedTempFile::new().expect("a file");
        let text = "[clusters.a]\nendpoints = ['a:1', 'a:2']\nca_file = '/a'\n\
                    [clusters.b]\nendpoints = ['b:1']\nread_only = true\n";
        std::fs::write(config.path(), text).expect("written");
        let config = config.path().to_str().expect("UTF-8");
        let parsed = || Cli::try_parse_from(["ringmaster", "--config", config]);
        let mut common = parsed().expect("valid").common;
        let mut take = |given: &str| {
            let mut nodes = given.split(',').map(str::to_owned).collect();
            let access = common.take_named(&mut nodes)?;
            let ca_file = access.map(|access| access.ca_file);
            Ok::<_, String>((nodes.join(","), ca_file, common.refuses_changes()))
        };
        assert_eq!(take("c:1,c:2"), Ok(("c:1,c:2".into(), None, false)));
        let named = ("a:1,a:2".into(), Some(Some("/a".into())), false);
        assert_eq!(take("a"), Ok(named));
        assert_eq!(take("b"), Ok(("b:1".into(), Some(None), true)));
        let why = take("c").expect_err("unknown");
        assert!(why.contains("known are a, b"), "{why}");
        let why = take("a:1,a").expect_err("both");
        assert!(why.contains("not both"), "{why}");
    }
}
