//! The shell blocks of a Markdown page, by heading.

const GUIDE: &str = include_str!("../../../docs/operations-guide.md");

/// All shell blocks under a heading of the operations guide.
pub fn blocks(heading: &str) -> Vec<&'static str> {
    blocks_in(GUIDE, heading)
}

/// All shell blocks under the first heading with this text.
pub fn blocks_in(page: &'static str, heading: &str) -> Vec<&'static str> {
    fenced(page, heading, "bash")
}

/// All blocks in this language under the first heading with this text.
pub fn fenced(page: &'static str, heading: &str, language: &str) -> Vec<&'static str> {
    let mut found = Vec::new();
    let mut rest = section(page, heading);
    while let Some((_, from)) = rest.split_once(&format!("```{language}\n")) {
        let (block, after) = from.split_once("```").expect("the block ends");
        found.push(block);
        rest = after;
    }
    assert!(!found.is_empty(), "no {language} block under {heading:?}");
    found
}

/// The only shell block under a heading of the operations guide.
pub fn block(heading: &str) -> &'static str {
    let [block] = blocks(heading)[..] else {
        panic!("several blocks under {heading:?}");
    };
    block
}

/// The text from a heading to the next one. Ignores comments in shell blocks, which look like
/// headings.
fn section(page: &'static str, heading: &str) -> &'static str {
    let mut in_block = false;
    let mut start = None;
    let mut at = 0;
    for line in page.split_inclusive('\n') {
        in_block ^= line.starts_with("```");
        if line.starts_with('#') && !in_block {
            if let Some(start) = start {
                return &page[start..at];
            }
            if line.trim_start_matches('#').trim() == heading {
                start = Some(at);
            }
        }
        at += line.len();
    }
    &page[start.unwrap_or_else(|| panic!("the page has no heading {heading:?}"))..]
}

/// The commands of a block, without comments.
pub fn commands(block: &str) -> Vec<String> {
    let whole = block.replace("\\\n", "");
    let lines = whole.lines().map(str::trim);
    let commands = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    commands.map(str::to_owned).collect()
}
