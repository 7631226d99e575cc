//! The items that one object compiles to.

use std::{collections::BTreeMap, sync::Arc};

use fairlead_proto_proxy::{Item, Upstream, item::Value};
use prost::Message;

use crate::{
    ServicePort,
    authorities::Trust,
    budget::{ITEM_BYTES, PATTERN_BYTES},
    expansion::patterns_in,
};

/// Several parts may have the same key, such as a certificate's. They must then have the same value too.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Part {
    pub(crate) items: BTreeMap<String, Arc<Item>>,
    pub(crate) upstreams: BTreeMap<String, ServicePort>,
    /// The authorities that items still lack, by their keys. The draft puts them in.
    pub(crate) trusts: BTreeMap<String, Trust>,
}

impl Part {
    /// Roughly what it costs a proxy.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = self.items.values().map(|item| {
            let patterns: usize = match &item.value {
                Some(Value::Route(route)) => route.matches.iter().map(patterns_in).sum(),
                _ => 0,
            };
            ITEM_BYTES + item.encoded_len() + patterns * PATTERN_BYTES
        });
        bytes.chain(self.trusts.values().map(Trust::bytes)).sum()
    }

    /// Adds an item, and returns its key.
    pub(crate) fn add(&mut self, key: String, value: Value) -> String {
        let value = Some(value);
        self.add_item(Arc::new(Item { key, value }))
    }

    /// Adds a finished item, and returns its key.
    pub(crate) fn add_item(&mut self, item: Arc<Item>) -> String {
        let key = item.key.clone();
        self.items.insert(key.clone(), item);
        key
    }

    /// Adds an upstream with the endpoints of a Service's port, and returns its key.
    pub(crate) fn add_upstream(
        &mut self,
        key: String,
        upstream: Upstream,
        port: ServicePort,
    ) -> String {
        self.upstreams.insert(key.clone(), port);
        self.add(key, Value::Upstream(upstream))
    }
}
