//! What evaluations may cost.
//!
//! The unit is upstream's: reading a variable or calling a function costs 1, and so does reading
//! 10 bytes of a string. Work is charged before it is done, so a limit also bounds memory.

use crate::error::{EvalError, Outcome};

/// The meter counts in tenths of a unit, so that it can charge single bytes.
const TICKS_PER_UNIT: u64 = 10;

/// The cost that a series of evaluations may still incur.
#[derive(Clone, Debug)]
pub struct Budget {
    ticks: u64,
}

impl Budget {
    /// The cost of one expression, whatever the budget.
    pub const EXPRESSION_MAX: u64 = 1_000_000;

    /// A budget of `units`.
    pub fn new(units: u64) -> Self {
        Self {
            ticks: units.saturating_mul(TICKS_PER_UNIT),
        }
    }

    /// For all rules of one custom resource, or all expressions of one binding of a policy.
    pub fn for_request() -> Self {
        Self::new(10_000_000)
    }

    /// For the match conditions of one webhook or policy.
    pub fn for_match_conditions() -> Self {
        Self::new(2_500_000)
    }

    /// The units that are left.
    pub fn left(&self) -> u64 {
        self.ticks / TICKS_PER_UNIT
    }
}

/// Charges one expression's work to its own limit and to a budget.
pub(crate) struct Meter<'b> {
    ticks: u64,
    budget: &'b mut Budget,
}

impl<'b> Meter<'b> {
    pub(crate) fn new(budget: &'b mut Budget) -> Self {
        Self {
            ticks: Budget::EXPRESSION_MAX * TICKS_PER_UNIT,
            budget,
        }
    }

    /// A meter for another expression on the same budget.
    pub(crate) fn nested(&mut self) -> Meter<'_> {
        Meter::new(self.budget)
    }

    /// Charges whole units.
    pub(crate) fn charge(&mut self, units: usize) -> Outcome<()> {
        self.scan(units.saturating_mul(TICKS_PER_UNIT as usize))
    }

    /// Charges for reading or writing `bytes`, or for as many trivial steps.
    pub(crate) fn scan(&mut self, bytes: usize) -> Outcome<()> {
        let wanted = bytes as u64;
        let granted = wanted.min(self.ticks).min(self.budget.ticks);
        self.ticks -= granted;
        self.budget.ticks -= granted;
        match (granted == wanted, self.ticks) {
            (true, _) => Ok(()),
            (false, 0) => Err(EvalError::CostLimit),
            (false, _) => Err(EvalError::BudgetSpent),
        }
    }
}
