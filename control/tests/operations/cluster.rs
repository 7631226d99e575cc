//! Real members on loopback addresses of their own, driven as an operator would.

use std::{
    collections::HashMap,
    fs::{self, Permissions},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use fairlead_client::{Client, Kubeconfig};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use tempfile::TempDir;
use testbed::Deadline;

const PROGRAM: &str = env!("CARGO_BIN_EXE_fairlead-control");
pub(crate) const MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub(crate) fn deadline() -> Deadline {
    Deadline::seconds(60)
}

pub(crate) fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Members by the names of their data directories.
pub(crate) struct Cluster {
    directory: TempDir,
    /// The first of its eight addresses.
    base: u32,
    running: HashMap<String, Child>,
}

impl Cluster {
    /// Starts members with these names, at the hosts 1, 2 and so on.
    pub(crate) async fn start(names: &[&str]) -> Self {
        static CLUSTERS: AtomicU32 = AtomicU32::new(0);
        let serial = CLUSTERS.fetch_add(1, Ordering::Relaxed);
        let mut cluster = Self {
            directory: tempfile::tempdir().unwrap(),
            // The ports are fixed. 127.32.0.0/11 is for these tests.
            base: 0x7f20_0000 | (std::process::id() & 0x7fff) << 6 | (serial & 7) << 3,
            running: HashMap::new(),
        };
        let (first, address) = (names[0], cluster.address(1));
        cluster.ok(first, &format!("init --name {first} --advertise {address}"));
        cluster.run(first);
        for (name, host) in names[1..].iter().zip(2..) {
            cluster.join(name, host, first, "").unwrap();
            cluster.run(name);
            cluster.serves(name).await;
        }
        cluster.lists(
            first,
            &names
                .iter()
                .map(|name| format!("{name} ready"))
                .collect::<Vec<_>>()
                .join(", "),
        );
        cluster
    }

    pub(crate) fn address(&self, host: u32) -> Ipv4Addr {
        Ipv4Addr::from(self.base + host)
    }

    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.data(name).with_extension("log")).unwrap()
    }

    /// Runs a command on a member's host. Returns its output, or its complaint.
    pub(crate) fn command(&self, name: &str, line: &str) -> Result<String, String> {
        let mut command = Command::new(PROGRAM);
        command
            .args(line.split_whitespace())
            .arg("--data-dir")
            .arg(self.data(name));
        let output = command.output().unwrap();
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    }

    pub(crate) fn ok(&self, name: &str, line: &str) -> String {
        self.command(name, line)
            .unwrap_or_else(|error| panic!("{line} on {name}: {error}"))
    }

    /// Runs `join` in a fresh data directory.
    pub(crate) fn join(
        &self,
        name: &str,
        host: u32,
        through: &str,
        flags: &str,
    ) -> Result<String, String> {
        if self.data(name).exists() {
            fs::remove_dir_all(self.data(name)).unwrap();
        }
        let token = self.ok(through, "token create --role control");
        let server = self
            .kubeconfig(through)
            .server
            .replace("https://", "")
            .replace(":6443", ":6444");
        let address = self.address(host);
        self.command(
            name,
            &format!(
                "join --name {name} --advertise {address} --token {token} --server {server} {flags}"
            ),
        )
    }

    pub(crate) fn run(&mut self, name: &str) {
        self.run_with(name, &[]);
    }

    pub(crate) fn run_with(&mut self, name: &str, environment: &[(&str, &str)]) {
        let log = fs::File::create(self.data(name).with_extension("log")).unwrap();
        let mut command = Command::new(PROGRAM);
        command.args(["run", "--data-dir"]).arg(self.data(name));
        command.envs(environment.iter().copied());
        let child = command.stdin(Stdio::null()).stderr(log).spawn().unwrap();
        assert!(self.running.insert(name.to_owned(), child).is_none());
    }

    pub(crate) fn rights(&self, name: &str) -> String {
        let process = testbed::ProcessId::of(self.running[name].id().cast_signed());
        process.unwrap().rights().unwrap()
    }

    /// Signals a member, and returns its exit status.
    pub(crate) fn stop(&mut self, name: &str, signal: Signal) -> Option<i32> {
        let pid = i32::try_from(self.running[name].id()).unwrap();
        kill(Pid::from_raw(pid), signal).unwrap();
        self.ends(name)
    }

    /// Waits until a member has ended, and returns its exit status.
    pub(crate) fn ends(&mut self, name: &str) -> Option<i32> {
        let child = self.running.get_mut(name).unwrap();
        let status = deadline()
            .wait_for("the member's end", || Ok(child.try_wait()?))
            .unwrap();
        self.running.remove(name);
        status.code()
    }

    pub(crate) fn client(&self, name: &str) -> Client {
        Client::new(&self.kubeconfig(name)).unwrap()
    }

    pub(crate) fn kubeconfig(&self, name: &str) -> Kubeconfig {
        Kubeconfig::load(&self.data(name).join("admin.kubeconfig")).unwrap()
    }

    /// Waits until a write through a member is acknowledged. Returns the path of the new ConfigMap.
    pub(crate) async fn serves(&self, name: &str) -> String {
        let (map, mut path) = (
            json!({"metadata": {"generateName": "probe-"}}),
            String::new(),
        );
        let writes = async || {
            let created = self.client(name).post(MAPS, &map).await;
            created.is_ok_and(|map| {
                path = format!("{MAPS}/{}", map["metadata"]["name"].as_str().unwrap());
                true
            })
        };
        deadline()
            .until_async(&format!("a write through {name}"), writes)
            .await
            .unwrap();
        path
    }

    /// The words of each row of `member list`.
    pub(crate) fn rows(&self, name: &str) -> anyhow::Result<Vec<Vec<String>>> {
        let table = self
            .command(name, "member list")
            .map_err(anyhow::Error::msg)?;
        let rows = table.lines().skip(1);
        Ok(rows
            .map(|row| row.split_whitespace().map(str::to_owned).collect())
            .collect())
    }

    /// Waits until a member lists these names and states, as in `a ready, b silent`.
    pub(crate) fn lists(&self, name: &str, expected: &str) {
        let listed = deadline().wait_for(expected, || {
            let rows = self.rows(name)?;
            let states: Vec<_> = rows
                .iter()
                .map(|row| format!("{} {}", row[0], row[2]))
                .collect();
            anyhow::ensure!(states.join(", ") == expected, "{rows:?}");
            Ok(Some(()))
        });
        listed.unwrap();
    }

    /// The leader's name, by a member's list.
    pub(crate) fn leader(&self, name: &str) -> String {
        let leader = deadline().wait_for("a leader", || {
            let mut rows = self.rows(name)?.into_iter();
            Ok(rows
                .find(|row| row[1] == "leader")
                .map(|row| row[0].clone()))
        });
        leader.unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (name, mut child) in std::mem::take(&mut self.running) {
            child.kill().and_then(|()| child.wait()).unwrap();
            if std::thread::panicking() {
                println!("the log of {name}:\n{}", self.log(&name));
            }
        }
    }
}
