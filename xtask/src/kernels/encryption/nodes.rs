//! The two machines of the proof.

use std::path::Path;

use anyhow::{Context, Result};
use testbed::machine::Request;

use super::Family;
use crate::kernels::control::Control;
use crate::kernels::guest::{self, Guest, RUN};
use crate::kernels::host::Parts;

impl Parts {
    /// Makes the machine a node. Its first address carries the tunnels.
    pub(super) fn join(&self, node: &mut Guest, control: &Control, family: Family) -> Result<()> {
        let addresses = match family {
            Family::Ipv4 => self.address(),
            Family::Ipv6 => format!("2001:db8::{},{}", self.number, self.address()),
        };
        node.join_as(control, self.name, &addresses, " --uplink eth0")?;
        node.start_agent()
    }
}

impl Guest {
    /// Runs `traffic` until the machine ends, in the network of the pod with this uid or in the node's own.
    pub(super) fn start_traffic(
        &mut self,
        uid: Option<&str>,
        arguments: &str,
        log: &str,
    ) -> Result<()> {
        self.ask(Request {
            command: guest::words(&format!("traffic {arguments}")),
            netns: uid.map(|uid| Path::new(RUN).join("pods").join(uid).join("netns")),
            log: Some(log.into()),
        })
        .map(drop)
        .context("start traffic")
    }
}
