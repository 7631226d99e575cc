//! CEL expressions, and the data that they read.

use std::{cell::RefCell, collections::HashMap};

use fairlead_cel::{Budget, CompileError, EvalError, Program, Variables};
use serde_json::Value;

use crate::{Outcome, Refusal};

/// Small, so that a runaway expression costs little time.
const BUDGET_UNITS: u64 = 2_000;
const PROGRAMS_MAX: usize = 4_096;

thread_local! {
    /// As in the server, an expression is compiled once and meets many values.
    static PROGRAMS: RefCell<HashMap<String, Result<Program, CompileError>>> = RefCell::default();
}

/// `EXPRESSION;A;B`, where the variables `a` and `b` are JSON or else text: an evaluation gives the same result with
/// a budget of exactly its cost, and no operator hides that a smaller budget is spent.
pub fn cel(input: &[u8]) -> Outcome {
    let mut parts = str::from_utf8(input).map_err(Refusal::new)?.splitn(3, ';');
    let [source, a, b] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let [a, b] =
        [a, b].map(|text| serde_json::from_str::<Value>(text).unwrap_or_else(|_| text.into()));
    PROGRAMS.with_borrow_mut(|programs| {
        if programs.len() == PROGRAMS_MAX {
            programs.clear();
        }
        let compile = || Program::compile(source, &["a", "b"]);
        match programs.entry(source.to_owned()).or_insert_with(compile) {
            Ok(program) => evaluate(program, &Variables::new().bind("a", &a).bind("b", &b)),
            Err(error) => {
                let error = error.to_string();
                assert!(!error.ends_with("-1:0: the parser failed"));
                Err(Refusal(error))
            }
        }
    })
}

fn evaluate(program: &Program, variables: &Variables<'_>) -> Outcome {
    let mut budget = Budget::new(BUDGET_UNITS);
    let result = program.evaluate(variables, &mut budget);
    let cost = BUDGET_UNITS - budget.left();
    if result != Err(EvalError::BudgetSpent) {
        let with = |units| program.evaluate(variables, &mut Budget::new(units));
        assert_eq!(with(cost), result);
        if let Some(less) = cost.checked_sub(1) {
            assert_eq!(with(less), Err(EvalError::BudgetSpent));
        }
    }
    result.map(drop).map_err(Refusal::new)
}
