//! The authorities of a site or an upstream, which are shared until the budget has capacity for its own copy.

use std::sync::Arc;

use fairlead_proto_proxy::{Item, item::Value};
use prost::Message;

use super::Authorities;
use crate::expansion;

/// The authorities of any number of objects. A clone copies none of them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Trust {
    objects: Vec<Arc<Authorities>>,
    bytes: usize,
    expansion: usize,
}

impl Trust {
    pub(crate) fn of(authorities: Authorities) -> Self {
        let revocations = authorities.revocations.as_ref();
        Self {
            bytes: authorities.pem.len() + revocations.map_or(0, Message::encoded_len),
            expansion: expansion::of_revocations(revocations),
            objects: vec![Arc::new(authorities)],
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.objects.extend(other.objects);
        self.bytes += other.bytes;
        self.expansion += other.expansion;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// What it adds to an item's encoding.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// See [`expansion`].
    pub(crate) fn expansion(&self) -> usize {
        self.expansion
    }

    /// Copies the authorities into a site that asks for clients' certificates, or into an upstream with TLS.
    pub(crate) fn complete(&self, bare: &Item) -> Item {
        let (mut item, mut all) = (bare.clone(), Authorities::default());
        for object in &self.objects {
            all.add(Authorities::clone(object));
        }
        let fields = match &mut item.value {
            Some(Value::Site(site)) => (site.client_authentication.as_mut())
                .map(|asked| (&mut asked.authorities_pem, &mut asked.revocations)),
            Some(Value::Upstream(upstream)) => {
                (upstream.tls.as_mut()).map(|tls| (&mut tls.authorities_pem, &mut tls.revocations))
            }
            _ => None,
        };
        let (pem, revocations) = fields.expect("only such items trust authorities");
        (*pem, *revocations) = (all.pem, all.revocations);
        item
    }
}
