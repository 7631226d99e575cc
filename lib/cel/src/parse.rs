//! Runs the parser of the crate `cel` within limits.

use std::panic::{AssertUnwindSafe, catch_unwind};

use cel::{Env, IdedExpr, common::ast::SourceInfo};

use crate::error::{CompileError, Issue};

/// Upstream's limit on an expression's length.
const CHARACTERS_MAX: usize = 100_000;
/// Upstream's limit on an expression's nesting.
pub(crate) const DEPTH_MAX: u16 = 250;
/// The stack that the generated parser may need for one level. `DEPTH_MAX` levels take far more
/// than a caller's thread has. Only the pages that the parser touches are allocated.
const LEVEL_BYTES: usize = 512 << 10;

/// Parses `source` and passes its tree to `read`. Macros appear in the tree as plain calls.
///
/// Both get a larger stack if the caller's may be too small. A panic of the parser becomes an error.
pub(crate) fn with_tree<T>(
    source: &str,
    read: impl FnOnce(&IdedExpr, &SourceInfo) -> Result<T, CompileError>,
) -> Result<T, CompileError> {
    let size = source.chars().count();
    if size > CHARACTERS_MAX {
        return Err(CompileError::whole(&format!(
            "expression code point size exceeds limit: size: {size}, limit {CHARACTERS_MAX}"
        )));
    }
    let parse = || {
        let parser = Env::default().parser().max_recursion_depth(DEPTH_MAX);
        match parser.parse_with_source_info(source) {
            Ok((tree, positions)) => read(&tree, &positions),
            Err(failed) => Err(CompileError::new(
                source,
                failed.errors.into_iter().map(issue),
            )),
        }
    };
    // Each level takes at least one character.
    let stack_bytes = (size.min(DEPTH_MAX.into()) + 2) * LEVEL_BYTES;
    stacker::maybe_grow(stack_bytes, stack_bytes, || {
        catch_unwind(AssertUnwindSafe(parse))
            .unwrap_or_else(|_| Err(CompileError::whole("the parser failed")))
    })
}

fn issue(error: cel::ParseError) -> Issue {
    Issue {
        line: usize::try_from(error.pos.0).unwrap_or(0),
        column: usize::try_from(error.pos.1).unwrap_or(0),
        // Without a position, the message is a placeholder for its cause.
        message: match error.source {
            Some(cause) if error.pos.0 <= 0 => cause.to_string(),
            _ => error.msg,
        },
    }
}
