//! Writes the tables of `docs/reference/configuration.md`.

use std::{env, fmt::Write, fs, path::Path};

use super::{SETTINGS, Setting};

const BEGIN: &str = "<!-- Generated from the table in config/settings.rs -->\n";
const END: &str = "<!-- End of the generated part -->\n";
const WRITES: &str = "a String takes everything";

#[test]
fn configuration_page() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let path = docs.join("reference/configuration.md");
    let page = fs::read_to_string(&path).expect("the page can be read");
    let (before, rest) = page.split_once(BEGIN).expect("a line that begins the part");
    let (_, after) = rest.split_once(END).expect("a line that ends the part");
    let expected = format!("{before}{BEGIN}{}\n{END}{after}", tables());
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, expected).expect("the page can be written");
    } else {
        assert!(
            page == expected,
            "docs/reference/configuration.md is out of date: run UPDATE_DOCS=1 cargo test -p {} configuration_page",
            env!("CARGO_PKG_NAME")
        );
    }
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
