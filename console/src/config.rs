//! Settings of the dashboard: flags take precedence over the environment, and that over defaults.

pub mod background;
pub mod clusters;
pub mod color;
pub mod endpoint;

use std::{env, ffi::OsString, path::PathBuf};

use clap::Args;
use ringmaster_client::admin::Access;
use ringmaster_shared::variables;

use crate::cli::args::{Common, FENCE_VARIABLE, LOCK_VARIABLE, SSH_VARIABLE};
pub use background::Background;
use background::ThemeChoice;
use clusters::{Clusters, NameColor, NamedCluster};
pub use color::ColorTier;

/// Leads back from a named cluster to the endpoints of the command line.
const START: &str = "start";
const PREFIX: &str = "RINGMASTER_";

/// What the terminal can display; the theme is made from it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Display {
    pub tier: ColorTier,
    /// Only ASCII glyphs.
    pub ascii: bool,
    pub background: Background,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `host:port`, in order of preference; never empty.
    pub endpoints: Vec<String>,
    pub access: Access,
    pub read_only: bool,
    pub dry_run: bool,
    pub display: Display,
    /// Whether the dashboard takes the mouse from the terminal.
    pub mouse: bool,
    /// Shown when the dashboard opens.
    pub warnings: Vec<String>,
    /// Shown then if there is no warning.
    pub suggested_command: Option<String>,
    pub clusters: Clusters,
    /// `--config`, in which a subcommand looks up further clusters.
    pub config: Option<PathBuf>,
    /// The name and colour of the cluster, if it was chosen by its name.
    pub name: Option<(String, NameColor)>,
    /// The dashboard opens on Top, narrowed to this prefix.
    pub top: Option<String>,
    /// `--read-only`, which holds for every cluster.
    always_read_only: bool,
    theme: ThemeChoice,
}

impl Settings {
    pub fn new(common: &Common, warnings: Vec<String>) -> Self {
        let lookup = |name: &str| env::var(name).ok();
        let mut clusters = common.clusters.clone();
        if common.cluster.is_none() && !clusters.is_empty() {
            let start = clusters.entry(START.to_owned());
            start.or_insert_with(|| NamedCluster {
                endpoints: common.endpoints.clone(),
                access: common.access.clone(),
                ..NamedCluster::default()
            });
        }
        // a broken file has its own warning, where it matters
        let configured = || clusters::load(common.config.as_deref()).ok()?.theme;
        let theme = common.theme.or_else(configured).unwrap_or_default();
        let background = Background::of(theme, lookup("COLORFGBG").as_deref());
        let settings = Self {
            endpoints: common.endpoints.clone(),
            access: common.access.clone(),
            read_only: common.refuses_changes(),
            dry_run: common.dry_run,
            display: Display {
                tier: common.color.resolve(lookup),
                ascii: common.ascii || !uses_utf8(lookup),
                background: background.unwrap_or_default(),
            },
            mouse: !common.no_mouse,
            theme,
            warnings,
            clusters,
            config: common.config.clone(),
            name: None,
            suggested_command: None,
            top: None,
            always_read_only: common.read_only,
        };
        let chosen = common.cluster.as_deref();
        chosen
            .and_then(|name| settings.of(name))
            .unwrap_or(settings)
    }

    /// Whether the dashboard asks the terminal for its background.
    pub fn asks_for_background(&self) -> bool {
        self.theme == ThemeChoice::Auto && self.display.tier > ColorTier::Ansi16
    }

    /// The settings for another named cluster.
    pub fn of(&self, name: &str) -> Option<Self> {
        let cluster = self.clusters.get(name)?;
        Some(Self {
            endpoints: cluster.endpoints.clone(),
            access: cluster.access.clone(),
            read_only: self.always_read_only || cluster.read_only,
            name: Some((name.to_owned(), cluster.color)),
            ..self.clone()
        })
    }
}

/// A warning for each unknown variable with the console's prefix. It is not an error, because the
/// variable may be meant for another program.
pub fn unknown_variables() -> Vec<String> {
    // without the subcommands, which take a millisecond to build
    let command = Common::augment_args(clap::Command::default());
    let known = command.get_arguments().filter_map(|arg| arg.get_env());
    let known: Vec<&str> = known.filter_map(|name| name.to_str()).collect();
    let warning = |(name, value): (OsString, OsString)| {
        let name = name.to_str().filter(|name| name.starts_with(PREFIX))?;
        let is_known = known.contains(&name)
            || name == LOCK_VARIABLE
            || name == FENCE_VARIABLE
            || name == SSH_VARIABLE
            || variables::is_service_link(name, &value.to_string_lossy());
        (!is_known)
            .then(|| variables::unknown_variable_warning(name, PREFIX, known.iter().copied()))
    };
    env::vars_os().filter_map(warning).collect()
}

/// The name and value of a variable that differs from `known` only in underscores, a plural or a final `_FILE`.
pub fn misspelt(known: &str) -> Option<(String, String)> {
    let stem = |name: &str| {
        let name = name.trim_end_matches("_FILE").trim_end_matches('S');
        name.replace('_', "")
    };
    let all = env::vars_os();
    all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .find(|(name, value)| name != known && !value.is_empty() && stem(name) == stem(known))
}

/// Whether the locale uses UTF-8; assumed if no locale is set.
fn uses_utf8(env: impl Fn(&str) -> Option<String>) -> bool {
    let set = |name: &str| env(name).filter(|v| !v.is_empty());
    // the precedence in libc
    let locale = set("LC_ALL")
        .or_else(|| set("LC_CTYPE"))
        .or_else(|| set("LANG"));
    locale.is_none_or(|l| {
        let l = l.to_ascii_lowercase();
        l.contains("utf-8") || l.contains("utf8")
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::args::Cli;

    #[test]
    fn start_leads_back_to_the_endpoints_of_the_command_line() {
        let cli = Cli::try_parse_from(["ringmaster", "-e", "a:1"]).expect("valid");
        let mut common = cli.common;
        assert_eq!(
            Settings::new(&common, vec![]).of(START),
            None,
            "no other cluster"
        );
        let other = NamedCluster {
            endpoints: vec!["b:1".to_owned()],
            read_only: true,
            access: Access {
                https: true,
                ..Access::default()
            },
            ..NamedCluster::default()
        };
        common.clusters.insert("other".to_owned(), other);
        let settings = Settings::new(&common, vec![]).of("other").expect("named");
        assert!(settings.read_only && settings.endpoints == ["b:1"] && settings.access.https);
        let back = settings.of(START).expect("named");
        assert!(!back.read_only && back.endpoints == ["a:1"] && !back.access.https);
    }

    #[test]
    fn the_flag_overrides_the_theme_of_the_config_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "theme = 'light'").expect("written");
        let config = format!("--config={}", file.path().display());
        for (flag, want) in [
            (None, ThemeChoice::Light),
            (Some("--theme=DARK"), ThemeChoice::Dark),
            (Some("--theme=auto"), ThemeChoice::Auto),
            (Some("--theme="), ThemeChoice::Auto),
        ] {
            let words = ["ringmaster", &config].into_iter().chain(flag);
            let common = Cli::try_parse_from(words).expect("valid").common;
            assert_eq!(Settings::new(&common, vec![]).theme, want, "{flag:?}");
        }
    }

    #[test]
    fn the_locale_decides_the_glyphs() {
        let cases: [(&[(&str, &str)], bool); 5] = [
            (&[], true),
            (&[("LANG", "en_GB.UTF-8")], true),
            (&[("LANG", "C")], false),
            (&[("LANG", "C"), ("LC_ALL", "C.utf8")], true),
            (&[("LANG", "C.UTF-8"), ("LC_CTYPE", "POSIX")], false),
        ];
        for (env, want) in cases {
            let lookup = |name: &str| {
                let found = env.iter().find(|(n, _)| *n == name);
                found.map(|(_, v)| (*v).to_owned())
            };
            assert_eq!(uses_utf8(lookup), want, "{env:?}");
        }
    }
}
