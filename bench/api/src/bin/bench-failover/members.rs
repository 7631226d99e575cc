//! What the faults need of both clusters. For Kubernetes they hit only etcd's leader, not the API server beside it.

use anyhow::{Context, Result, ensure};
use bench_api::load::{Clients, create};
use bench_api::{Call, Control, Kubernetes, Login};
use testbed::Deadline;

pub(crate) const MEMBERS: usize = 3;
pub(crate) const RECOVERY_MAX_S: u64 = 60;

pub(crate) trait Members {
    fn login(&self, member: usize) -> Login;

    /// The process that takes part in the consensus.
    fn process_id(&self, member: usize) -> u32;

    /// Fails unless all members answer, and one leads.
    fn leader(&self, clients: &Clients) -> Result<usize>;

    /// Raft's term at this member. Every election raises it.
    fn term(&self, member: usize, clients: &Clients) -> Result<u64>;

    /// Waits for that process's end, and starts it again.
    fn revive(&mut self, member: usize) -> Result<()>;
}

/// Starts Fairlead's members.
pub(crate) fn start() -> Result<Control> {
    let mut control = Control::start(&[])?;
    for _ in 1..MEMBERS {
        control.grow()?;
    }
    Ok(control)
}

/// Waits until every member takes writes. Returns the leader.
pub(crate) fn healthy(members: &dyn Members, clients: &Clients) -> Result<usize> {
    Deadline::seconds(RECOVERY_MAX_S).wait_for("a healthy cluster", || {
        for member in 0..MEMBERS {
            clients.text(&members.login(member), create(0))?;
        }
        members.leader(clients).map(Some)
    })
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

    fn term(&self, member: usize, clients: &Clients) -> Result<u64> {
        let metrics = clients.text(&self.login(member), Call::get("/metrics"))?;
        let mut lines = metrics.lines();
        let term = lines.find_map(|line| line.strip_prefix("fairlead_store_term "));
        Ok(term.context("the metrics have no term")?.parse()?)
    }

    fn revive(&mut self, member: usize) -> Result<()> {
        self.run_again(member, &[])
    }
}

/// Kubernetes, and the cluster whose network namespace it shares.
pub(crate) struct Peer<'a>(pub(crate) Kubernetes, pub(crate) &'a Control);

impl Peer<'_> {
    fn etcd(&self, member: usize) -> Login {
        let mut etcd = self.login(member);
        etcd.kubeconfig.server = etcd.kubeconfig.server.replace(":6443", ":2379");
        etcd
    }
}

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
            let metrics = clients.text(&self.etcd(member), Call::get("/metrics"))?;
            if metrics.contains("\netcd_server_is_leader 1\n") {
                leader = Some(member);
            }
        }
        leader.context("nobody leads")
    }

    fn term(&self, member: usize, clients: &Clients) -> Result<u64> {
        let variables = clients.json(&self.etcd(member), Call::get("/debug/vars"))?;
        let term = variables["raft.status"]["term"].as_u64();
        term.context("etcd's variables have no term")
    }

    fn revive(&mut self, member: usize) -> Result<()> {
        self.0.run_etcd_again(member, self.1)
    }
}
