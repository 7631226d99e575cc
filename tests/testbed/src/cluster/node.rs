//! A node's settings, its containerd, and what its pods leave.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::{Cluster, Host};
use crate::{Containerd, Deadline, ProcessId};

impl Cluster {
    /// The example's image, as containerd has it. Its sandboxes run it too, so port 8080 is taken in its pods.
    pub const FOREIGN_HELLO: &str = "127.0.0.1:1/hello:0.1";

    /// Appends tables to the node's `agent.toml`, and restarts its agent.
    ///
    /// # Errors
    /// The agent does not start.
    pub fn reconfigure(&mut self, node: Host, tables: &str) -> Result<()> {
        self.append_settings(node, tables)?;
        self.kill(node)?;
        self.restart(node)
    }

    pub(super) fn append_settings(&self, node: Host, tables: &str) -> Result<()> {
        let path = self.layout.data(node).join("agent.toml");
        Ok(fs::write(&path, fs::read_to_string(&path)? + tables)?)
    }

    /// The tables that make the node's containerd the runtime `containerd`. The keys of `[pods]` may follow.
    pub fn containerd_settings(&self, node: Host) -> String {
        let folder = self.layout.host_folder(node).join("cri");
        let (socket, lists, plugins) = (
            Containerd::socket(&folder),
            folder.join("net.d"),
            folder.join("cni"),
        );
        format!(
            "[runtimes.containerd]\nsocket = {socket:?}\n[pods]\ncni_conf_dir = {lists:?}\ncni_bin_dir = {plugins:?}\n"
        )
    }

    /// Starts containerd in the node's folder `cri`, with the example's image.
    ///
    /// # Errors
    /// It does not start.
    pub fn start_containerd(&self, node: Host) -> Result<Containerd> {
        let command = self
            .launch(node, Containerd::program(&self.workspace))?
            .command()?;
        let folder = self.layout.host_folder(node).join("cri");
        let containerd = Containerd::start(command, &self.workspace, &folder, Self::FOREIGN_HELLO)?;
        containerd.import(&self.workspace.hello_image(), Self::FOREIGN_HELLO)?;
        Ok(containerd)
    }

    /// Runs `sh` with `arguments` as the process 1 of a node, in new process and mount namespaces. Waits until the
    /// script has written the file `namespaces` in the host's folder. Returns the process, and that file's text.
    ///
    /// # Errors
    /// The script ends, or takes too long.
    pub fn start_init(&self, node: Host, arguments: &[OsString]) -> Result<(ProcessId, String)> {
        let log = self.layout.log(node);
        let parent = self
            .launch(node, "unshare")?
            .arguments(["--pid", "--fork", "--kill-child", "--mount-proc"])
            .arguments(["--propagation=slave", "sh"])
            .arguments(arguments)
            .start(&log)?;
        let started = self.layout.host_folder(node).join("namespaces");
        Deadline::seconds(180).until("the node's start", || {
            started.exists() || !parent.is_running()
        })?;
        ensure!(parent.is_running(), "{}", fs::read_to_string(log)?);
        let first = parent.child().context("the node has no process 1")?;
        Ok((first, fs::read_to_string(started)?))
    }

    /// The directories, mounts, cgroups and veths of pods on a node.
    ///
    /// # Errors
    /// The node's links cannot be listed.
    pub fn traces_of_pods(&self, node: Host) -> Result<Vec<String>> {
        let layout = &self.layout;
        let folders = [
            layout.run(node).join("pods"),
            layout.data(node).join("pods"),
            layout.pod_logs(node),
        ];
        let entries = |folder: &PathBuf| {
            fs::read_dir(folder)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
        };
        let hierarchies = entries(&"/sys/fs/cgroup".into()).chain(["/sys/fs/cgroup".into()]);
        let groups =
            hierarchies.flat_map(|root| entries(&root.join(layout.host_cgroup_name(node))));
        let groups = groups.filter(|group| {
            group.is_dir()
                && group
                    .file_name()
                    .is_some_and(|name| name.as_encoded_bytes().starts_with(b"pod"))
        });
        let mut traces = Vec::from_iter(
            folders
                .iter()
                .flat_map(entries)
                .filter(|path| !is_kept_log(path))
                .chain(groups)
                .map(|path| path.display().to_string()),
        );
        let mounts = fs::read_to_string("/proc/self/mounts")?;
        let is_of_pod = |line: &&str| {
            folders
                .iter()
                .any(|folder| line.contains(&*folder.to_string_lossy()))
        };
        let links = self.exec(node, "ip", &["-brief", "link", "show", "type", "veth"])?;
        let links = links.lines().filter(|line| !line.starts_with("eth0"));
        traces.extend(
            mounts
                .lines()
                .filter(is_of_pod)
                .chain(links)
                .map(str::to_owned),
        );
        Ok(traces)
    }
}

/// Whether a folder holds the logs of a pod that has left its node. The agent removes them in its own time.
fn is_kept_log(folder: &Path) -> bool {
    fs::read_to_string(folder.join("pod.json"))
        .is_ok_and(|record| record.contains(r#""departed":""#))
}
