//! Hosts outside the cluster that answer pods.

use std::process::{Child, Stdio};

use anyhow::{Context, Result};
use testbed::Deadline;
use testbed::cluster::{Cluster, Host, address};

/// Servers on hosts. Dropping this value stops them.
pub struct Answering(Vec<Child>);

impl Answering {
    /// Starts a server on each host. At port 8088 it replies with the client's address.
    ///
    /// # Errors
    /// A server does not answer.
    pub fn on(cluster: &Cluster, hosts: &[Host]) -> Result<Self> {
        let hello = cluster.workspace().binary("hello")?;
        let mut answering = Self(Vec::new());
        for host in hosts {
            let child = cluster
                .launch(*host, &hello)?
                .environment("POD_NAME", host.to_string())
                .environment("PORT", "8088")
                .command()?
                .stdin(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .context("start hello")?;
            answering.0.push(child);
            cluster.wait_for(Deadline::seconds(10), "hello", || {
                let own = address(*host).context("an address")?;
                let report = cluster.traffic(*host, &format!("{own}:8088 --requests 1"))?;
                Ok((report.ok == 1).then_some(()))
            })?;
        }
        Ok(answering)
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // It may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
