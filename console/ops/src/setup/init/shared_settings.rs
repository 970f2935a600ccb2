//! `settings.toml` at the top of the directory of `init`: the settings that every node gets.

use std::path::Path;

use ringmaster_shared::{
    settings::{self, SETTINGS},
    text,
    variables::nearest,
};

use super::templates;
use crate::{
    setup::{
        self,
        layout::{PRIVATE, SHARED_SETTINGS},
        refuse,
        settings::{Settings, Values},
    },
    staged,
};

const TEMPLATE: &str = r#"# The settings of all nodes; /usr/share/doc/ringd/ringd.example.toml has all of them.
# After a change, run `ringmaster deploy`. A value in nodes/NAME/ringd/ringd.toml overrides the one here.

# Settings without a section come first:
# log_level = "debug"

# [limits]
# value_bytes = "4MiB"

# `ringmaster history` and `revert` need this before the change that you want to undo:
# [history]
# prefixes = ["config/"]
"#;

/// Empty if there is no file.
pub fn read(dir: &Path) -> anyhow::Result<Values> {
    let path = dir.join(SHARED_SETTINGS);
    let content = setup::read(&path)?.unwrap_or_default();
    let written = match Settings::parse(&content) {
        Ok(file) => file.values,
        Err(error) => {
            return refuse(format!(
                "{}: {}",
                path.display(),
                in_one_line(&error, &content)
            ));
        }
    };
    let mut values = Values::new();
    for (key, value) in written {
        let name = key.join(".");
        if let Some(why) = obstacle(&name) {
            return refuse(format!("{}: {why}", path.display()));
        }
        // a quoted "limits.value_bytes" is one key in TOML
        values.insert(name.split('.').map(str::to_owned).collect(), value);
    }
    Ok(values)
}

/// The parser draws the line with a caret below it, which a message cannot show.
fn in_one_line(error: &anyhow::Error, content: &[u8]) -> String {
    let Some(syntax) = error.downcast_ref::<toml::de::Error>() else {
        return error.to_string();
    };
    let text = text::decode(content).unwrap_or_default();
    let before = syntax.span().and_then(|span| text.get(..span.start));
    let line = before.unwrap_or_default().matches('\n').count() + 1;
    format!("line {line}: {}", syntax.message())
}

pub fn create_if_missing(dir: &Path) -> anyhow::Result<()> {
    let path = dir.join(SHARED_SETTINGS);
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    staged::replace(&path, TEMPLATE.as_bytes(), PRIVATE)
}

/// The values that all `others` have, that the file could hold, and that a new node with `own` lacks.
pub fn lacking(own: &Values, others: &[Values]) -> Values {
    let mut common = others.first().cloned().unwrap_or_default();
    common.retain(|key, value| {
        !own.contains_key(key)
            && obstacle(&key.join(".")).is_none()
            && others.iter().all(|other| other.get(key) == Some(value))
    });
    common
}

/// Why the nodes cannot share a setting.
fn obstacle(name: &str) -> Option<String> {
    let Some(setting) = settings::find(name) else {
        let keys = || SETTINGS.iter().map(|setting| setting.key);
        let same_name = keys().find(|key| key.rsplit('.').next() == name.rsplit('.').next());
        let hint = match same_name.map(|key| key.split_once('.')) {
            Some(Some((section, _))) => format!("; it belongs below [{section}]"),
            Some(None) => "; it belongs above the first section".to_owned(),
            None => {
                nearest(name, keys()).map_or(String::new(), |key| format!("; did you mean {key}?"))
            }
        };
        return Some(format!("{name} is not a setting{hint}"));
    };
    // a cluster may admit all of its new nodes by hand
    let is_of_one_node = setting.is_own && name != "join";
    (is_of_one_node || templates::NODE_KEYS.contains(&name)).then(|| {
        format!(
            "{name} cannot be shared; set it with `ringmaster init`, or in nodes/NAME/ringd/ringd.toml"
        )
    })
}
