//! Long names of nodes without what all of them share: `…storage-2` for `ringd-production-storage-2`.

/// Shorter names stay whole.
const LONG: usize = 12;
const SEPARATORS: [char; 3] = ['-', '_', '.'];

/// What is left out at the start and at the end of each name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedParts {
    start: String,
    end: String,
}

impl SharedParts {
    /// Whole words only. The word before the first one that differs stays, because a bare number is no name.
    pub fn of(names: &[&str]) -> Self {
        let Some(first) = names.first().filter(|_| names.len() > 1) else {
            return Self::default();
        };
        let separators = || first.match_indices(SEPARATORS).map(|(at, _)| at);
        let starts = separators().map(|at| &first[..=at]);
        let mut starts = starts.filter(|start| names.iter().all(|name| name.starts_with(start)));
        let mut ends = separators().map(|at| &first[at..]);
        let end = ends.find(|end| names.iter().all(|name| name.ends_with(end)));
        Self {
            start: starts.nth_back(1).unwrap_or_default().to_owned(),
            end: end.unwrap_or_default().to_owned(),
        }
    }

    pub fn shorten(&self, name: &str) -> String {
        let own = name
            .strip_prefix(&self.start)
            .and_then(|rest| rest.strip_suffix(&self.end));
        let mark = |left_out: &str| if left_out.is_empty() { "" } else { "…" };
        match own.filter(|own| name.len() > LONG && !own.is_empty()) {
            Some(own) => format!("{}{own}{}", mark(&self.start), mark(&self.end)),
            None => name.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short(names: &[&str]) -> Vec<String> {
        let shared = SharedParts::of(names);
        names.iter().map(|name| shared.shorten(name)).collect()
    }

    #[test]
    fn long_names_keep_what_differs() {
        assert_eq!(
            short(&["ringd-prod-storage-1", "ringd-prod-storage-12"]),
            ["…storage-1", "…storage-12"]
        );
        assert_eq!(
            short(&["db1.eu.example.com", "db2.eu.example.com"]),
            ["db1…", "db2…"]
        );
        assert_eq!(
            short(&["kv-a-1.example.com", "kv-b-1.example.com"]),
            ["kv-a…", "kv-b…"]
        );
    }

    #[test]
    fn other_names_stay_whole() {
        for names in [
            &["a-node-1", "a-node-2"][..],
            &["the-only-long-name"],
            &["first-long-name", "another-long-one"],
        ] {
            assert_eq!(short(names), names);
        }
    }
}
