//! Bounds the time that one request spends on tenants' routes, on a thread that serves everybody.

/// A step is one byte of a request, read once or tried in one state of a regular expression. It takes a few nanoseconds.
const STEPS_MAX: usize = 4 << 20;

/// What the searches for one request have spent, and how far they go.
#[derive(Default)]
pub(crate) struct Effort {
    /// Those on metered routes.
    steps: usize,
    /// Whether a rule has failed on a header or a parameter that is repeated, or too long for a pattern.
    pub(crate) has_doubt: bool,
    /// Whether the rules of restricted routes get the benefit of that doubt.
    pub(crate) favours_guards: bool,
    /// Whether the present rule gets it.
    pub(crate) is_generous: bool,
}

impl Effort {
    /// Returns whether the request can afford these steps too.
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        !self.is_exhausted()
    }

    /// Whether a rule went untried, so that the search's result must not be used.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.steps > STEPS_MAX
    }
}
