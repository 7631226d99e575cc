//! The Secrets and ConfigMaps that Gateways, ListenerSets and policies name. Each is decoded and kept only once.

use std::{collections::BTreeMap, sync::Arc};

use fairlead_proto_proxy::Item;

use super::{condition::Problem, input::Input};
use crate::authorities::Trust;

/// By the object, and by whether it is a tenant's.
#[derive(Default)]
pub(super) struct Decoded {
    pub(super) certificates: BTreeMap<(Input, bool), Result<Arc<Item>, String>>,
    pub(super) authorities: BTreeMap<(Input, bool), Result<Trust, Untrusted>>,
}

/// Why an object's authorities are unusable.
#[derive(Clone)]
pub(super) struct Untrusted {
    pub(super) problem: Problem,
    /// See [`Unusable`](crate::authorities::Unusable).
    pub(super) has_stray_lists: bool,
}

impl Decoded {
    pub(super) fn forget(&mut self, object: &Input) {
        for is_tenants in [false, true] {
            self.certificates.remove(&(object.clone(), is_tenants));
            self.authorities.remove(&(object.clone(), is_tenants));
        }
    }

    pub(super) fn retain(&mut self, is_read: impl Fn(&Input) -> bool) {
        self.certificates.retain(|(object, _), _| is_read(object));
        self.authorities.retain(|(object, _), _| is_read(object));
    }
}
