//! Medians and other percentiles.

/// By the nearest rank.
///
/// # Panics
/// If there is no value.
pub fn percentile(values: impl IntoIterator<Item = f64>, percent: usize) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values[(values.len() * percent).div_ceil(100) - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_is_the_value_at_the_nearest_rank() {
        let of = |count: u32, percent| percentile((1..=count).rev().map(f64::from), percent);
        assert_eq!([of(1, 50), of(5, 50), of(5, 99)], [1.0, 3.0, 5.0]);
        assert_eq!([of(200, 99), of(200, 100)], [198.0, 200.0]);
    }
}
