//! The peers that a listener admits.

use std::net::IpAddr;

use fairlead_proto_proxy as proto;

use crate::{Networks, unusable::Unusable};

/// See [`proto::Sources`].
#[derive(Debug, Default)]
pub(crate) struct Sources {
    ranges: Option<Networks>,
    allowed: Option<Networks>,
    blocked: Networks,
    exempt: Networks,
}

impl Sources {
    pub(crate) fn new(spec: &proto::Sources) -> Result<Self, Unusable> {
        let (ranges, allowed) = (Networks::new(&spec.ranges)?, Networks::new(&spec.allowed)?);
        Ok(Self {
            ranges: (!ranges.is_empty()).then_some(ranges),
            allowed: spec.has_allow_lists.then_some(allowed),
            blocked: Networks::new(&spec.blocked)?,
            exempt: Networks::new(&spec.exempt)?,
        })
    }

    pub(crate) fn nobody() -> Self {
        Self {
            ranges: Some(Networks::default()),
            ..Self::default()
        }
    }

    pub(crate) fn admit(&self, peer: IpAddr) -> bool {
        let is_in =
            |networks: &Option<Networks>| networks.as_ref().is_none_or(|all| all.contains(peer));
        let passes_lists = is_in(&self.allowed) && !self.blocked.contains(peer);
        is_in(&self.ranges) && (passes_lists || self.exempt.contains(peer))
    }
}
