//! The state that the control plane wants the proxy to have.

use std::sync::Arc;

use fairlead_proto_proxy::{Item, Update, item::Value};
use imbl::{OrdMap, ordmap::DiffItem};

/// Items by key. Cloning takes constant time.
pub type Items = OrdMap<String, Arc<Item>>;

#[derive(Clone, Default)]
pub(crate) struct Wanted {
    /// `None` until the control plane has sent them. The proxy then serves by its state on disk.
    pub(crate) items: Option<Items>,
    /// The node ports of the listeners among them, by key.
    pub(crate) listeners: OrdMap<String, u32>,
    generation: u64,
    /// Counts the updates. Generations would not do, because two updates may have the same.
    pub(crate) serial: u64,
}

impl Wanted {
    pub(crate) fn take(&mut self, update: Update) {
        if update.whole {
            (self.items, self.listeners) = (Some(Items::new()), OrdMap::new());
        }
        let Some(items) = &mut self.items else { return };
        for key in &update.removed {
            items.remove(key);
            self.listeners.remove(key);
        }
        for item in update.items {
            if let Some(Value::Listener(listener)) = &item.value {
                self.listeners.insert(item.key.clone(), listener.node_port);
            }
            items.insert(item.key.clone(), Arc::new(item));
        }
        self.generation = update.generation;
        self.serial += 1;
    }

    /// Whether the control plane has said that the node needs no proxy.
    pub(crate) fn is_idle(&self) -> bool {
        self.items.is_some() && self.listeners.is_empty()
    }

    /// The update for a proxy that was last sent `sent`, if it needs one.
    pub(crate) fn since(&self, sent: Option<&Items>) -> Option<Update> {
        let (items, nothing) = (self.items.as_ref()?, Items::new());
        let mut update = Update {
            generation: self.generation,
            whole: sent.is_none(),
            ..Update::default()
        };
        for difference in sent.unwrap_or(&nothing).diff(items) {
            match difference {
                DiffItem::Add(_, item) | DiffItem::Update { new: (_, item), .. } => {
                    update.items.push(Item::clone(item));
                }
                DiffItem::Remove(key, _) => update.removed.push(key.clone()),
            }
        }
        let is_empty = update.items.is_empty() && update.removed.is_empty();
        (update.whole || !is_empty).then_some(update)
    }
}
