//! Installs the plugin, and connects the network namespaces that it brings.

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;
use std::sync::Arc;

use fairlead_files::{Survives, remove_file_if_any, write_atomically};
use nix::mount::{MsFlags, mount};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use super::{Add, PLUGIN, VERSIONS, find_list};
use crate::{Config, PodNetwork};

const SOCKET: &str = "cni.sock";
/// containerd requires the second plugin.
const LINKS: [&str; 2] = [PLUGIN, "loopback"];
const LIST: &str = "10-fairlead.conflist";

/// Links the plugin into its directory, writes a list unless the administrator has one, and listens.
pub fn install(config: &Config) -> io::Result<UnixListener> {
    let (lists, programs) = (&config.settings.cni_conf_dir, &config.settings.cni_bin_dir);
    let (program, socket) = (
        fs::canonicalize(&config.shim_command[0])?,
        config.run_dir.join(SOCKET),
    );
    let listener = UnixListener::from_std(fairlead_config::bind_private(&socket)?)?;
    fs::create_dir_all(programs)?;
    for name in LINKS {
        let link = programs.join(name);
        if name == PLUGIN || !link.exists() {
            remove_file_if_any(&link)?;
            symlink(&program, link)?;
        }
    }
    if find_list(lists).map_err(io::Error::other)?.is_none() {
        fs::create_dir_all(lists)?;
        write_atomically(
            &lists.join(LIST),
            own_list(config).as_bytes(),
            Survives::ProcessCrash,
        )?;
    }
    Ok(listener)
}

/// Removes what [`install`] has made. A list that the administrator has written or changed stays, and so does
/// another program of a link's name.
pub fn uninstall(config: &Config) -> io::Result<()> {
    let list = config.settings.cni_conf_dir.join(LIST);
    if fs::read_to_string(&list).is_ok_and(|text| text == own_list(config)) {
        remove_file_if_any(&list)?;
    }
    let [own, loopback] = LINKS.map(|name| config.settings.cni_bin_dir.join(name));
    // Another node of this machine may have the same directory, so only a node with runtimes removes links.
    if let Ok(program) = fs::read_link(&own)
        && !config.runtimes.is_empty()
    {
        if fs::read_link(&loopback).is_ok_and(|target| target == program) {
            remove_file_if_any(&loopback)?;
        }
        remove_file_if_any(&own)?;
    }
    remove_file_if_any(&config.run_dir.join(SOCKET))
}

fn own_list(config: &Config) -> String {
    let socket = config.run_dir.join(SOCKET);
    let list = json!({"cniVersion": VERSIONS[3], "name": PLUGIN, "plugins": [{"type": PLUGIN, "socket": socket}]});
    format!("{list:#}\n")
}

/// Serves the plugin's calls until it is dropped.
pub async fn serve(listener: UnixListener, config: Arc<Config>, network: Arc<dyn PodNetwork>) {
    let mut calls = JoinSet::new();
    loop {
        while calls.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) => {
                drop(calls.spawn(respond(stream, Arc::clone(&config), Arc::clone(&network))))
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a call of the CNI plugin");
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
        }
    }
}

async fn respond(
    mut stream: UnixStream,
    config: Arc<Config>,
    network: Arc<dyn PodNetwork>,
) -> io::Result<()> {
    let mut line = String::new();
    BufReader::new(&mut stream).read_line(&mut line).await?;
    let connected = connect(&serde_json::from_str(&line)?, &config, &*network).await;
    stream.write_all(&serde_json::to_vec(&connected)?).await
}

/// Pins the runtime's namespace where the embedded runtime has its own. From there on, all pods are alike.
async fn connect(
    Add { uid, netns }: &Add,
    config: &Config,
    network: &dyn PodNetwork,
) -> Result<Vec<IpAddr>, String> {
    if uid.is_empty() || uid.contains(['/', '.']) || !config.pod_run_dir(uid).is_dir() {
        return Err(format!("pod {uid:?} is not on this node"));
    }
    let own = config.pod_netns(uid);
    let identity = |path: &Path| {
        fs::metadata(path)
            .map(|found| (found.dev(), found.ino()))
            .ok()
    };
    if identity(&own).is_none() || identity(&own) != identity(netns) {
        network
            .detach(uid, &own)
            .await
            .map_err(|error| error.to_string())?;
        let pinned = File::create(&own).and_then(|_| {
            Ok(mount(
                Some(netns),
                &own,
                None::<&str>,
                MsFlags::MS_BIND,
                None::<&str>,
            )?)
        });
        pinned.map_err(|error| format!("cannot use the namespace {}: {error}", netns.display()))?;
    }
    network
        .attach(uid, &own)
        .await
        .map_err(|error| error.to_string())
}
