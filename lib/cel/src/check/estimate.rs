//! The worst-case cost of calls, from the sizes of their arguments.
//!
//! The figures are those of cel-go and of `k8s.io/apiserver/pkg/cel/library`, or lower. An
//! expression that upstream finds cheap enough must be accepted; the meter stops what slips by.

use super::Checked;
use crate::{library::access::CHECK_UNITS, node::Fold, types::Kind};

pub(super) fn sum(costs: impl IntoIterator<Item = u64>) -> u64 {
    costs.into_iter().fold(0, u64::saturating_add)
}

/// What one round of a macro costs beside its body.
pub(super) fn round(fold: Fold) -> u64 {
    match fold {
        Fold::ExistsOne | Fold::Map | Fold::MapEntries => 2,
        Fold::All => 3,
        Fold::Exists => 4,
        Fold::Filter | Fold::List | Fold::Sort => 12,
    }
}

/// The cost of a call without its arguments' own, and the size of its result.
pub(super) fn call(name: &str, arguments: &[Checked]) -> (u64, u64) {
    let size = |index: usize| arguments.get(index).map_or(0, |a| a.ty().size_max);
    let kind = |index: usize| arguments.get(index).map(|a| &a.ty().kind);
    let is_list = |index| matches!(kind(index), Some(Kind::List(..)));
    let is_text = |index| matches!(kind(index), Some(Kind::String | Kind::Bytes));
    let (first, second) = (size(0), size(1));
    let item_size = match (arguments.first(), kind(0)) {
        (Some(list), Some(Kind::List(items, _))) => list.shape.part(items).ty.size_max,
        _ => 0,
    };
    match name {
        "_==_" | "_!=_" => (scan(first.min(second)), 0),
        "_<_" | "_<=_" | "_>_" | "_>=_" if is_text(0) => (scan(first.min(second)), 0),
        "_+_" if is_list(0) || is_list(1) => (1, sum([first, second])),
        "_+_" if is_text(0) || is_text(1) => (scan(sum([first, second])), sum([first, second])),
        "@in" if is_list(1) => (second, 0),
        "dyn" => (1, first),
        "startsWith" | "endsWith" => (scan(second), 0),
        "contains" => (scan(first).saturating_mul(scan(second)), 0),
        "matches" | "find" | "findAll" => {
            let cost = scan(first.saturating_add(1)).saturating_mul(second.div_ceil(4));
            (cost, if name == "matches" { 0 } else { first })
        }
        "lowerAscii"
        | "upperAscii"
        | "substring"
        | "trim"
        | "strings.quote"
        | "url"
        | "jsonpatch.escapeKey" => (scan(first), first),
        "replace" => (scan(first.saturating_mul(2)), first),
        "split" => {
            let pieces = if arguments.len() == 2 { first } else { 0 };
            (scan(first.saturating_mul(2)), pieces)
        }
        "join" => {
            let length = first.saturating_mul(item_size);
            (scan(length), length)
        }
        "isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf" => match kind(0) {
            Some(Kind::List(items, _)) if matches!(items.kind, Kind::String | Kind::Bytes) => {
                (first.saturating_mul(scan(item_size) + 1), 0)
            }
            Some(Kind::List(..)) => (first, 0),
            _ => (scan(first), 0),
        },
        "sets.contains" | "sets.intersects" | "sets.equivalent" => {
            (first.saturating_mul(second), 0)
        }
        "sort" | "distinct" | "reverse" => (first, 0),
        "format" | "cidr" | "isCIDR" | "ip" | "isIP" | "ip.isCanonical" | "quantity"
        | "isQuantity" | "semver" | "isSemver" => (scan(first), 0),
        "validate" => (scan(second).saturating_mul(32), 0),
        "check" => (CHECK_UNITS as u64, 0),
        _ => (1, 0),
    }
}

/// The cost of reading `bytes` of a string.
fn scan(bytes: u64) -> u64 {
    bytes.div_ceil(10)
}
