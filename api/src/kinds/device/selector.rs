//! Checks the CEL expressions that select devices.
//!
//! Source: `k8s.io/dynamic-resource-allocation/cel`.

use std::sync::Arc;

use fairlead_cel::{Declarations, Kind, Patterns, Program, Type};

use super::{ITEMS_MAX, each};
use crate::kinds::located::Located;
use crate::status::FieldError;

const SOURCE_BYTES_MAX: usize = 10 << 10;
const COST_MAX: u64 = 1_000_000;

/// Checks a list of `DeviceSelector`s. All lists of one object share `patterns`, and so their limit.
pub(in crate::kinds) fn selectors(selectors: &Located<'_>, patterns: &Patterns) -> Vec<FieldError> {
    each(selectors, ITEMS_MAX, |selector| {
        let cel = selector.get("cel");
        if !cel.is_set() {
            return Some(cel.required(""));
        }
        let source = cel.get("expression");
        source
            .bytes_at_most(SOURCE_BYTES_MAX)
            .or_else(|| expression(&source, patterns))
    })
}

fn expression(source: &Located<'_>, patterns: &Patterns) -> Option<FieldError> {
    let declarations = Declarations::default()
        .variable("device", device())
        .patterns(patterns)
        .bindings();
    let program = match Program::compile_with(source.text(), &declarations) {
        Ok(program) => program,
        Err(error) => return Some(source.invalid(&format!("compilation failed: {error}"))),
    };
    let result = program.result_type();
    if !matches!(result.kind, Kind::Bool | Kind::Dyn) {
        return Some(source.invalid(&format!(
            "must evaluate to bool or the unknown type, not {result}"
        )));
    }
    (program.cost_max() > COST_MAX).then(|| source.forbidden("too complex, exceeds cost limit"))
}

/// The sizes are the limits of a ResourceSlice.
fn device() -> Type {
    let text = |bytes_max| Type::new(Kind::String).sized(bytes_max);
    let map = |keys, values| Type::new(Kind::Map(Arc::new(keys), Arc::new(values))).sized(32);
    let by_domain_and_name = |value: Type| map(text(63), map(text(32), value));
    let properties = [
        ("driver", text(63)),
        (
            "attributes",
            by_domain_and_name(Type::new(Kind::Dyn).sized(64)),
        ),
        (
            "capacity",
            by_domain_and_name(Type::new(Kind::Opaque("kubernetes.Quantity"))),
        ),
        ("allowMultipleAllocations", Type::new(Kind::Bool)),
    ];
    Type::object(
        "kubernetes.DRADevice",
        properties.map(|(name, ty)| (name.to_owned(), ty)),
    )
}
