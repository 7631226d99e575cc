//! Why a container waits for its start.

use jiff::Timestamp;

/// Why a container could not be started, and when that is tried again.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Wait {
    pub(crate) reason: WaitReason,
    pub(crate) message: String,
    pub(crate) failed_at: Timestamp,
    pub(crate) retry_at: Timestamp,
    pub(crate) delay_s: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitReason {
    /// The first pull of its image runs.
    Pulling,
    PullFailed,
    /// The node lacks the image, and the policy forbids a pull.
    NeverPulled,
    InvalidImageName,
    /// Its spec, or an object that the spec names, is unusable.
    Unusable,
    NotCreated,
    /// An ephemeral container waits for the container that it targets.
    NoTarget,
}

impl WaitReason {
    /// The reason in the container's status.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pulling => "ContainerCreating",
            Self::PullFailed => "ErrImagePull",
            Self::NeverPulled => "ErrImageNeverPull",
            Self::InvalidImageName => "InvalidImageName",
            Self::Unusable => "CreateContainerConfigError",
            Self::NotCreated => "CreateContainerError",
            Self::NoTarget => "TargetNotRunning",
        }
    }
}
