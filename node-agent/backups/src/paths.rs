//! The paths of a mover.

use fairlead_api::volume_backup::mover::{
    ANNOTATIONS_DIR, DATA_DEVICE, DATA_DIR, DESTINATION_DIR, SCRATCH_DIR, SECRET_DIR,
    UNREADY_POD_FILE,
};

use crate::hook;

/// Where a mover finds its pod's volumes.
pub(crate) struct Paths {
    pub(crate) data: String,
    pub(crate) device: String,
    pub(crate) secret: String,
    pub(crate) destination: String,
    pub(crate) scratch: String,
    pub(crate) hooks: String,
    pub(crate) unready_pod: String,
}

impl Paths {
    /// A container's paths, below `root`, which is empty within the container.
    pub(crate) fn below(root: &str) -> Self {
        let path = |own: &str| format!("{root}{own}");
        Self {
            data: path(DATA_DIR),
            device: path(DATA_DEVICE),
            secret: path(SECRET_DIR),
            destination: path(DESTINATION_DIR),
            scratch: path(SCRATCH_DIR),
            hooks: path(hook::DIR),
            unready_pod: path(&format!("{ANNOTATIONS_DIR}/{UNREADY_POD_FILE}")),
        }
    }
}
