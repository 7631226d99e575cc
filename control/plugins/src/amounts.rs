//! Arithmetic on resource lists.

pub(crate) use fairlead_api::footprint::{Amounts, add, of, read_json as read};
use serde_json::Value;

pub(crate) fn to_json(amounts: &Amounts) -> Value {
    let members = amounts.iter();
    Value::from_iter(members.map(|(name, amount)| (name.clone(), amount.to_string())))
}
