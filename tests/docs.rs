//! The links of the manual resolve, and each guarantee names tests that run in CI.

use std::{
    fs,
    path::{Path, PathBuf},
};

use test_support::binaries::workspace;

/// The files with this extension, outside `target` and hidden directories, without symbolic links.
fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("readable") {
        let path = entry.expect("readable").path();
        let name = path.file_name().expect("a name").to_string_lossy();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|is| is == extension) && !path.is_symlink() {
            found.push(path);
        }
    }
    found
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|why| panic!("{}: {why}", path.display()))
}

/// The lines outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut in_block = false;
    page.lines().filter(move |line| {
        in_block ^= line.trim_start().starts_with("```");
        !in_block
    })
}

/// The text and the target of each link.
fn links(line: &str) -> impl Iterator<Item = (&str, &str)> {
    line.match_indices("](").filter_map(|(at, _)| {
        let text = line[..at].rsplit('[').next()?;
        Some((text, line[at + 2..].split_once(')')?.0))
    })
}

fn has_anchor(page: &str, anchor: &str) -> bool {
    let mut headings = prose(page).filter(|line| line.starts_with('#'));
    headings.any(|heading| {
        let mut text = heading.trim_start_matches('#').trim().to_lowercase();
        text.retain(|c| c.is_alphanumeric() || "-_ ".contains(c));
        text.replace(' ', "-") == anchor
    })
}

#[test]
fn all_relative_links_resolve() {
    let (mut checked, mut broken) = (0, Vec::new());
    for path in files(workspace(), "md") {
        let page = read(&path);
        let all = prose(&page).flat_map(links);
        for (_, target) in all.filter(|(_, target)| !target.contains("://")) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = match file {
                "" => path.clone(),
                _ => path.with_file_name(file),
            };
            checked += 1;
            if !file.exists() || !(anchor.is_empty() || has_anchor(&read(&file), anchor)) {
                broken.push(format!("{}: {target}", path.display()));
            }
        }
    }
    assert!(checked > 0 && broken.is_empty(), "{broken:#?}");
}

#[test]
fn each_guarantee_names_tests_that_run_in_ci() {
    let path = workspace().join("tests/guarantees.md");
    let page = read(&path);
    let tables = page.split("| guarantee | tests |\n").skip(1);
    let rows = tables.flat_map(|table| table.lines().skip(1).take_while(|l| l.starts_with('|')));
    let rows: Vec<&str> = rows.collect();
    let manual = read(&workspace().join("docs/guarantees.md"));
    let (_, lists) = manual.split_once("\n## Data\n").expect("the first heading");
    let promised = lists.lines().filter_map(|line| line.strip_prefix("- "));
    let promised: Vec<_> = promised.map(|item| item.split(['*', '.']).nth(2)).collect();
    let tested = rows.iter().map(|row| row.split('|').nth(1).map(str::trim));
    assert!(!rows.is_empty());
    assert_eq!(tested.collect::<Vec<_>>(), promised);
    for row in rows {
        let cell = row
            .trim_end_matches('|')
            .rsplit('|')
            .next()
            .expect("a cell");
        assert!(links(cell).next().is_some(), "no test: {row}");
        for (text, file) in links(cell) {
            let name = text.trim_matches('`');
            let source = read(&path.with_file_name(file));
            assert!(
                source.contains(&format!("fn {name}(")),
                "{file} lacks {name}"
            );
            assert!(!is_outside_ci(file) && !is_outside_ci(name), "{name}");
        }
    }
}

fn is_outside_ci(text: &str) -> bool {
    ["long_run", "manual_run"]
        .iter()
        .any(|mark| text.contains(mark))
}
