//! Kubernetes' API servers, laid out as kubeadm does: each has an etcd member beside it, and all talk mutual TLS.
//! All other settings are the defaults, so etcd syncs its log. No controllers run.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fairlead_client::Kubeconfig;
use fairlead_pki::{Authority, Subject, Usage};

use crate::{Call, Connection, Control, Login};

const START_MAX: Duration = Duration::from_secs(120);

/// The two programs.
pub struct Programs {
    etcd: PathBuf,
    api_server: PathBuf,
}

/// Running members, at 198.18.0.21 and the addresses after it. They are killed when this is dropped.
pub struct Kubernetes {
    /// The administrator's credentials for each member.
    pub logins: Vec<Login>,
    /// Each member's etcd, and then its API server.
    processes: Vec<Child>,
    /// The program and the arguments of each member's etcd.
    etcds: Vec<(PathBuf, String)>,
    files: tempfile::TempDir,
}

impl Programs {
    /// `None` unless the folder has both.
    pub fn find(folder: &Path) -> Option<Self> {
        let find = |name| folder.join(name).canonicalize().ok();
        Some(Self {
            etcd: find("etcd")?,
            api_server: find("kube-apiserver")?,
        })
    }

    /// Such as `Kubernetes v1.34.3, etcd Version: 3.4.16`.
    pub fn versions(&self) -> Result<String> {
        let version = |program: &Path| {
            let output = Command::new(program).arg("--version").output();
            let output = output.with_context(|| format!("run {}", program.display()))?;
            let text = String::from_utf8(output.stdout)?;
            anyhow::Ok(text.lines().next().unwrap_or_default().to_owned())
        };
        Ok([version(&self.api_server)?, version(&self.etcd)?].join(", "))
    }
}

impl Kubernetes {
    /// Starts the members in the network namespace of `control`. Returns when all are ready.
    pub fn start(programs: &Programs, control: &Control, members: usize) -> Result<Self> {
        let addresses = Vec::from_iter((0..members).map(|n| format!("198.18.0.{}", 21 + n)));
        let files = tempfile::tempdir().context("make a folder for Kubernetes")?;
        let mut kubernetes = Self {
            logins: write_credentials(files.path(), &addresses)?,
            processes: Vec::new(),
            etcds: Vec::new(),
            files,
        };
        let peers = addresses.iter().map(|at| format!("{at}=https://{at}:2380"));
        let peers = Vec::from_iter(peers).join(",");
        for at in &addresses {
            control.host().ip(&format!("address add {at}/32 dev lo"))?;
            let etcd = format!(
                "--name {at} --data-dir etcd-{at} --initial-cluster {peers} \
                 --listen-peer-urls https://{at}:2380 --initial-advertise-peer-urls https://{at}:2380 \
                 --listen-client-urls https://{at}:2379 --advertise-client-urls https://{at}:2379 \
                 --cert-file leaf.pem --key-file key.pem --trusted-ca-file ca.pem --client-cert-auth \
                 --peer-cert-file leaf.pem --peer-key-file key.pem --peer-trusted-ca-file ca.pem \
                 --peer-client-cert-auth"
            );
            let api_server = format!(
                "--bind-address {at} --advertise-address {at} --authorization-mode Node,RBAC \
                 --tls-cert-file leaf.pem --tls-private-key-file key.pem --client-ca-file ca.pem \
                 --etcd-servers https://{at}:2379 --etcd-certfile leaf.pem --etcd-keyfile key.pem \
                 --etcd-cafile ca.pem --service-cluster-ip-range 10.96.0.0/16 \
                 --service-account-issuer https://kubernetes.default.svc.cluster.local \
                 --service-account-key-file leaf.pem --service-account-signing-key-file key.pem"
            );
            kubernetes.spawn(control.host().command(&programs.etcd)?, &etcd)?;
            kubernetes.spawn(control.host().command(&programs.api_server)?, &api_server)?;
            kubernetes.etcds.push((programs.etcd.clone(), etcd));
        }
        control.run(async || kubernetes.wait_until_ready().await)?;
        Ok(kubernetes)
    }

    /// The processes of all members.
    pub fn process_ids(&self) -> Vec<u32> {
        self.processes.iter().map(Child::id).collect()
    }

    /// The process of a member's etcd.
    pub fn etcd_process_id(&self, member: usize) -> u32 {
        self.processes[2 * member].id()
    }

    /// Waits for the end of a member's etcd, and starts it again.
    pub fn run_etcd_again(&mut self, member: usize, control: &Control) -> Result<()> {
        self.processes[2 * member]
            .wait()
            .context("wait for etcd's end")?;
        let (program, arguments) = self.etcds[member].clone();
        self.spawn(control.host().command(program)?, &arguments)?;
        self.processes.swap_remove(2 * member).wait()?;
        Ok(())
    }

    fn spawn(&mut self, mut command: Command, arguments: &str) -> Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.files.path().join("log"));
        command
            .args(arguments.split_whitespace())
            .current_dir(self.files.path())
            .stderr(log.context("open the log file")?);
        let child = command.spawn();
        let child = child.with_context(|| format!("start {:?}", command.get_program()))?;
        self.processes.push(child);
        Ok(())
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        let begun = Instant::now();
        for login in &self.logins {
            let ask = async || {
                let mut connection = Connection::open(login).await?;
                connection.send(Call::get("/readyz")).await
            };
            while let Err(error) = ask().await {
                let runs = |process: &mut Child| matches!(process.try_wait(), Ok(None));
                ensure!(
                    self.processes.iter_mut().all(runs) && begun.elapsed() < START_MAX,
                    "Kubernetes has not started: {error:#}\nIt said last:\n{}",
                    self.last_words()
                );
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        Ok(())
    }

    fn last_words(&self) -> String {
        let log = fs::read_to_string(self.files.path().join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // It has nothing to save that anybody wants.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// One key serves all programs, and signs the tokens. Returns the administrator's logins.
fn write_credentials(folder: &Path, addresses: &[String]) -> Result<Vec<Login>> {
    let authority = Authority::generate("bench")?;
    let server = Subject {
        common_name: "kubernetes",
        organization: None,
        names: addresses,
    };
    let administrator = Subject {
        common_name: "admin",
        organization: Some("system:masters"),
        names: &[],
    };
    let leaf = authority.issue(&server, Usage::Peer)?;
    let user = authority.issue(&administrator, Usage::Client)?;
    for (name, text) in [
        ("ca.pem", authority.certificate_pem()),
        ("leaf.pem", &leaf.certificate_pem),
        ("key.pem", &leaf.key_pem),
    ] {
        fs::write(folder.join(name), text).with_context(|| format!("write {name}"))?;
    }
    let login = |at| Login {
        kubeconfig: Kubeconfig {
            server: format!("https://{at}:6443"),
            authority_pem: authority.certificate_pem().to_owned(),
            user: user.clone(),
        },
        token: None,
    };
    Ok(addresses.iter().map(login).collect())
}
