//! Settings from `RINGD_…` variables.
//!
//! An empty variable counts as unset, which is how scripts unset one. Unknown variables are reported, except those that
//! Kubernetes sets for a service whose name begins with `ringd`. Both are refused where the node would found a cluster
//! of its own, or serve without TLS and tokens.

use std::{collections::BTreeSet, ffi::OsString, path::PathBuf};

use ringd_base::failure::Failure;
use ringmaster_shared::variables;

use super::{
    layers::{Given, Layer, Origin},
    settings::{self, IN_IMAGE, SEEDS, SETTINGS, Setting},
};

/// Carries the ticket of a standby across one `exec`.
pub const STANDBY_VARIABLE: &str = "RINGD_STANDBY";
const PREFIX: &str = "RINGD_";
pub const CONFIG: &str = "RINGD_CONFIG";
/// Read elsewhere, and by tests.
const OTHERS: [&str; 4] = [
    CONFIG,
    STANDBY_VARIABLE,
    "RINGD_BREAK",
    "RINGD_CLOCK_SKEW_MS",
];
/// The settings without which a node serves every client.
const ACCESS: [&str; 3] = ["tls_dir", "tokens_file", "enforce_access"];
const OF_TESTS: &str = "RINGD_TEST_";

/// Settings from the environment.
#[derive(Debug, Default)]
pub struct Environment {
    pub layer: Layer,
    /// `RINGD_CONFIG`, also when it is empty.
    pub config: Option<String>,
    pub home: Option<PathBuf>,
    pub is_in_image: bool,
    /// Names of variables of settings that are set but empty.
    pub(super) empty: BTreeSet<String>,
    /// Names of variables that Kubernetes set.
    service_links: Vec<String>,
    pub(super) unknown: Vec<String>,
}

impl Environment {
    pub fn read(
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        home: Option<PathBuf>,
    ) -> Result<Self, Failure> {
        let mut this = Self {
            home,
            ..Self::default()
        };
        for (name, value) in variables {
            let Some(name) = name.to_str().filter(|name| name.starts_with(PREFIX)) else {
                continue;
            };
            let text = value
                .into_string()
                .map_err(|_| Failure::Usage(format!("{name} is not UTF-8 text")))?;
            this.add(name, text);
        }
        this.service_links.sort();
        this.unknown.sort();
        Ok(this)
    }

    fn add(&mut self, name: &str, text: String) {
        if variables::is_service_link(name, &text) {
            self.service_links.push(name.to_owned());
        } else if name == CONFIG {
            self.config = Some(text);
        } else if name == IN_IMAGE {
            self.is_in_image = text == "1";
        } else if let Some(setting) = SETTINGS.iter().find(|s| s.variable() == name) {
            if text.is_empty() {
                self.empty.insert(name.to_owned());
                return;
            }
            let origin = Origin::Variable(name.to_owned());
            self.layer
                .insert(setting.key.to_owned(), vec![Given { text, origin }]);
        } else if !OTHERS.contains(&name) && !name.starts_with(OF_TESTS) {
            self.unknown.push(name.to_owned());
        }
    }

    /// Refuses an empty variable for seeds when no source `gives` any.
    pub fn check_seeds(&self, gives: impl Fn(&str) -> bool) -> Result<(), Failure> {
        let variables = SEEDS.iter().filter_map(|key| settings::find(key));
        let mut variables = variables.map(Setting::variable);
        match variables.find(|name| self.empty.contains(name)) {
            Some(name) if !SEEDS.iter().any(|key| gives(key)) => Err(Failure::Usage(format!(
                "{name} is set but empty, and a node without seeds founds a cluster of its own; \
                 give it a value or unset it"
            ))),
            _ => Ok(()),
        }
    }

    /// Refuses an empty or misspelt variable for TLS or tokens when no source `gives` any of these settings.
    pub fn check_access(&self, gives: impl Fn(&str) -> bool) -> Result<(), Failure> {
        if ACCESS.iter().any(|key| gives(key)) {
            return Ok(());
        }
        let variables = ACCESS.iter().filter_map(|key| settings::find(key));
        let variables: Vec<String> = variables.map(Setting::variable).collect();
        let empty = variables.iter().find(|name| self.empty.contains(*name));
        let empty =
            empty.map(|name| format!("{name} is set but empty; give it a value or unset it"));
        let misspelt = self.unknown.iter().find_map(|name| {
            let meant = variables::meant_variable(name, PREFIX, known_variables())?;
            let is_for_access = variables.contains(&meant);
            is_for_access.then(|| format!("{name} is unknown; rename it to {meant} or unset it"))
        });
        match empty.or(misspelt) {
            Some(mistake) => Err(Failure::Usage(format!(
                "this node would serve every client without TLS or a token, because {mistake}"
            ))),
            None => Ok(()),
        }
    }

    /// Logs what was ignored. To be called once the log is open.
    pub fn log_remarks(&self) {
        if !self.service_links.is_empty() {
            tracing::info!(
                "ignoring variables that Kubernetes sets for a service of this name: {}",
                self.service_links.join(", ")
            );
        }
        if !self.empty.is_empty() {
            let names: Vec<&str> = self.empty.iter().map(String::as_str).collect();
            tracing::warn!("empty variables count as unset: {}", names.join(", "));
        }
        for name in &self.unknown {
            tracing::warn!("{}", unknown(name));
        }
    }
}

fn known_variables() -> impl Iterator<Item = String> {
    let of_settings = SETTINGS.iter().map(Setting::variable);
    of_settings.chain([CONFIG.to_owned()])
}

fn unknown(name: &str) -> String {
    variables::unknown_variable_warning(name, PREFIX, known_variables())
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn environment(variables: &[(&str, &str)]) -> Environment {
        let pairs = variables.iter().map(|(k, v)| (k.into(), v.into()));
        Environment::read(pairs, None).expect("it is text")
    }

    #[test]
    fn service_links_are_ignored() {
        let read = environment(&[
            ("RINGD_PORT", "tcp://10.0.0.9:8081"),
            ("RINGD_SERVICE_HOST", "10.0.0.9"),
            ("RINGD_SERVICE_PORT", "8081"),
            ("RINGD_SERVICE_PORT_HTTP", "8081"),
            ("RINGD_PORT_8081_TCP", "tcp://10.0.0.9:8081"),
            ("RINGD_PORT_8081_TCP_PROTO", "tcp"),
            ("RINGD_PORT_8081_TCP_PORT", "8081"),
            ("RINGD_PORT_8081_TCP_ADDR", "10.0.0.9"),
            ("RINGD_CLIENTS_PORT", "udp://[fd00::9]:8081"),
        ]);
        assert!(read.layer.is_empty() && read.unknown.is_empty());
        assert_eq!(read.service_links.len(), 9);
        // what the operator sets in the pod wins over the link
        let meant = environment(&[("RINGD_PORT", "8082")]);
        assert_eq!(meant.layer["port"][0].text, "8082");
    }

    #[test]
    fn unknown_variables_are_named_with_the_nearest_known_one() {
        let read = environment(&[
            ("RINGD_SEEDS", "a:1"),
            ("RINGD_STANDBY", ""),
            ("RINGD_TEST_NO_SKIPS", "1"),
            ("RINGD_CONFIG", "x"),
            ("RINGD_ZONE", "b"),
            ("PATH", "/bin"),
        ]);
        assert_eq!(read.unknown, ["RINGD_SEEDS"]);
        for (name, near) in [
            ("RINGD_SEEDS", Some("RINGD_SEED_NODE")),
            ("RINGD_DATADIR", Some("RINGD_DATA_DIR")),
            ("RINGD_NODE_NAME", Some("RINGD_NODE_ID")),
            ("RINGD_QQQ", None),
        ] {
            let message = unknown(name);
            assert!(message.contains(name), "{message}");
            match near {
                Some(near) => assert!(message.contains(near), "{message}"),
                None => assert!(!message.contains("did you mean"), "{message}"),
            }
        }
    }

    #[test]
    fn text_that_is_not_utf8_is_refused() {
        use std::os::unix::ffi::OsStringExt;
        let odd = OsString::from_vec(vec![0xff]);
        let error = Environment::read([("RINGD_SEED_NODES".into(), odd)], None);
        let error = error.expect_err("no seed would be used").to_string();
        assert!(error.contains("RINGD_SEED_NODES"), "{error}");
    }
}
