//! Folders: the common prefixes of keys, as object stores have them. A folder is not stored; it exists while a key in
//! it has a value.

/// The count of a folder stops here.
pub const COUNT_MAX: u64 = 10_000;
/// What ends a folder in the console, and in reports of load and sizes.
pub const DELIMITERS: [&str; 2] = [":", "/"];
/// Delimiters of one listing.
pub const DELIMITERS_MAX: usize = 8;

/// The folders that contain a key or a prefix, by the [`DELIMITERS`], from the outermost.
pub fn enclosing(text: &str) -> impl Iterator<Item = &str> {
    let is_delimiter = |byte: &u8| DELIMITERS.iter().any(|d| d.as_bytes() == [*byte]);
    let ends = text
        .bytes()
        .enumerate()
        .filter(move |(_, byte)| is_delimiter(byte));
    ends.map(|(at, _)| &text[..=at])
}

/// The folder directly below `prefix` that contains `key`: the key up to the end of the first delimiter after the
/// prefix. Empty delimiters split nothing.
///
/// Of overlapping delimiters, the one that ends first counts. So all keys that begin with a folder are in that folder.
pub fn folder_of<'a>(
    key: &'a str,
    prefix: &str,
    delimiters: &[impl AsRef<str>],
) -> Option<&'a str> {
    let rest = key.strip_prefix(prefix)?;
    let delimiters = delimiters.iter().map(AsRef::as_ref);
    let ends = delimiters
        .filter(|delimiter| !delimiter.is_empty())
        .filter_map(|delimiter| Some(rest.find(delimiter)? + delimiter.len()));
    Some(&key[..prefix.len() + ends.min()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_ends_with_the_first_delimiter_after_the_prefix() {
        for (key, prefix, delimiters, folder) in [
            ("a/b/c", "", &["/"][..], Some("a/")),
            ("a/b/c", "a/", &["/"], Some("a/b/")),
            ("a/b/c", "a", &["/"], Some("a/")),
            ("a/b", "a/", &["/"], None),
            ("a/", "", &["/"], Some("a/")),
            ("a/", "a/", &["/"], None),
            ("a:b/c", "", &["/", ":"], Some("a:")),
            ("a:b::c", "", &["::"], Some("a:b::")),
            ("xabc", "", &["abc", "b"], Some("xab")),
            ("a/b", "", &[""], None),
            ("a/b", "b", &["/"], None),
        ] {
            assert_eq!(folder_of(key, prefix, delimiters), folder, "{key} {prefix}");
        }
    }
}
