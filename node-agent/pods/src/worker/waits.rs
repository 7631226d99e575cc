//! Why containers cannot start yet.

use std::collections::BTreeMap;

use crate::pod::Wait;

/// By container name.
pub(super) type Waits = BTreeMap<String, Wait>;

/// Why a container cannot be started now.
pub(super) struct StartFailure {
    pub(super) reason: &'static str,
    pub(super) message: String,
}
