//! Limits on what a node builds from a pod's spec, in which a few bytes can name a large value many times.

use k8s_openapi::api::core::v1::Pod;

use crate::{ReferenceError, ephemeral, roles};

/// What the containers of a tenant's pod may be described by, together. The node keeps that in its own memory.
const TENANTS_POD_BYTES: usize = 1 << 20;
/// Each container gets at least this much of it.
const TENANTS_CONTAINER_BYTES_MIN: usize = 16 << 10;

/// A number of bytes. Charge it before the bytes are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    what: &'static str,
    advice: &'static str,
    bytes_max: usize,
    used: usize,
}

impl Budget {
    /// It refuses nothing.
    pub const UNLIMITED: Self = Self::new("", usize::MAX, "");

    /// A refusal says that `what`, a plural, exceed the limit, and then gives the `advice`.
    pub const fn new(what: &'static str, bytes_max: usize, advice: &'static str) -> Self {
        Self {
            what,
            advice,
            bytes_max,
            used: 0,
        }
    }

    /// What one container of a tenant's pod has for its variables, arguments and mounts.
    pub fn of_tenants_container(pod: &Pod) -> Self {
        let containers = roles(pod).count() + ephemeral::all(pod).count();
        Self::new(
            "the container's variables, arguments and mounts",
            (TENANTS_POD_BYTES / containers.max(1)).max(TENANTS_CONTAINER_BYTES_MIN),
            "a tenant's pod divides 1 MiB among its containers, so put large values into a volume",
        )
    }

    /// Takes `bytes` out of the budget.
    ///
    /// # Errors
    /// Less is left. Nothing is taken then.
    pub fn charge(&mut self, bytes: usize) -> Result<(), ReferenceError> {
        if bytes > self.bytes_max - self.used {
            return Err(ReferenceError::Limit {
                what: self.what,
                kib: self.bytes_max >> 10,
                advice: self.advice,
            });
        }
        self.used += bytes;
        Ok(())
    }

    /// Gives back bytes that were charged.
    pub(crate) fn refund(&mut self, bytes: usize) {
        self.used -= bytes;
    }

    /// The same limit, with nothing charged.
    pub(crate) fn unused(self) -> Self {
        Self { used: 0, ..self }
    }
}
