//! Amounts of pods that are given as a number or as a percentage.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

#[derive(Clone, Copy)]
pub(crate) enum Round {
    Up,
    Down,
}

/// A number, or a percentage of `of`. What is neither was refused when the object was written.
pub(crate) fn scaled(value: &IntOrString, of: i32, round: Round) -> i32 {
    let percent = match value {
        IntOrString::Int(number) => return (*number).max(0),
        IntOrString::String(text) => text
            .strip_suffix('%')
            .and_then(|text| text.parse::<i64>().ok()),
    };
    let product = percent.unwrap_or(0).max(0).saturating_mul(of.into());
    let scaled = match round {
        Round::Up => product.saturating_add(99) / 100,
        Round::Down => product / 100,
    };
    i32::try_from(scaled).unwrap_or(i32::MAX)
}
