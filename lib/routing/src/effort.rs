//! Bounds the time that one request spends on tenants' routes, on a thread that serves everybody.

/// A step is one byte of a request, read once or tried in one state of a regular expression. It takes a few nanoseconds.
const STEPS_MAX: usize = 4 << 20;

/// The steps that a request has spent on metered routes.
#[derive(Default)]
pub(crate) struct Effort(usize);

impl Effort {
    /// Returns whether the request can afford these steps too.
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.0 = self.0.saturating_add(steps);
        !self.is_exhausted()
    }

    /// Whether a rule went untried, so that the search's result must not be used.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.0 > STEPS_MAX
    }
}
