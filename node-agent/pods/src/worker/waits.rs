//! Why containers cannot start yet.

use std::collections::BTreeMap;

use crate::pod::{Wait, WaitReason};

/// By container name.
pub(super) type Waits = BTreeMap<String, Wait>;

/// Why a container cannot be started now.
pub(super) struct StartFailure {
    pub(super) reason: WaitReason,
    pub(super) message: String,
}
