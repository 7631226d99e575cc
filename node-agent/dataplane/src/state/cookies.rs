//! Attaches the program for SYN cookies inside the pods that may get one.
//!
//! It is a TC filter, so it outlives the agent and goes with the pod's interface. It is never removed earlier, because
//! cookies may be on their way.

use std::collections::HashMap;
use std::error::Error;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use fairlead_dataplane_common::cookie::{self, PROGRAM};
use fairlead_plan::desired::{Backend, Desired, Scope, Service};
use fairlead_plan::entries::PodEntries;

use super::State;
use crate::hooks::filters::{self, Side};
use crate::hooks::links::interface_index;
use crate::kernel::netns;
use crate::kernel::socket_diag::SocketDiag;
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
    /// The ports at which pods listen with Multipath TCP, and thus take no cookie. By uid; no list is empty.
    multipath: HashMap<String, Vec<u16>>,
}

impl Acceptors {
    pub(super) fn add_pod(&mut self, uid: &str, namespace: &Path) {
        self.pods
            .insert(uid.to_owned(), (namespace.to_owned(), None));
    }

    pub(super) fn remove_pod(&mut self, uid: &str) {
        self.pods.remove(uid);
        self.multipath.remove(uid);
    }

    fn inspect(&mut self, uid: &str) -> Result<(), Box<dyn Error>> {
        let Some((namespace, _)) = self.pods.get(uid) else {
            return Ok(());
        };
        let ports = netns::run(namespace, || SocketDiag::open()?.multipath_ports())??;
        if ports.is_empty() {
            self.multipath.remove(uid);
        } else {
            self.multipath.insert(uid.to_owned(), ports);
        }
        Ok(())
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
            let mut backends = wanted.iter();
            if !backends.any(|(service, backend)| is_backend(&pod.entries, service, backend)) {
                continue;
            }
            if let Err(error) = self.acceptors.attach(&pod.uid, key, &pins) {
                tracing::warn!(
                    pod = pod.uid,
                    error = &*error,
                    "the pod will reset connections that begin with a SYN cookie; set its Service's syn-cookies to off"
                );
            }
            if let Err(error) = self.acceptors.inspect(&pod.uid) {
                tracing::debug!(
                    pod = pod.uid,
                    error = &*error,
                    "the pod's listeners are unknown"
                );
            }
        }
    }

    /// A message for users about each local pod that gets cookies although its listener cannot take them.
    pub(super) fn multipath_backends(&self, desired: &Desired) -> Vec<String> {
        let mut messages = Vec::new();
        if self.acceptors.multipath.is_empty() {
            return messages;
        }
        let wanted = desired.cookie_backends(&Scope::Everything);
        for pod in self.observed.policies.pods.values() {
            let Some(ports) = self.acceptors.multipath.get(&pod.uid) else {
                continue;
            };
            for (service, backend) in &wanted {
                if ports.contains(&backend.port) && is_backend(&pod.entries, service, backend) {
                    messages.push(format!(
                        "{}: the pod {} listens with Multipath TCP, and will reset connections that begin with a SYN \
                         cookie; set GODEBUG=multipathtcp=0 if it runs Go, or set syn-cookies to off",
                        service.name, backend.name
                    ));
                }
            }
        }
        messages
    }
}

/// Whether a pod is this backend. Pods of different VPCs may have the same address.
fn is_backend(pod: &PodEntries, service: &Service, backend: &Backend) -> bool {
    pod.locations()
        .any(|location| location == (service.vpc.0, backend.address.into()))
}
