//! Arithmetic on resource lists.

pub(crate) use fairlead_api::footprint::{Amounts, add, of, read_json as read};
use serde_json::Value;

pub(crate) fn to_json(amounts: &Amounts) -> Value {
    let members = amounts.iter();
    Value::from_iter(members.map(|(name, amount)| (name.clone(), amount.to_string())))
}

pub(crate) fn subtract(from: &mut Amounts, less: &Amounts) {
    for (name, amount) in less {
        from.insert(name.clone(), of(from, name) - *amount);
    }
}
