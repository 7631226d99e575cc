//! What `cargo xtask test` tells the tests: their size, and the steps to run.

/// The environment variable that `cargo xtask test --long` sets.
pub const LONG_SUITE: &str = "FAIRLEAD_LONG";

/// The environment variable that `cargo xtask test --step` sets: a part of the names of the steps to run.
pub const STEP: &str = "FAIRLEAD_STEP";

/// Chooses a test's size: one value for the short suite, one for the long suite.
pub fn by_suite<T>(short: T, long: T) -> T {
    if std::env::var_os(LONG_SUITE).is_some() {
        long
    } else {
        short
    }
}
