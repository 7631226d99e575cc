//! Why an expression does not compile, or has no value.

/// Every problem of an expression, each with its line, its column and a marked excerpt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CompileError(pub(crate) String);

/// One problem of an expression.
pub(crate) struct Issue {
    /// Counted from 1; 0 if the problem has no position.
    pub line: usize,
    /// In characters, counted from 1.
    pub column: usize,
    pub message: String,
}

impl Issue {
    /// A problem at a byte offset of `source`.
    pub(crate) fn at(source: &str, offset: usize, message: String) -> Self {
        let before = &source[..source.floor_char_boundary(offset)];
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        Self {
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            message,
        }
    }
}

impl CompileError {
    /// More problems are not reported, because each repeats a line of the source.
    pub(crate) const ISSUES_MAX: usize = 10;

    pub(crate) fn new(source: &str, issues: impl IntoIterator<Item = Issue>) -> Self {
        let describe = |issue: Issue| {
            let Issue {
                line,
                column,
                message,
            } = issue;
            let Some(index) = line.checked_sub(1) else {
                return format!("ERROR: <input>:-1:0: {message}");
            };
            let excerpt = source.lines().nth(index).unwrap_or_default();
            let dots = ".".repeat(column.saturating_sub(1).min(excerpt.len()));
            format!("ERROR: <input>:{line}:{column}: {message}\n | {excerpt}\n | {dots}^")
        };
        let issues = issues.into_iter().take(Self::ISSUES_MAX);
        Self(issues.map(describe).collect::<Vec<_>>().join("\n"))
    }

    pub(crate) fn whole(message: &str) -> Self {
        Self(format!("ERROR: <input>:-1:0: {message}"))
    }
}

/// Why an evaluation has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// An operation failed: a missing key, an overflow, a malformed text.
    #[error("{0}")]
    Failed(String),
    /// An operator or a function met types that it does not take.
    #[error("no such overload")]
    NoSuchOverload,
    /// The expression alone cost more than [`crate::Budget::EXPRESSION_MAX`].
    #[error("operation cancelled: actual cost limit exceeded")]
    CostLimit,
    /// The [`crate::Budget`] is spent.
    #[error(
        "validation failed due to running out of cost budget, no further validation rules will be run"
    )]
    BudgetSpent,
}

impl EvalError {
    /// Whether a cost limit was reached. `||`, `&&` and the macros never hide such an error.
    pub fn is_fatal(&self) -> bool {
        matches!(self, Self::CostLimit | Self::BudgetSpent)
    }
}

pub(crate) type Outcome<T> = Result<T, EvalError>;

pub(crate) fn failure(message: impl Into<String>) -> EvalError {
    EvalError::Failed(message.into())
}

/// A user's text as an error message quotes it: its start only, so that errors stay cheap.
pub(crate) fn excerpt(text: &str) -> &str {
    &text[..text.floor_char_boundary(512)]
}
