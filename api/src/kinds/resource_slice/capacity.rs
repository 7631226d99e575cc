//! Validates the amounts in which claims can share a device's capacity.

use crate::kinds::device::{each, repeated};
use crate::kinds::located::Located;
use crate::quantity::Quantity;
use crate::status::FieldError;

const VALUES_MAX: usize = 10;

/// Checks a `DeviceCapacity`. Only a device that `is_shared` can have a policy.
pub(super) fn validate(capacity: &Located<'_>, is_shared: bool) -> Vec<FieldError> {
    let policy = capacity.get("requestPolicy");
    if policy.is_set() && !is_shared {
        return vec![policy.forbidden("allowMultipleAllocations must be true")];
    }
    let mut forms = policy.set_members(&["validValues", "validRange"]);
    let Some((key, form)) = forms.next() else {
        return Vec::new();
    };
    if forms.next().is_some() {
        let why = r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#;
        return vec![policy.forbidden(why)];
    }
    let Some(default) = policy.get("default").quantity() else {
        return vec![
            policy
                .get("default")
                .required(&format!("required when {key} is defined")),
        ];
    };
    let total = capacity
        .get("value")
        .quantity()
        .unwrap_or(Quantity::count(0));
    match key {
        "validValues" => values(&form, default, total),
        _ => range(&form, default, total),
    }
}

fn values(values: &Located<'_>, default: Quantity, total: Quantity) -> Vec<FieldError> {
    let items = values.items();
    let unsorted = items
        .windows(2)
        .filter(|pair| pair[0].quantity() > pair[1].quantity());
    let mut errors: Vec<_> = unsorted
        .map(|pair| pair[1].invalid("values must be sorted in ascending order"))
        .collect();
    errors.extend(each(values, VALUES_MAX, |value| {
        (value.quantity()? > total)
            .then(|| value.invalid(&format!("option is larger than capacity value: {total}")))
    }));
    errors.extend(repeated(values, ""));
    if !items.iter().any(|value| value.quantity() == Some(default)) {
        let rule = "default value is not valid according to the requestPolicy";
        errors.push(FieldError::invalid(&values.path, default.to_string(), rule));
    }
    errors
}

fn range(range: &Located<'_>, default: Quantity, total: Quantity) -> Vec<FieldError> {
    let [min, max, step] = ["min", "max", "step"].map(|key| range.get(key).quantity());
    let Some(min) = min else {
        return vec![
            range
                .get("min")
                .required("required when validRange is defined"),
        ];
    };
    let mut errors = Vec::new();
    let mut refuse_if = |is_broken: bool, key: &str, value: Quantity, rule: String| {
        errors.extend(
            is_broken.then(|| FieldError::invalid(range.get(key).path, value.to_string(), &rule)),
        );
    };
    refuse_if(
        min > total,
        "min",
        min,
        format!("min is larger than capacity value: {total}"),
    );
    refuse_if(
        default < min,
        "min",
        default,
        format!("default is less than min: {min}"),
    );
    if let Some(max) = max {
        refuse_if(
            min > max,
            "max",
            min,
            format!("min is larger than max: {max}"),
        );
        refuse_if(
            max > total,
            "max",
            max,
            format!("max is larger than capacity value: {total}"),
        );
        refuse_if(
            default > max,
            "max",
            default,
            format!("default is more than max: {max}"),
        );
    }
    if let Some(step) = step {
        let second = min + step;
        refuse_if(
            second > total,
            "step",
            step,
            format!("one step {second} is larger than capacity value: {total}"),
        );
        for value in [Some(default), max].into_iter().flatten() {
            let rest = (value - min).nanos().checked_rem(step.nanos());
            let rule = format!("value is not a multiple of a given step ({step}) from ({min})");
            refuse_if(rest != Some(0), "step", value, rule);
        }
    }
    errors
}
