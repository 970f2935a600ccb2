//! The files and keys that a sync neither reads, writes nor deletes. Pure.
//!
//! A name is relative to the directory or the prefix. Where a pattern has two readings, both are excluded.

use glob::{MatchOptions, Pattern};
use unicode_normalization::UnicodeNormalization;

const WITHIN_A_NAME: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

#[derive(Debug, Clone, Default)]
pub struct Exclusions {
    patterns: Vec<Pattern>,
    /// Keys have the exact names of their files.
    is_raw: bool,
}

impl Exclusions {
    /// A pattern may begin with one of the `prefixes`, like a whole key.
    pub fn new(patterns: &[String], prefixes: &[&str], is_raw: bool) -> Result<Self, String> {
        let mut all = Vec::new();
        for typed in patterns {
            let invalid = |why: &str| format!("invalid pattern {typed:?}: {why}");
            let roots = prefixes.iter().copied().chain(["./", "/"]);
            let from_top = roots.filter_map(|root| typed.strip_prefix(root));
            let mut paths: Vec<String> = from_top.map(str::to_owned).collect();
            if typed.is_empty() || paths.iter().any(|path| path == "/") {
                return Err(invalid("it names no file"));
            } else if typed.contains(',') {
                return Err(invalid(
                    "repeat --exclude for each pattern; `?` matches a comma",
                ));
            }
            paths.push(format!("**/{typed}"));
            for path in paths.iter().filter(|path| !path.is_empty()) {
                for path in readings(path) {
                    let below = format!("{}/**", path.trim_end_matches('/'));
                    for text in [path, below] {
                        all.push(Pattern::new(&text).map_err(|why| invalid(why.msg))?);
                    }
                }
            }
        }
        Ok(Self {
            patterns: all,
            is_raw,
        })
    }

    /// The name of a directory ends with `/`.
    pub fn matches(&self, name: &str) -> bool {
        let matches = |name: String| {
            let mut patterns = self.patterns.iter();
            patterns.any(|pattern| pattern.matches_with(&name, WITHIN_A_NAME))
        };
        !self.patterns.is_empty() && readings(name).into_iter().any(matches)
    }

    /// Also if a pattern matches the JSON file that would give this key.
    pub fn has_key(&self, name: &str) -> bool {
        self.matches(name) || (!self.is_raw && self.matches(&format!("{name}.json")))
    }
}

/// A colon is part of a file's name, but in a key it also ends a folder.
fn readings(text: &str) -> [String; 2] {
    let composed: String = text.nfc().collect();
    [composed.replace(':', "/"), composed]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exclusions(pattern: &str, is_raw: bool) -> Result<Exclusions, String> {
        Exclusions::new(&[pattern.to_owned()], &["config/"], is_raw)
    }

    #[test]
    fn a_pattern_matches_a_name_at_any_depth_and_all_below_it() {
        for (pattern, excluded, kept) in [
            ("README.md", "README.md a/b/README.md", "README xREADME.md"),
            ("*~", "x.json~ a/x~", "x a~b"),
            ("docs", "docs docs/a a/docs/b/c", "docs2/a mydocs"),
            ("docs/", "docs/ docs/a a/docs/b", "docs2/a"),
            ("docs/*.md", "docs/a.md x/docs/a.md", "docs/x/a.md a.md"),
            ("a*z", "az a-z a:z", "a/z"),
            ("tmp:", "tmp:1 a:tmp:1/2", "tmp2:1"),
            ("config/tmp", "tmp tmp:1", "a:tmp"),
            ("/db", "db db/host", "a/db"),
            ("./db", "db", "a/db"),
            ("local.json", "local local.json a/local", "local2"),
            ("config/db", "db a/config/db", "a/db"),
            ("config/", "config/a", "a"),
            ("cafe\u{301}", "caf\u{e9} cafe\u{301}", "cafe"),
            ("*.sw[op]", "a.swp a.swo", "a.swx"),
        ] {
            let found = exclusions(pattern, false).expect(pattern);
            for key in excluded.split(' ') {
                assert!(found.has_key(key), "{pattern} excludes {key}");
            }
            for key in kept.split(' ') {
                assert!(!found.has_key(key), "{pattern} keeps {key}");
            }
        }
        assert!(!exclusions("*.json", true).expect("valid").has_key("a.txt"));
        for invalid in ["", "a[", "a**", "*.{md,txt}", "*.md,*~"] {
            assert!(exclusions(invalid, false).is_err(), "{invalid}");
        }
    }
}
