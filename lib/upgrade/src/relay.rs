//! What a member or an agent does for the leader: it passes an order to its machine, and the machine's state back.

use std::{
    env, io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use serde::{Deserialize, Serialize};

use crate::{Facts, Machine, Order, Report, Step};

/// The kind of stream in which an agent gets a [`Request`], and sends a [`Reply`].
pub const STREAM: &str = "upgrade";

/// Names a folder that a debug build takes for the machine's root. It is relative to the folder of the orders.
const ROOT: &str = "FAIRLEAD_MACHINE_ROOT";
/// A member's reply travels within its vitals, which have a limit.
const MESSAGE_BYTES_MAX: usize = 1000;

/// What the leader wants of a machine now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Request {
    /// Without one, an earlier order is withdrawn.
    pub order: Option<Order>,
    /// An order to reboot holds only during this boot, so it can never cause a second reboot.
    pub boot_id: String,
}

/// The state of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reply {
    /// The release of the program that answers.
    pub version: String,
    /// The machine's facts.
    pub facts: Facts,
    /// The runner's report on the last order that it has seen.
    pub report: Option<Report>,
    /// Why the last order was not passed on, or the report cannot be read.
    pub error: String,
}

/// The link between one program and its machine's runner. All its methods wait for the disk.
#[derive(Debug)]
pub struct Relay {
    folder: PathBuf,
    machine: Machine,
    error: Mutex<String>,
}

impl Relay {
    /// A relay whose orders go into `folder`.
    pub fn new(folder: &Path) -> Self {
        let root = env::var_os(ROOT).filter(|_| cfg!(debug_assertions));
        let machine = root.map_or_else(Machine::this, |root| Machine::under(folder.join(root)));
        Self::of(folder, machine)
    }

    /// Writes or withdraws the order. Later replies show a failure.
    pub fn pass(&self, request: &Request) {
        let failure = self.write(request).err();
        let failure = failure.map(|error| format!("the order cannot be written: {error}"));
        *self.error() = failure.unwrap_or_default();
    }

    /// Reads the machine's state.
    pub fn reply(&self) -> Reply {
        let (mut report, error) = match self.machine.reports() {
            Ok(mut reports) => (reports.pop(), self.error().clone()),
            Err(error) => (None, format!("the runner's report cannot be read: {error}")),
        };
        if let Some(Report { message, .. }) = &mut report {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        }
        Reply {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            facts: self.machine.facts(),
            report,
            error,
        }
    }

    fn of(folder: &Path, machine: Machine) -> Self {
        Self {
            folder: folder.to_owned(),
            machine,
            error: Mutex::default(),
        }
    }

    fn write(&self, request: &Request) -> io::Result<()> {
        let Some(order) = request.order.clone() else {
            return Order::withdraw(&self.folder);
        };
        let boot_id = self.machine.facts().boot_id;
        if order.step == Step::Reboot && boot_id != request.boot_id {
            return Order::withdraw(&self.folder);
        }
        Order { boot_id, ..order }.write(&self.folder)
    }

    fn error(&self) -> MutexGuard<'_, String> {
        self.error.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reboot(boot_id: &str) -> Request {
        let order = Order {
            id: "a".to_owned(),
            step: Step::Reboot,
            version: None,
            healthy_within_seconds: 1,
            boot_id: String::new(),
        };
        Request {
            order: Some(order),
            boot_id: boot_id.to_owned(),
        }
    }

    #[test]
    fn order_to_reboot_holds_only_during_its_boot() {
        let folder = tempfile::tempdir().unwrap();
        let relay = Relay::of(folder.path(), Machine::this());
        let now = Machine::this().facts().boot_id;
        for (request, is_written) in [
            (reboot(&now), true),
            (reboot("earlier"), false),
            (reboot(&now), true),
            (Request::default(), false),
        ] {
            relay.pass(&request);
            let written = Order::read(folder.path()).unwrap().map(|it| it.boot_id);
            assert_eq!(written, is_written.then(|| now.clone()));
        }
    }

    #[test]
    fn reply_says_why_an_order_was_not_written() {
        let root = tempfile::tempdir().unwrap();
        let relay = Relay::of(&root.path().join("missing"), Machine::under(root.path()));
        relay.pass(&reboot(""));
        assert!(relay.reply().error.starts_with("the order cannot be"));
    }
}
