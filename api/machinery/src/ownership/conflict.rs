//! The error for an apply that would change other managers' fields.

use serde_json::json;

use super::field_set::FieldSet;
use super::managers::Managers;
use crate::status::Status;

/// The response counts all conflicts, and names this many.
const NAMED_MAX: usize = 1000;

/// Answers 409 if one of `others` owns an overwritten path. `overwritten` returns those of an API version.
pub(super) fn check<'a>(
    others: &Managers,
    overwritten: impl Fn(&str) -> &'a FieldSet,
) -> Result<(), Status> {
    let (mut conflicts, mut count) = (Vec::new(), 0);
    for entry in &others.0 {
        let taken = overwritten(&entry.api_version).leaves_in(&entry.fields);
        let paths = taken.first_paths(NAMED_MAX.saturating_sub(count));
        count += taken.count();
        if !paths.is_empty() {
            conflicts.push((entry.to_string(), paths));
        }
    }
    conflicts.sort();
    let (mut causes, mut lines) = (Vec::new(), Vec::new());
    for (manager, paths) in &conflicts {
        lines.push(format!("conflicts with {manager}:"));
        for path in paths {
            lines.push(format!("- {path}"));
            let message = format!("conflict with {manager}");
            causes
                .push(json!({"reason": "FieldManagerConflict", "message": message, "field": path}));
        }
    }
    let message = match conflicts.as_slice() {
        [] => return Ok(()),
        [(manager, paths)] if paths.len() == 1 => {
            format!(
                "Apply failed with 1 conflict: conflict with {manager}: {}",
                paths[0]
            )
        }
        _ => format!("Apply failed with {count} conflicts: {}", lines.join("\n")),
    };
    Err(Status::new(409, "Conflict", message).with_details(json!({"causes": causes})))
}
