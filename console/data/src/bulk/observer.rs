//! How work that takes minutes reports to its front end.

#[derive(Debug, Clone, Copy)]
pub struct Observer {
    /// Begins a step, named by what happens to the keys, such as "saved". The step ends when its meter is dropped.
    pub begin: fn(&'static str) -> Meter,
    /// Gets what the operator should know before the work ends.
    pub notice: fn(&str),
}

/// Gets the number of keys so far, and the share of the step that is done, if it is known.
pub type Meter = Box<dyn FnMut(u64, Option<f64>)>;

impl Observer {
    /// Begins a step of `total` keys.
    pub(crate) fn counting(self, what: &'static str, total: u64) -> impl FnMut(u64) {
        let mut meter = (self.begin)(what);
        move |keys| meter(keys, Some(keys as f64 / total.max(1) as f64))
    }
}
