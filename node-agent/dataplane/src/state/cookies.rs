//! Attaches the program for SYN cookies inside the pods that may get one.
//!
//! It is a TC filter, so it outlives the agent and goes with the pod's interface. It is never removed earlier, because
//! cookies may be on their way.

use std::collections::HashMap;
use std::error::Error;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use fairlead_dataplane_common::cookie::{self, PROGRAM};
use fairlead_plan::desired::{Desired, Scope};

use super::State;
use crate::hooks::filters::{self, Side};
use crate::hooks::links::interface_index;
use crate::kernel::netns;
use crate::loader::acceptor;
use crate::object;
use crate::pod_network::POD_LINK;

/// The program, and the pods that have it.
#[derive(Default)]
pub(super) struct Acceptors {
    /// The program and its key. It is loaded when the first pod needs it.
    program: Option<([u64; 2], OwnedFd)>,
    /// Each pod's namespace, and the key of the program that this agent has attached there. By uid.
    pods: HashMap<String, (PathBuf, Option<[u64; 2]>)>,
}

impl Acceptors {
    pub(super) fn add_pod(&mut self, uid: &str, namespace: &Path) {
        self.pods
            .insert(uid.to_owned(), (namespace.to_owned(), None));
    }

    pub(super) fn remove_pod(&mut self, uid: &str) {
        self.pods.remove(uid);
    }

    fn attach(&mut self, uid: &str, key: [u64; 2], pins: &Path) -> Result<(), Box<dyn Error>> {
        let Some((namespace, attached)) = self.pods.get_mut(uid) else {
            return Ok(());
        };
        if *attached == Some(key) {
            return Ok(());
        }
        let program = match self.program.take() {
            Some((held, program)) if held == key => program,
            _ => acceptor::load(object::acceptor()?, &key, pins)?,
        };
        let program = self.program.insert((key, program)).1.as_fd();
        let put = || -> Result<(), Box<dyn Error + Send + Sync>> {
            Ok(filters::put(
                interface_index(POD_LINK)?,
                Side::Ingress,
                program,
                PROGRAM,
            )?)
        };
        netns::run(namespace, put)?.map_err(|error| error as Box<dyn Error>)?;
        *attached = Some(key);
        Ok(())
    }
}

impl State {
    /// Gives the program to the local backends that need it, of the services in `scope`. Call it before the maps name
    /// them. A failure spares the rest of the state, and the next resync tries again.
    pub(super) fn follow_cookies(&mut self, desired: &Desired, scope: &Scope) {
        let wanted = desired.cookie_backends(scope);
        if wanted.is_empty() {
            return;
        }
        let (key, pins) = (cookie::key(&desired.seed), self.loaded.map_pins());
        for pod in self.observed.policies.pods.values() {
            let mut places = pod.entries.places();
            if places.any(|(_, address)| wanted.contains(&address.into()))
                && let Err(error) = self.acceptors.attach(&pod.uid, key, &pins)
            {
                tracing::warn!(
                    pod = pod.uid,
                    error = &*error,
                    "the pod will reset connections that begin with a SYN cookie; set its Service's syn-cookies to off"
                );
            }
        }
    }
}
