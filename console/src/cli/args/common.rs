//! The options of all verbs: which cluster, and how it is shown.

use std::path::PathBuf;

use clap::{
    Args,
    builder::{FalseyValueParser, OsStringValueParser, TypedValueParser},
};
use ringmaster_client::admin::Access;
use ringmaster_ops::link::ENDPOINTS_DEFAULT;

use crate::config::background::ThemeChoice;
use crate::config::{
    clusters::{self, Clusters},
    color::ColorChoice,
    endpoint::{endpoint_or_nothing, take_https},
};

/// Options of all verbs.
#[derive(Debug, Clone, Args)]
pub struct Common {
    /// A node to connect to, host:port; repeat it or separate several by commas
    #[arg(
        long = "endpoint",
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
            Without it: localhost:8081, localhost:8082 and localhost:8083"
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
    /// File with named clusters [default: ~/.config/ringmaster/config.toml]
    #[arg(long, global = true, value_name = "FILE", env = "RINGMASTER_CONFIG")]
    pub config: Option<PathBuf>,
    /// The config file protects the named cluster.
    #[arg(skip)]
    is_cluster_read_only: bool,
    #[arg(skip)]
    pub clusters: Clusters,
    /// Why the config file was not read, if the dashboard can do without it.
    #[arg(skip)]
    pub config_error: Option<String>,
    /// Refuse everything that would change the cluster or its data. In the environment, an empty
    /// value, 0, false, no or off disables it, and 1, true, yes or on enables it
    // any other value enables it, too: it was meant to protect
    #[arg(long, global = true, env = "RINGMASTER_READ_ONLY", value_parser = FalseyValueParser::new())]
    pub read_only: bool,
    /// Colours: auto, never, 16, 256 or true
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto", value_parser = color)]
    pub color: ColorChoice,
    /// Draw with ASCII characters only
    #[arg(long, global = true)]
    pub ascii: bool,
    /// The palette for a dark or a light terminal; auto asks the terminal
    #[arg(long, global = true, value_name = "THEME", default_value = "auto")]
    pub theme: ThemeChoice,
    /// Leave the mouse to the terminal
    #[arg(long, global = true)]
    pub no_mouse: bool,
}

impl Common {
    /// Reads the config file, and takes the endpoints of the named cluster. Its CA and token give way to flags, but not
    /// to the environment, which may be meant for another cluster.
    pub(super) fn use_cluster(
        &mut self,
        is_dashboard: bool,
        is_flag: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        self.cluster.take_if(|name| name.is_empty());
        self.access = Access {
            ca_file: given(self.ca_file.as_ref()),
            https: take_https(&mut self.endpoints),
            token_file: given(self.token_file.as_ref()),
        };
        if self.cluster.is_none() && !is_dashboard {
            return Ok(());
        }
        let known = clusters::load(self.config.as_deref()).map_err(|e| format!("{e:#}"));
        match (known, &self.cluster) {
            (Ok(known), _) => self.clusters = known,
            (Err(why), Some(_)) => return Err(why),
            (Err(why), None) => self.config_error = Some(why),
        }
        if let Some(name) = &self.cluster {
            let mut cluster = clusters::find(&self.clusters, name)?.clone();
            if is_flag("ca_file") {
                cluster.access.ca_file = given(self.ca_file.as_ref());
            }
            if is_flag("token_file") {
                cluster.access.token_file = given(self.token_file.as_ref());
            }
            self.access = cluster.access.clone();
            self.endpoints.clone_from(&cluster.endpoints);
            self.is_cluster_read_only = cluster.read_only;
            self.clusters.insert(name.clone(), cluster);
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
        let clusters = clusters::load(self.config.as_deref()).map_err(|e| format!("{e:#}"))?;
        let found = clusters::find(&clusters, name)?;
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

fn color(text: &str) -> Result<ColorChoice, String> {
    text.to_ascii_lowercase().parse()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{cli::args::Cli, config::Settings};

    /// The environment is given as a flag that `is_flag` denies.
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
            common
                .use_cluster(true, |id| is_flag && line.contains(&id.replace('_', "-")))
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
