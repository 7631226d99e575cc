//! A compiled expression.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::{
    Budget, CompileError, Declarations, EvalError, Kind, Session, Type, Variables, check,
    node::Node, parse,
};

/// An expression that was parsed and checked. It can be evaluated many times, by many threads.
#[derive(Debug)]
pub struct Program {
    pub(crate) root: Node,
    pub(crate) result: Type,
    pub(crate) cost_max: u64,
    pub(crate) used: BTreeSet<String>,
}

impl Program {
    /// Compiles an expression whose variables all have the type `dyn`.
    ///
    /// # Errors
    /// See [`Self::compile_with`].
    pub fn compile(source: &str, variable_names: &[&str]) -> Result<Self, CompileError> {
        let declare = |all: Declarations, name: &&str| all.variable(name, Kind::Dyn);
        let declarations = variable_names.iter().fold(Declarations::default(), declare);
        Self::compile_with(source, &declarations)
    }

    /// Compiles an expression.
    ///
    /// # Errors
    /// The expression is malformed, has more than 100,000 characters or 250 levels, names an
    /// unknown variable, field or function, or applies a function to types that it does not take.
    pub fn compile_with(source: &str, declarations: &Declarations) -> Result<Self, CompileError> {
        parse::with_tree(source, |tree, positions| {
            check::program(source, tree, positions, declarations)
        })
    }

    /// The type of the result.
    pub fn result_type(&self) -> &Type {
        &self.result
    }

    /// The estimated cost with the largest values that the variables' types allow. A size that the
    /// types do not tell counts as 0.
    pub fn cost_max(&self) -> u64 {
        self.cost_max
    }

    /// Whether the expression names this variable.
    pub fn uses(&self, variable: &str) -> bool {
        self.used.contains(variable)
    }

    /// Evaluates the expression, and takes its cost from `budget`.
    ///
    /// # Errors
    /// An operation fails, a cost limit is reached, or the result has no JSON form.
    pub fn evaluate(
        &self,
        variables: &Variables<'_>,
        budget: &mut Budget,
    ) -> Result<Json, EvalError> {
        Session::new(variables, []).evaluate(self, budget)
    }
}
