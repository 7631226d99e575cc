//! A bare repository with the example's hooks, and a clone of it, on the client's host.

use std::fs;
use std::path::PathBuf;
use std::process::Child;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use testbed::Deadline;
use testbed::cluster::{CLIENT, Cluster, Host, address};

use super::{SECRET, install::example};

/// Builds can fetch from the repository until this is dropped.
pub(super) struct Repository {
    daemon: Child,
}

impl Repository {
    pub(super) fn create(cluster: &Cluster) -> Result<()> {
        let (bare, clone) = (folder(cluster, "app.git"), folder(cluster, "clone"));
        fs::create_dir_all(&bare)?;
        fs::create_dir_all(&clone)?;
        git(cluster, "app.git", "init --bare --initial-branch main")?;
        git(cluster, "clone", "init --initial-branch main")?;
        fs::copy(cluster.workspace().hello_program(), clone.join("hello"))?;
        for hook in ["hooks/deliver", "hooks/post-receive"] {
            fs::copy(example(cluster).join(hook), bare.join(hook))?;
        }
        let kubectl = cluster.kubectl()?;
        let get = r"-n default get configmap kube-root-ca.crt -o jsonpath={.data.ca\.crt}";
        fs::write(bare.join("ca.crt"), kubectl.ok(get)?)?;
        git(cluster, "app.git", "config fairlead.ca ca.crt")?;
        let secret = format!("config fairlead.secret {SECRET}");
        git(cluster, "app.git", &secret)?;
        send_to(cluster, Host::Control(1))
    }

    pub(super) fn serve(cluster: &Cluster) -> Result<Self> {
        let base = format!("--base-path={}", folder(cluster, "").display());
        let daemon = cluster
            .launch(Host::Client, "/usr/lib/git-core/git-daemon")?
            .arguments(["--export-all", "--reuseaddr", base.as_str()])
            .command()?
            .spawn()?;
        let repository = Self { daemon };
        let list = format!("ls-remote git://{CLIENT}/app.git");
        cluster.wait_for(Deadline::seconds(30), "git's daemon", || {
            git(cluster, "clone", &list).map(Some)
        })?;
        Ok(repository)
    }

    /// Commits a Dockerfile, pushes it to `main`, and returns the commit.
    pub(super) fn push(
        &self,
        cluster: &Cluster,
        version: &str,
        entrypoint: &[&str],
    ) -> Result<String> {
        self.push_to(cluster, "main", version, entrypoint)
    }

    pub(super) fn push_to(
        &self,
        cluster: &Cluster,
        branch: &str,
        version: &str,
        entrypoint: &[&str],
    ) -> Result<String> {
        let dockerfile = format!(
            "FROM scratch\nCOPY hello /hello\nRUN [\"/hello\", \"--version\"]\n\
             ENV NODE_NAME={version} DRAIN=25\nENTRYPOINT {}\n",
            json!(entrypoint)
        );
        fs::write(folder(cluster, "clone").join("Dockerfile"), dockerfile)?;
        for command in [
            "add --all".to_owned(),
            format!("-c user.name=Jane -c user.email=jane@example.com commit -m {version}"),
            format!("push ../app.git HEAD:refs/heads/{branch}"),
        ] {
            git(cluster, "clone", &command)?;
        }
        Ok(git(cluster, "clone", "rev-parse HEAD")?.trim().to_owned())
    }

    /// Sends `body` to a member with the hook's script, and returns the run of the response.
    pub(super) fn deliver(&self, cluster: &Cluster, member: Host, body: &str) -> Result<Value> {
        send_to(cluster, member)?;
        let response = run(cluster, "app.git", &["hooks/deliver", body])?;
        Ok(serde_json::from_str::<Value>(&response)?["run"].take())
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        // An error means that it has ended already.
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

fn send_to(cluster: &Cluster, member: Host) -> Result<()> {
    let member = address(member).context("a member has an address")?;
    let url = format!("config fairlead.url https://{member}:6443/hooks/pipeline/push");
    git(cluster, "app.git", &url).map(drop)
}

fn folder(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.layout().folder().join("git").join(name)
}

fn git(cluster: &Cluster, name: &str, arguments: &str) -> Result<String> {
    let command: Vec<_> = ["git"].into_iter().chain(arguments.split(' ')).collect();
    run(cluster, name, &command)
}

/// Runs a command in the folder `name`, without this machine's proxy and its user's settings for git.
fn run(cluster: &Cluster, name: &str, command: &[&str]) -> Result<String> {
    let change = format!("--chdir={}", folder(cluster, name).display());
    let clean = ["--ignore-environment", &change, "PATH=/usr/bin"];
    cluster.exec(Host::Client, "env", &[&clean[..], command].concat())
}
