//! The bound of an exhaustive search, which keeps a model that has grown from running for hours.

/// The size at which a search stops.
#[derive(Debug, Clone, Copy)]
pub struct Bound {
    pub limit: usize,
    /// `states` if each state counts once, `steps` if each visit of it does.
    pub unit: &'static str,
}

impl Bound {
    pub const fn states(limit: usize) -> Self {
        let unit = "states";
        Self { limit, unit }
    }

    pub const fn steps(limit: usize) -> Self {
        let unit = "steps";
        Self { limit, unit }
    }

    /// Prints the size of a search beside its bound. `.ci/release` counts the lines with `INCOMPLETE:`.
    pub fn report(self, size: usize) {
        let Self { limit, unit } = self;
        if size < limit {
            eprintln!("{size} {unit}, within the bound of {limit}");
        } else {
            eprintln!("INCOMPLETE: the search stopped at its bound of {limit} {unit}");
        }
    }
}
