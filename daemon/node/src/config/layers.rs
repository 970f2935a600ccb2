//! Sources of settings, strongest first, and where each text came from.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};

use ringd_base::failure::Failure;
use ringmaster_shared::{api::health::ConfigFileStatus, settings::TakesEffect};

use super::{
    environment::Environment,
    file::ConfigFile,
    path,
    settings::{self, SEEDS, SETTINGS, Setting},
    start_flags::{absolute, plain},
};
use crate::distinct::distinct;

/// The source of a text, for messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    Flag(String),
    Variable(String),
    File { path: String, key: String },
    Default(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => write!(f, "--{flag}"),
            Self::Variable(name) => f.write_str(name),
            Self::File { path, key } => write!(f, "{path}: {key}"),
            Self::Default(key) => write!(f, "the default of {key}"),
        }
    }
}

/// A text with its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Given {
    pub text: String,
    pub origin: Origin,
}

impl Given {
    /// The parts of a list that is separated by commas. A last comma may end it.
    fn parts(&self) -> impl Iterator<Item = &str> {
        let list = self.text.trim();
        let ended = list.strip_suffix(',').filter(|rest| !rest.is_empty());
        ended.unwrap_or(list).split(',').map(str::trim)
    }

    /// Why one of the parts cannot be used.
    fn refuse(&self, part: &str, why: &str) -> Failure {
        let separator = |c: char| c == ';' || c.is_whitespace();
        let why = if part.is_empty() {
            "a list has nothing between two commas"
        } else if part.contains(separator) {
            "separate the parts of a list with commas"
        } else {
            why
        };
        Failure::Usage(format!("{}: {part:?}: {why}", self.origin))
    }
}

/// The parts of all these lists as `check` returns them, in the order given and each once.
pub fn checked_parts(
    lists: &[Given],
    check: fn(&str) -> Result<String, String>,
) -> Result<Vec<String>, Failure> {
    let mut parts = Vec::new();
    for list in lists {
        for part in list.parts() {
            parts.push(check(part).map_err(|why| list.refuse(part, &why))?);
        }
    }
    Ok(distinct(parts))
}

/// A form in which two spellings of one value are equal.
fn comparable(setting: &Setting, text: String) -> String {
    match setting.value_name {
        "DIR" | "FILE" => absolute(Path::new(&text)),
        _ => plain(setting, text),
    }
}

/// The texts as one list.
pub(super) fn joined(given: &[Given]) -> String {
    let texts: Vec<&str> = given.iter().map(|given| given.text.trim()).collect();
    texts.join(",")
}

/// Texts by setting key, as they came from one source.
pub type Layer = BTreeMap<String, Vec<Given>>;

/// The place of the config file among the sources, after flags and variables.
const FILE: usize = 2;

/// All sources, strongest first.
#[derive(Debug, Clone, Default)]
pub struct Layers {
    sources: Vec<Layer>,
    /// The directory for `~`.
    home: Option<PathBuf>,
    /// The config file, if another process could read it too.
    pub file: Option<ConfigFile>,
    /// The path of a config file that can be read only once, such as a pipe.
    pub pipe: Option<PathBuf>,
    pub is_in_image: bool,
}

impl Layers {
    /// Flags by setting key, the environment, and the file that `--config` or `RINGD_CONFIG` names.
    pub fn load(
        flags: BTreeMap<String, Vec<String>>,
        environment: &Environment,
        config_flag: Option<&str>,
    ) -> Result<Self, Failure> {
        let mut this = Self::of_flags(flags);
        this.home.clone_from(&environment.home);
        this.is_in_image = environment.is_in_image;
        this.sources.push(environment.layer.clone());
        let config = config_flag.map(|path| ("--config", path));
        let variable = environment.config.as_deref();
        if let Some((origin, text)) = config.or(variable.map(|path| ("RINGD_CONFIG", path))) {
            let refuse = |why| Failure::Usage(format!("{origin}: {text:?}: {why}"));
            let file = ConfigFile::read(this.path(text).map_err(refuse)?)?;
            this.sources.push(file.layer.clone());
            if file.path.is_file() {
                this.file = Some(file);
            } else {
                this.pipe = Some(file.path);
            }
        }
        let gives = |key: &str| !this.all(&[key]).is_empty();
        environment.check_seeds(gives)?;
        environment.check_access(gives)?;
        Ok(this)
    }

    /// With the present content of the config file.
    pub(super) fn reloaded(&self) -> Result<Self, Failure> {
        let mut this = self.clone();
        if let Some(file) = &mut this.file {
            *file = ConfigFile::read(file.path.clone())?;
            this.sources[FILE].clone_from(&file.layer);
        }
        Ok(this)
    }

    /// The texts of the flag, the variable and the config file.
    pub(super) fn of_each_source(&self, key: &str) -> [Option<String>; 3] {
        std::array::from_fn(|source| Some(joined(self.sources.get(source)?.get(key)?)))
    }

    /// The keys whose text in the config file is not in effect.
    pub(super) fn file_status(&self) -> Option<ConfigFileStatus> {
        let file = self.file.as_ref()?;
        let mut status = ConfigFileStatus {
            path: absolute(&file.path),
            ..ConfigFileStatus::default()
        };
        let now = file.present_layer().unwrap_or_else(|_| file.layer.clone());
        for setting in SETTINGS {
            let key = setting.key;
            let value = |layer: &Layer| Some(comparable(setting, joined(layer.get(key)?)));
            let is_seeds = SEEDS.contains(&key);
            let rivals = if is_seeds { &SEEDS[..] } else { &[key] };
            let mut stronger = self.sources[..FILE].iter();
            let stronger = stronger.find(|layer| rivals.iter().any(|key| layer.contains_key(*key)));
            let default = || Some(comparable(setting, setting.default?.to_owned()));
            let is_edited = value(&now).or_else(default) != value(&file.layer).or_else(default);
            match stronger {
                None if setting.takes_effect == TakesEffect::Founding => {}
                None if is_edited => status.changed.push(key.to_owned()),
                // a seed is often given by hand, for one start
                Some(layer)
                    if value(&now).is_some_and(|in_file| Some(in_file) != value(layer))
                        && (is_edited || !is_seeds) =>
                {
                    status.overridden.push(key.to_owned());
                }
                _ => {}
            }
        }
        Some(status)
    }

    /// The settings from a pipe as environment variables, in which form every version can take them over.
    pub fn piped_variables(&self) -> Option<Vec<(String, String)>> {
        self.pipe.as_ref()?;
        let variable = |setting: &Setting| {
            // one source gives all seeds
            let rivals = if SEEDS.contains(&setting.key) {
                &SEEDS[..]
            } else {
                &[setting.key]
            };
            let mut given = self.all(rivals);
            given.retain(
                |given| matches!(&given.origin, Origin::File { key, .. } if key == setting.key),
            );
            (!given.is_empty()).then(|| (setting.variable(), joined(&given)))
        };
        Some(SETTINGS.iter().filter_map(variable).collect())
    }

    /// The text of each setting that a source gives, with lists separated by commas.
    pub fn given(&self) -> BTreeMap<String, String> {
        let keys = self.sources.iter().flat_map(Layer::keys);
        keys.map(|key| (key.clone(), joined(&self.all(&[key]))))
            .collect()
    }

    /// See [`path::expand`]. A path that exists under exactly this name is used as it is: earlier
    /// versions made directories that are named `~`.
    pub fn path(&self, text: &str) -> Result<PathBuf, String> {
        if !text.is_empty() && Path::new(text).exists() {
            return Ok(PathBuf::from(text));
        }
        path::expand(text, self.home.as_deref())
    }

    pub fn of_flags(flags: BTreeMap<String, Vec<String>>) -> Self {
        let given = |key: &str, text| Given {
            text,
            origin: Origin::Flag(key.replace(['.', '_'], "-")),
        };
        let layer = flags
            .into_iter()
            .map(|(key, texts)| {
                let texts = texts.into_iter().map(|t| given(&key, t)).collect();
                (key, texts)
            })
            .collect();
        Self {
            sources: vec![layer],
            ..Self::default()
        }
    }

    /// Replaces the default of the settings table.
    pub(super) fn add_default(&mut self, key: &str, text: &str) {
        let (text, origin) = (text.to_owned(), Origin::Default(key.to_owned()));
        let given = vec![Given { text, origin }];
        self.sources.push([(key.to_owned(), given)].into());
    }

    /// The texts for `keys` from the strongest source that has any of them.
    pub fn all(&self, keys: &[&str]) -> Vec<Given> {
        let has_any = |layer: &&Layer| keys.iter().any(|key| layer.contains_key(*key));
        let strongest = self.sources.iter().find(has_any);
        let lists = keys.iter().filter_map(|key| strongest?.get(*key));
        lists.flatten().cloned().collect()
    }

    /// The strongest text for `key`, or its default, checked by `parse`.
    pub fn optional<T>(
        &self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Failure> {
        let given = self.all(&[key]).into_iter().next_back().or_else(|| {
            let text = settings::find(key)?.default?.to_owned();
            let origin = Origin::Default(key.to_owned());
            Some(Given { text, origin })
        });
        let Some(given) = given else { return Ok(None) };
        parse(given.text.trim())
            .map(Some)
            .map_err(|why| Failure::Usage(format!("{}: {:?}: {why}", given.origin, given.text)))
    }

    /// The same for settings that have a default.
    pub fn required<T>(
        &self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, Failure> {
        self.optional(key, parse)?
            .ok_or_else(|| Failure::Usage(format!("{key} is missing")))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::config::environment::tests::environment;

    fn text(layers: &Layers, key: &str) -> String {
        layers.required(key, |t| Ok(t.to_owned())).expect("present")
    }

    #[test]
    fn spelling_out_a_default_changes_no_setting() {
        let mut file = tempfile::NamedTempFile::new().expect("temp file");
        let path = file.path().display().to_string();
        let layers = Layers::load([].into(), &environment(&[]), Some(&path)).expect("readable");
        for setting in SETTINGS.iter().filter(|setting| setting.key != "zone") {
            if let Some(default) = setting.default {
                writeln!(file, "{} = '{default}'", setting.key).expect("written");
            }
        }
        writeln!(file, "zone = 'b'").expect("written");
        assert_eq!(layers.file_status().expect("a file").changed, ["zone"]);
    }

    #[test]
    fn flag_beats_environment_beats_file_beats_default() {
        let mut file = tempfile::NamedTempFile::new().expect("temp file");
        write!(
            file,
            "zone = \"f\"\nport = 1\nseed_nodes = [\"f:1\", \"f:2\"]\n[gossip]\nfanout = 7\n"
        )
        .expect("written");
        let environment = environment(&[
            ("RINGD_ZONE", "e"),
            ("RINGD_PORT", "2"),
            ("RINGD_BIND", ""),
            ("RINGD_SEED_NODES", ""),
        ]);
        let flags = [("port".to_owned(), vec!["3".to_owned()])].into();
        let path = file.path().display().to_string();
        let layers = Layers::load(flags, &environment, Some(&path)).expect("readable");
        assert_eq!(text(&layers, "port"), "3");
        assert_eq!(text(&layers, "zone"), "e");
        assert_eq!(text(&layers, "gossip.fanout"), "7");
        assert_eq!(text(&layers, "bind"), "127.0.0.1", "empty means not set");
        let seeds = layers.all(&["seed_node", "seed_nodes"]);
        assert_eq!(seeds.len(), 2);
        assert_eq!(seeds[0].origin.to_string(), format!("{path}: seed_nodes"));
    }

    #[test]
    fn seeds_of_a_stronger_source_replace_those_of_a_weaker_one() {
        let environment = environment(&[("RINGD_SEED_NODES", "e:1,e:2")]);
        let flags = [(
            "seed_node".to_owned(),
            vec!["a:1".to_owned(), "b:1".to_owned()],
        )]
        .into();
        let layers = Layers::load(flags, &environment, None).expect("no file");
        let texts: Vec<String> = layers
            .all(&["seed_node", "seed_nodes"])
            .into_iter()
            .map(|g| g.text)
            .collect();
        assert_eq!(texts, ["a:1", "b:1"]);
    }

    #[test]
    fn an_empty_variable_for_seeds_is_refused() {
        let load = |variables: &[(&str, &str)], flags: &[(&str, &str)]| {
            let flags = flags.iter();
            let flags = flags.map(|(k, v)| ((*k).to_owned(), vec![(*v).to_owned()]));
            Layers::load(flags.collect(), &environment(variables), None)
        };
        for name in ["RINGD_SEED_NODE", "RINGD_SEED_NODES", "RINGD_CONFIG"] {
            let error = load(&[(name, "")], &[]).expect_err(name);
            assert_eq!(error.exit_code(), 2);
            assert!(error.to_string().starts_with(name), "{error}");
        }
        let harmless = [
            load(&[("RINGD_DATA_DIR", ""), ("RINGD_ADVERTISE", "")], &[]),
            load(&[("RINGD_SEED_NODES", "")], &[("seed_node", "a:1")]),
            load(&[("RINGD_SEED_NODES", ""), ("RINGD_SEED_NODE", "a:1")], &[]),
        ];
        for layers in harmless {
            layers.expect("another source gives seeds");
        }
    }

    #[test]
    fn a_mistake_in_a_variable_for_tls_or_tokens_starts_no_open_node() {
        let load = |variables: &[_]| Layers::load(BTreeMap::new(), &environment(variables), None);
        for mistake in [
            ("RINGD_TLS_DIR", ""),
            ("RINGD_TOKENS_FILE", ""),
            ("RINGD_ENFORCE_ACCESS", ""),
            ("RINGD_TLSDIR", "/tls"),
            ("RINGD_TLS", "/tls"),
            ("RINGD_TLS_CERT", "/tls/tls.crt"),
            ("RINGD_TOKEN_FILE", "/tokens.toml"),
            ("RINGD_TOKENS", "/tokens.toml"),
        ] {
            let error = load(&[mistake]).expect_err(mistake.0);
            assert_eq!(error.exit_code(), 2);
            assert!(error.to_string().contains(mistake.0), "{error}");
            load(&[mistake, ("RINGD_ENFORCE_ACCESS", "false")]).expect("it is open on purpose");
        }
        load(&[("RINGD_ZONES", "a"), ("RINGD_VERSION", "1")]).expect("they concern no access");
    }
}
