//! Tests that are in both suites, at two sizes.

/// The environment variable that `cargo xtask test --long` sets.
pub const LONG_SUITE: &str = "FAIRLEAD_LONG";

/// Chooses a test's size: one value for the short suite, one for the long suite.
pub fn by_suite<T>(short: T, long: T) -> T {
    if std::env::var_os(LONG_SUITE).is_some() {
        long
    } else {
        short
    }
}
