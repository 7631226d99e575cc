//! Quantities such as `500m` and `1.5Gi`.

use fairlead_syntax::quantity;

use super::{Function, overloads};
use crate::{
    error::{Outcome, failure},
    value::Value::{self, Bool, Double, Int, Quantity, String as Text},
};

const NANO: i128 = 1_000_000_000;
const TEST: &str = ".quantity quantity -> bool";
const ARITHMETIC: &str = ".quantity quantity -> quantity; .quantity int -> quantity";

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("quantity", "string -> quantity", |meter| [Text(text)] => {
        meter.scan(text.len())?;
        Ok(Quantity(quantity::Quantity::parse(text).map_err(failure)?.nanos()))
    }),
    overloads!("isQuantity", "string -> bool", |meter| [Text(text)] => {
        meter.scan(text.len()).map(|()| Bool(quantity::Quantity::parse(text).is_ok()))
    }),
    overloads!("sign", "quantity -> int; .quantity -> int", |_|
        [Quantity(a)] => Ok(Int(a.signum() as i64)),
    ),
    overloads!("isGreaterThan", TEST, |_| [Quantity(a), Quantity(b)] => Ok(Bool(a > b))),
    overloads!("isLessThan", TEST, |_| [Quantity(a), Quantity(b)] => Ok(Bool(a < b))),
    overloads!("compareTo", ".quantity quantity -> int", |_|
        [Quantity(a), Quantity(b)] => Ok(Int(a.cmp(b) as i64)),
    ),
    overloads!("asApproximateFloat", ".quantity -> double", |_|
        [Quantity(a)] => Ok(Double(*a as f64 / NANO as f64)),
    ),
    overloads!("isInteger", ".quantity -> bool", |_| [Quantity(a)] => Ok(Bool(whole(*a).is_some()))),
    overloads!("asInteger", ".quantity -> int", |_|
        [Quantity(a)] => whole(*a).map(Int).ok_or_else(|| failure("cannot convert value to integer")),
    ),
    overloads!("add", ARITHMETIC, |_|
        [Quantity(a), Quantity(b)] => checked(a.checked_add(*b)),
        [Quantity(a), Int(b)] => checked(a.checked_add(i128::from(*b) * NANO)),
    ),
    overloads!("sub", ARITHMETIC, |_|
        [Quantity(a), Quantity(b)] => checked(a.checked_sub(*b)),
        [Quantity(a), Int(b)] => checked(a.checked_sub(i128::from(*b) * NANO)),
    ),
];

/// Parsing caps a quantity at the largest `int`, so that value is not exact.
fn whole(nanos: i128) -> Option<i64> {
    let whole = i64::try_from(nanos / NANO).ok()?;
    (nanos % NANO == 0 && whole.unsigned_abs() < i64::MAX.unsigned_abs()).then_some(whole)
}

fn checked<'a>(nanos: Option<i128>) -> Outcome<Value<'a>> {
    nanos
        .map(Quantity)
        .ok_or_else(|| failure("quantity overflow"))
}
