//! Messages that name an operation, its subject and the cause.

use std::error::Error;
use std::fmt::Display;

use fairlead_types::error_chain;

/// Turns an error into a message for a container's status.
pub(crate) trait Cannot<T> {
    /// `operation` completes the words "cannot …".
    fn cannot(self, operation: impl Display) -> Result<T, String>;
}

impl<T, E: Error> Cannot<T> for Result<T, E> {
    fn cannot(self, operation: impl Display) -> Result<T, String> {
        self.map_err(|error| format!("cannot {operation}: {}", error_chain(&error)))
    }
}
