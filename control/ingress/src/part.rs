//! The items that one object compiles to.

use std::{collections::BTreeMap, sync::Arc};

use fairlead_proto_proxy::{Item, Route, Upstream, item::Value, r#match::Path};
use prost::Message;

use crate::{
    ServicePort,
    budget::{ITEM_BYTES, PATTERN_BYTES},
};

/// Several parts may have the same key, such as a certificate's. They must then have the same value too.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Part {
    pub(crate) items: BTreeMap<String, Arc<Item>>,
    pub(crate) upstreams: BTreeMap<String, ServicePort>,
}

impl Part {
    /// Roughly what it costs a proxy.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = self.items.values().map(|item| {
            let patterns = match &item.value {
                Some(Value::Route(route)) => patterns_in(route),
                _ => 0,
            };
            ITEM_BYTES + item.encoded_len() + patterns * PATTERN_BYTES
        });
        bytes.sum()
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

fn patterns_in(route: &Route) -> usize {
    let counts = route.matches.iter().map(|one| {
        let fields = one.headers.iter().chain(&one.query).chain(&one.cookies);
        let is_pattern = matches!(one.path, Some(Path::Pattern(_)));
        usize::from(is_pattern) + fields.filter(|field| field.is_pattern).count()
    });
    counts.sum()
}
