//! conda-forge's OpenSearch, as one node without security. It takes about a minute to start, and 1 GB of memory.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::{Server, command};
use crate::{Deadline, NetNs, Workspace};

/// The user and group `nobody`. OpenSearch must not run as root.
const NOBODY: u32 = 65_534;

/// Mounts the folder `$0` at `$1`, because `nobody` may not enter root's cache. Then runs the other arguments.
const WITH_MOUNT: &str = r#"mount --bind "$0" "$1" && shift && exec "$@""#;

/// A running node. Dropping it kills the process.
pub struct OpenSearch {
    server: Server,
    netns: NetNs,
    address: SocketAddr,
}

impl OpenSearch {
    /// The folder into which `cargo xtask test --long logs` installs OpenSearch and its Java.
    pub fn prefix(workspace: &Workspace) -> PathBuf {
        workspace.target().join("tools/opensearch")
    }

    /// The folder of its `bin`, `config` and `lib`, relative to the prefix.
    pub const HOME: &str = "libexec/opensearch";

    /// Starts it at `address` in `netns`. Its files are in `folder`, whose parents everybody must be able to enter.
    /// A second start with the same folder finds the data of the first.
    ///
    /// # Errors
    /// It is not installed, or does not become ready.
    pub fn start(netns: &NetNs, address: SocketAddr, folder: &Path) -> Result<Self> {
        let installed = Self::prefix(&Workspace::locate()?);
        let [prefix, config, data] = ["prefix", "config", "data"].map(|name| folder.join(name));
        fs::set_permissions(folder, Permissions::from_mode(0o755))?;
        for own in [&prefix, &config, &data] {
            fs::create_dir_all(own)?;
            chown(own, Some(NOBODY), Some(NOBODY))?;
        }
        let shipped = |name: &str| {
            let path = installed.join(Self::HOME).join("config").join(name);
            fs::read_to_string(path).context("run `cargo xtask test --long logs`")
        };
        // These options would write into the installation.
        let options = shipped("jvm.options")?;
        let options = options.lines().filter(|line| !line.contains("logs/"));
        fs::write(
            config.join("jvm.options"),
            Vec::from_iter(options).join("\n"),
        )?;
        let logging = shipped("log4j2.properties")?;
        fs::write(config.join("log4j2.properties"), logging)?;
        let settings = json!({
            "discovery.type": "single-node",
            "network.host": "127.0.0.1",
            "http.host": address.ip(),
            "http.port": address.port(),
            "path.data": data.join("indexes"),
            "path.logs": data.join("logs"),
            "cluster.routing.allocation.disk.threshold_enabled": false,
        });
        fs::write(config.join("opensearch.yml"), settings.to_string())?;
        let mut node = command(Some(netns), "unshare")?;
        node.args(["--mount", "sh", "-c", WITH_MOUNT])
            .args([&installed, &prefix])
            .args(["setpriv", "--clear-groups"])
            .args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")])
            .arg(prefix.join(Self::HOME).join("bin/opensearch"))
            .current_dir(&data)
            .env("OPENSEARCH_JAVA_HOME", prefix.join("lib/jvm"))
            .env("OPENSEARCH_PATH_CONF", &config)
            .env("OPENSEARCH_TMPDIR", &data)
            .env("OPENSEARCH_JAVA_OPTS", "-Xms768m -Xmx768m");
        let mut started = Self {
            server: Server::start(&mut node, folder.join("opensearch.log"))?,
            netns: NetNs::open(netns.name())?,
            address,
        };
        let health = "/_cluster/health?wait_for_status=yellow&timeout=5s";
        let is_ready = Deadline::seconds(240).wait_for("OpenSearch ready", || {
            if started.server.process.try_wait()?.is_some() {
                return Ok(Some(false));
            }
            started.request("GET", health, None).map(|_| Some(true))
        });
        let is_ready = is_ready.with_context(|| started.server.log())?;
        ensure!(is_ready, "OpenSearch ended:\n{}", started.server.log());
        Ok(started)
    }

    /// Its URL, without a path.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sends a signal. `SIGSTOP` and `SIGCONT` make an outage that needs no new start.
    ///
    /// # Errors
    /// The process is gone.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.server.process.id().try_into()?);
        kill(pid, signal).with_context(|| format!("send {signal} to OpenSearch"))
    }

    /// Calls its API.
    ///
    /// # Errors
    /// It does not answer, or not with success.
    pub fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Value> {
        let mut curl = self.netns.command("curl")?;
        curl.args(["-sSg", "--fail-with-body", "--noproxy", "*", "-m", "200"]);
        curl.args(["-X", method, &format!("{}{path}", self.url())]);
        if let Some(body) = body {
            curl.args(["--json", &body.to_string()]);
        }
        let done = curl.output().context("run curl")?;
        ensure!(
            done.status.success(),
            "{method} {path}: {}{}",
            String::from_utf8_lossy(&done.stderr),
            String::from_utf8_lossy(&done.stdout)
        );
        Ok(serde_json::from_slice(&done.stdout)?)
    }

    /// The number of documents in the indexes that match `pattern`, including the newest.
    ///
    /// # Errors
    /// As [`Self::request`].
    pub fn count(&self, pattern: &str) -> Result<u64> {
        self.request("POST", &format!("/{pattern}/_refresh"), None)?;
        let counted = self.request("GET", &format!("/{pattern}/_count"), None)?;
        counted["count"].as_u64().context("read a count")
    }
}
