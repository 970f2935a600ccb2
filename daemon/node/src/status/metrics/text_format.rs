//! The older text format of Prometheus, 0.0.4. It names a counter with its suffix `_total` in the comments, too; without
//! that, readers see a counter as untyped.

use std::collections::BTreeSet;

/// Converts `OpenMetrics` text.
pub fn from_openmetrics(text: &str) -> String {
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let counters: BTreeSet<&str> = types
        .filter_map(|line| line.strip_suffix(" counter"))
        .collect();
    let mut out = String::with_capacity(text.len());
    for line in text.lines().filter(|line| !is_unknown(line)) {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some(kind), Some(name), Some(rest)) if counters.contains(name) => {
                out.extend(["# ", kind, " ", name, "_total ", rest]);
            }
            _ => out.push_str(line),
        }
        out.push('\n');
    }
    out
}

/// Comments that only `OpenMetrics` has.
fn is_unknown(line: &str) -> bool {
    line == "# EOF" || line.starts_with("# UNIT ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_have_their_suffix_in_the_comments() {
        let text = "# HELP a_requests Requests answered.\n# TYPE a_requests counter\n\
                    a_requests_total{code=\"200\"} 1\n\
                    # HELP a_time_seconds Time.\n# TYPE a_time_seconds histogram\n\
                    # UNIT a_time_seconds seconds\na_time_seconds_sum 0.5\n\
                    # HELP a_keys Keys.\n# TYPE a_keys gauge\na_keys 3\n# EOF\n";
        let want = "# HELP a_requests_total Requests answered.\n# TYPE a_requests_total counter\n\
                    a_requests_total{code=\"200\"} 1\n\
                    # HELP a_time_seconds Time.\n# TYPE a_time_seconds histogram\n\
                    a_time_seconds_sum 0.5\n\
                    # HELP a_keys Keys.\n# TYPE a_keys gauge\na_keys 3\n";
        assert_eq!(from_openmetrics(text), want);
    }
}
