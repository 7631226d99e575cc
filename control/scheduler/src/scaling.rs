//! Turns counts into scores between 0 and 1.

/// Each value as a share of the largest.
pub(crate) fn shares(values: impl Iterator<Item = i64>) -> Vec<f64> {
    let values = Vec::from_iter(values);
    let most = as_f64(values.iter().copied().fold(1, i64::max));
    values
        .into_iter()
        .map(|value| as_f64(value) / most)
        .collect()
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a score needs no more than 52 bits"
)]
pub(crate) fn as_f64(number: i64) -> f64 {
    number as f64
}
