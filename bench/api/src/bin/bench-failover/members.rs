//! What the faults need of both clusters. For Kubernetes they hit only etcd's leader, not the API server beside it.

use anyhow::{Context, Result, ensure};
use bench_api::load::Clients;
use bench_api::{Call, Control, Kubernetes, Login};

pub(crate) const MEMBERS: usize = 3;

pub(crate) trait Members {
    fn login(&self, member: usize) -> Login;

    /// The process that takes part in the consensus.
    fn process_id(&self, member: usize) -> u32;

    /// Fails unless all members answer, and one leads.
    fn leader(&self, clients: &Clients) -> Result<usize>;

    /// Waits for that process's end, and starts it again.
    fn revive(&mut self, member: usize) -> Result<()>;
}

impl Members for Control {
    fn login(&self, member: usize) -> Login {
        self.login_at(member)
    }

    fn process_id(&self, member: usize) -> u32 {
        self.process_ids()[member]
    }

    fn leader(&self, clients: &Clients) -> Result<usize> {
        let list = clients.json(&self.login, Call::get("/fairlead/v1/members"))?;
        // Their names are in the order of their numbers.
        let rows = list["members"].as_array().context("a list of members")?;
        ensure!(rows.iter().all(|row| row["state"] == "ready"), "{list}");
        let leader = rows.iter().position(|row| row["role"] == "leader");
        leader.context("nobody leads")
    }

    fn revive(&mut self, member: usize) -> Result<()> {
        self.run_again(member, &[])
    }
}

/// Kubernetes, and the cluster whose network namespace it shares.
pub(crate) struct Peer<'a>(pub(crate) Kubernetes, pub(crate) &'a Control);

impl Members for Peer<'_> {
    fn login(&self, member: usize) -> Login {
        self.0.logins[member].clone()
    }

    fn process_id(&self, member: usize) -> u32 {
        self.0.etcd_process_id(member)
    }

    fn leader(&self, clients: &Clients) -> Result<usize> {
        let mut leader = None;
        for member in 0..MEMBERS {
            let mut etcd = self.login(member);
            etcd.kubeconfig.server = etcd.kubeconfig.server.replace(":6443", ":2379");
            let metrics = clients.text(&etcd, Call::get("/metrics"))?;
            if metrics.contains("\netcd_server_is_leader 1\n") {
                leader = Some(member);
            }
        }
        leader.context("nobody leads")
    }

    fn revive(&mut self, member: usize) -> Result<()> {
        self.0.run_etcd_again(member, self.1)
    }
}
