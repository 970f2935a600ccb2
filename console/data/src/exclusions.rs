//! The files and keys that a sync neither reads, writes nor deletes. Pure.
//!
//! Patterns have the syntax of `.gitignore`. A file or key has several names, and the last pattern that matches any of them
//! decides. As in Git, nothing below an excluded folder can be included again.

use std::{collections::BTreeSet, path::PathBuf};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use ringmaster_shared::{folder, text};
use unicode_normalization::UnicodeNormalization;

/// Git knows these classes, and the library does not.
const CLASSES: [(&str, &str); 6] = [
    ("[:digit:]", "0-9"),
    ("[:xdigit:]", "0-9a-fA-F"),
    ("[:lower:]", "a-z"),
    ("[:upper:]", "A-Z"),
    ("[:alpha:]", "a-zA-Z"),
    ("[:alnum:]", "a-zA-Z0-9"),
];

#[derive(Debug, Clone)]
pub struct Exclusions {
    patterns: Gitignore,
    /// What may precede a name: nothing, the directory as it was typed, or a prefix.
    roots: Vec<String>,
    /// Keys have the exact names of their files.
    is_raw: bool,
    /// The keys of the files that were skipped, and the folders of such directories.
    skipped: BTreeSet<String>,
}

impl Default for Exclusions {
    fn default() -> Self {
        Self {
            patterns: Gitignore::empty(),
            roots: Vec::new(),
            is_raw: false,
            skipped: BTreeSet::new(),
        }
    }
}

/// The position of a pattern, and whether it excludes.
type Match = Option<(usize, bool)>;

impl Exclusions {
    /// Each of the `roots` ends with a delimiter.
    pub fn new(patterns: &[String], roots: &[&str], is_raw: bool) -> Result<Self, String> {
        let mut builder = GitignoreBuilder::new(".");
        builder.allow_unclosed_class(false);
        for (position, typed) in patterns.iter().enumerate() {
            let invalid = |why: &str| format!("invalid pattern {typed:?}: {why}");
            // the library returns this with a match
            let origin = Some(PathBuf::from(position.to_string()));
            let added = builder.add_line(origin, &line(typed).map_err(invalid)?);
            added.map_err(|why| invalid(&why.to_string()))?;
        }
        let roots = roots
            .iter()
            .map(|root| root.trim_start_matches("./").trim_start_matches('/'));
        Ok(Self {
            patterns: builder.build().map_err(|why| why.to_string())?,
            roots: [""]
                .into_iter()
                .chain(roots)
                .map(|root| root.nfc().collect())
                .collect(),
            is_raw,
            skipped: BTreeSet::new(),
        })
    }

    /// Also spares these keys, and all keys below those that end with `/`.
    pub fn spare(&mut self, skipped: BTreeSet<String>) {
        self.skipped.extend(skipped);
    }

    /// `path` is below the directory, and `key` is what it adds to the prefix.
    pub fn has_file(&self, path: &str, key: &str) -> bool {
        // a pattern that includes `secret` must not include `secret.json`
        let of_key = self
            .last_match(key, false)
            .filter(|(_, excludes)| *excludes);
        self.has_folder_of(path) || excludes(self.last_match(path, false).max(of_key))
    }

    /// Whether one of the folders that enclose this name is excluded.
    pub fn has_folder_of(&self, name: &str) -> bool {
        folder::enclosing(name).any(|folder| {
            let folder = &folder[..folder.len() - 1];
            excludes(
                self.last_match(folder, true)
                    .max(self.last_match(&format!("{folder}:"), true)),
            )
        })
    }

    /// Whether a pattern matches the key's own name.
    pub fn has_name(&self, key: &str) -> bool {
        self.has_file(key, key)
    }

    /// Also if a pattern matches the JSON file that would give this key, or its file was skipped.
    pub fn has_key(&self, key: &str) -> bool {
        let as_json = (!self.is_raw).then(|| self.last_match(&format!("{key}.json"), false));
        folder::enclosing(key)
            .chain([key])
            .any(|name| self.skipped.contains(name))
            || self.has_folder_of(key)
            || excludes(self.last_match(key, false).max(as_json.flatten()))
    }

    /// A colon is part of a file's name, but in a key it also ends a folder.
    fn last_match(&self, name: &str, is_folder: bool) -> Match {
        if self.patterns.is_empty() {
            return None;
        }
        let name: String = name.nfc().collect();
        let names = self.roots.iter().flat_map(|root| {
            let whole = format!("{root}{name}");
            let (start, end) = whole.split_at(whole.trim_end_matches(':').len());
            [start.replace(':', "/") + end, whole]
        });
        let of_name = |name: String| {
            let matched = self.patterns.matched(name, is_folder);
            let position = matched.inner()?.from()?.to_str()?.parse().ok()?;
            Some((position, matched.is_ignore()))
        };
        names.filter_map(of_name).max()
    }
}

fn excludes(found: Match) -> bool {
    found.is_some_and(|(_, excludes)| excludes)
}

/// The line of a `.gitignore` for a pattern.
fn line(typed: &str) -> Result<String, &'static str> {
    // a script may pass the lines of a file as Windows saves it
    let lines = text::decode(typed.as_bytes()).map_err(|_| "it is not UTF-8")?;
    let mut line: String = text::with_lf(lines).trim_end_matches('\n').nfc().collect();
    if line.contains('\n') {
        return Err("it has several lines; repeat --exclude for each");
    }
    // on a command line this is no comment, but a name such as `#draft#`
    if line.starts_with('#') {
        return Ok(format!("\\{line}"));
    }
    for (class, range) in CLASSES {
        line = line.replace(class, range);
    }
    let (sign, path) = line.split_at(usize::from(line.starts_with('!')));
    let path = path
        .strip_prefix("./")
        .map_or_else(|| path.to_owned(), |rest| format!("/{rest}"));
    let has_plain = |c: char| path.replace(&format!("\\{c}"), "").contains(c);
    if path.trim().trim_matches('/').is_empty() {
        Err("it names no file")
    } else if has_plain(',') || has_plain('{') {
        Err("repeat --exclude for each pattern; write \\, or \\{ for that character")
    } else if path.contains("[:") && path.contains(":]") {
        Err("list the characters of this class, as in [a-z]")
    } else {
        Ok(format!("{sign}{path}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exclusions(patterns: &str, is_raw: bool) -> Result<Exclusions, String> {
        let patterns: Vec<String> = patterns.split(' ').map(str::to_owned).collect();
        Exclusions::new(&patterns, &["config/"], is_raw)
    }

    #[test]
    fn a_key_is_excluded_by_any_of_its_names() {
        for (patterns, excluded, kept) in [
            ("README.md", "README.md a/b/README.md", "README xREADME.md"),
            ("*~", "x.json~ a/x~", "x a~b"),
            ("docs", "docs docs/a a/docs/b/c docs:a", "docs2/a mydocs"),
            ("docs/", "docs/a a/docs/b docs:a", "docs docs2/a"),
            ("docs/*.md", "docs/a.md", "x/docs/a.md docs/x/a.md a.md"),
            ("a*z", "az a-z a:z", "a/z"),
            ("tmp:", "tmp:1 a:tmp:1/2 tmp/1", "tmp2:1"),
            ("config/tmp", "tmp tmp:1", "a:tmp"),
            ("/db", "db db/host", "a/db"),
            ("./db", "db", "a/db"),
            ("local.json", "local local.json a/local", "local2"),
            ("/config/secrets/", "secrets/a", "a/secrets/a"),
            (
                "**/config/secrets",
                "secrets/a a/config/secrets",
                "a/secrets",
            ),
            ("config/", "config/a", "a"),
            ("cafe\u{301}", "caf\u{e9} cafe\u{301}", "cafe"),
            ("*.sw[op]", "a.swp a.swo", "a.swx"),
            ("shard-[[:digit:]]", "shard-7", "shard-x"),
            ("shard-[^0]", "shard-7", "shard-0"),
            ("\\#*\\#", "#db#", "db"),
            ("#*#", "#db#", "db"),
            ("*.md !NOTICE.md", "README.md", "NOTICE.md"),
            ("docs/ !docs/a", "docs/a", "a"),
            ("a\\,b", "a,b", "a"),
            ("\u{feff}secret\r local/\r", "secret local/a", "a"),
        ] {
            let found = exclusions(patterns, false).expect(patterns);
            for key in excluded.split(' ') {
                assert!(found.has_key(key), "{patterns} excludes {key}");
            }
            for key in kept.split(' ') {
                assert!(!found.has_key(key), "{patterns} keeps {key}");
            }
        }
        assert!(!exclusions("*.json", true).expect("valid").has_key("a.txt"));
        for invalid in [
            "",
            "!",
            "/",
            "a[",
            "*.{md,txt}",
            "*.md,*~",
            "a\nb",
            "[[:punct:]]",
        ] {
            assert!(exclusions(invalid, false).is_err(), "{invalid}");
        }
    }

    #[test]
    fn the_key_of_a_file_can_exclude_it_but_not_include_it() {
        for (patterns, is_excluded) in [
            ("secret", true),
            ("secret* !secret", true),
            ("* !*.json", false),
        ] {
            let found = exclusions(patterns, false).expect(patterns);
            assert_eq!(
                found.has_file("secret.json", "secret"),
                is_excluded,
                "{patterns}"
            );
        }
    }
}
