//! Reports the node's part in the encryption between nodes: its public keys, its step, and any fault.

use bytes::Bytes;
use fairlead_api::encryption::UNAVAILABLE;
use fairlead_dataplane::EncryptionStatus;
use fairlead_proto_node::{EncryptionReport, Event, NodeKey};

use crate::{node, work::Node};

impl Node {
    /// Reports each change. A node that never had encryption reports nothing.
    pub(crate) async fn watch_encryption(&self) {
        let mut changes = self.dataplane.encryption();
        let mut before = EncryptionStatus::default();
        while changes.changed().await.is_ok() {
            let status = changes.borrow_and_update().clone();
            let keys = status.keys.iter().map(|(generation, key)| NodeKey {
                generation: *generation,
                public_key: Bytes::copy_from_slice(key),
            });
            let report = EncryptionReport {
                step: status.step,
                keys: keys.collect(),
            };
            self.tell(|outbox| outbox.put_encryption(report));
            if let Some(fault) = status
                .fault
                .as_ref()
                .filter(|_| status.fault != before.fault)
            {
                let event = Event {
                    r#type: "Warning".to_owned(),
                    reason: UNAVAILABLE.to_owned(),
                    message: fault.message.clone(),
                    ..node::event(&self.config)
                };
                self.tell(|outbox| outbox.put_event(event));
            }
            let shown = |of: &EncryptionStatus| (of.is_wanted, of.is_cut_off, of.fault.clone());
            if shown(&status) != shown(&before) {
                self.report();
            }
            before = status;
        }
        // Only a panic ends the dataplane's task, and the node's other work must go on.
        std::future::pending().await
    }
}
