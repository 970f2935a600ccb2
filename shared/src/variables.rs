//! Misspelt names, and the environment variables that Kubernetes sets.

/// Minimum Jaro-Winkler similarity of a suggestion.
const MIN_SIMILARITY: f64 = 0.8;

/// The known name most similar to a misspelt one, if any is similar enough.
pub fn nearest<T: AsRef<str>>(misspelt: &str, names: impl IntoIterator<Item = T>) -> Option<T> {
    let names = names.into_iter().map(|name| {
        let similarity = strsim::jaro_winkler(misspelt, name.as_ref());
        (similarity, name)
    });
    let nearest = names.max_by(|(a, _), (b, _)| a.total_cmp(b));
    nearest
        .filter(|(similarity, _)| *similarity >= MIN_SIMILARITY)
        .map(|(_, name)| name)
}

/// Whether a user who typed this word probably meant the flag or subcommand `name`: it has a slip of the finger, or is
/// its beginning. Words of other tools are often similar, but mean something else.
pub fn is_slip(typed: &str, name: &str) -> bool {
    let [typed, name] = [typed, name].map(|word| word.trim_start_matches('-'));
    let slips = if name.len() < 8 { 1 } else { 2 };
    let is_close = strsim::damerau_levenshtein(typed, name) <= slips;
    (is_close && typed.get(..1) == name.get(..1)) || (typed.len() >= 3 && name.starts_with(typed))
}

/// Whether Kubernetes sets this variable for a service: `RINGD_PORT=tcp://10.0.0.9:8081`,
/// `RINGD_SERVICE_HOST`, `RINGD_PORT_8081_TCP_ADDR` and so on.
pub fn is_service_link(name: &str, text: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| text.starts_with(scheme));
    let numbered = name
        .split("_PORT_")
        .skip(1)
        .any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT") && is_url
        || numbered
}

/// The known variable that an unknown one probably stands for. All start with `prefix`.
pub fn meant_variable<T: AsRef<str>>(
    name: &str,
    prefix: &str,
    known: impl IntoIterator<Item = T>,
) -> Option<String> {
    // the common prefix would make all names similar
    let known = known.into_iter().filter_map(|name| {
        let rest = name.as_ref().strip_prefix(prefix)?;
        Some(rest.to_owned())
    });
    let known: Vec<String> = known.collect();
    let rest = name.strip_prefix(prefix).unwrap_or(name);
    // a missing section is a common mistake: KEYRING_FILE for GOSSIP_KEYRING_FILE
    let inner = format!("_{rest}");
    let meant = known.iter().find(|name| name.ends_with(&inner));
    let near = meant.or_else(|| nearest(rest, &known))?;
    Some(format!("{prefix}{near}"))
}

/// Warning about an unknown variable that starts with `prefix`.
pub fn unknown_variable_warning<T: AsRef<str>>(
    name: &str,
    prefix: &str,
    known: impl IntoIterator<Item = T>,
) -> String {
    if let Some(near) = meant_variable(name, prefix, known) {
        return format!("unknown variable {name} is ignored, did you mean {near}?");
    }
    let program = prefix.trim_end_matches('_').to_lowercase();
    format!("unknown variable {name} is ignored; `{program} --help` lists all")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_is_reported_with_the_nearest_known_one() {
        let known = ["APP_ENDPOINTS", "APP_READ_ONLY", "APP_LIMITS_TIME"];
        assert_eq!(
            unknown_variable_warning("APP_TIME", "APP_", known),
            "unknown variable APP_TIME is ignored, did you mean APP_LIMITS_TIME?"
        );
        assert_eq!(
            unknown_variable_warning("APP_ENDPOINT", "APP_", known),
            "unknown variable APP_ENDPOINT is ignored, did you mean APP_ENDPOINTS?"
        );
        assert_eq!(
            unknown_variable_warning("APP_QQQ", "APP_", known),
            "unknown variable APP_QQQ is ignored; `app --help` lists all"
        );
    }
}
