//! Writes the tables of `docs/reference/configuration.md`.

use std::fmt::Write;

use super::settings::{SETTINGS, Setting};

const BEGIN: &str = "<!-- Generated from the table in shared/src/settings.rs -->\n";
const END: &str = "<!-- End of the generated part -->\n";
const WRITES: &str = "a String takes everything";

#[test]
fn configuration_page() {
    test_base::pages::check_generated("reference/configuration.md", BEGIN, END, &tables());
}

/// One table for each heading.
fn tables() -> String {
    let mut tables = String::new();
    let mut heading = "";
    for setting in SETTINGS {
        if setting.heading != heading {
            heading = setting.heading;
            let columns = "| setting | default | what it does |\n|---|---|---|";
            writeln!(tables, "\n## {heading}\n\n{columns}").expect(WRITES);
        }
        let (key, flag, variable) = (setting.key, setting.flag(), setting.variable());
        let value = if setting.switch {
            format!("[={}]", setting.value_name)
        } else {
            format!(" {}", setting.value_name)
        };
        let (default, help) = (default(setting), setting.long_help());
        writeln!(
            tables,
            "| `{key}`<br>`--{flag}{value}`<br>`{variable}` | {default} | {help} |"
        )
        .expect(WRITES);
    }
    tables
}

/// Large sizes also in MiB.
fn default(setting: &Setting) -> String {
    let Some(default) = setting.default else {
        return String::new();
    };
    match default.parse::<u64>() {
        Ok(bytes) if setting.value_name == "BYTES" && bytes >= 1 << 20 => {
            format!("`{default}` ({} MiB)", bytes >> 20)
        }
        _ => format!("`{default}`"),
    }
}
