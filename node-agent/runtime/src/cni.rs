//! The Container Network Interface, in both directions.
//!
//! A runtime of the CRI calls this program as its plugin (`plugin`), which passes the call to the agent
//! ([`server`]). For the embedded runtime, the agent calls the plugins that follow ours in the list (`chain`).
//! For any runtime, it calls the plugins of a pod's secondary networks ([`attachments`]).

pub mod attachments;
mod capabilities;
pub(crate) mod chain;
mod plugin;
pub mod server;

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Config;

pub use plugin::{cni_main, is_cni_call};

/// The `type` of our plugin.
const PLUGIN: &str = "fairlead";
const VERSIONS: [&str; 4] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0"];
/// The pod's end of its link.
const INTERFACE: &str = "eth0";

/// What the plugin asks of the agent, as one line of JSON. The response is a `Result<Vec<IpAddr>, String>`.
#[derive(Serialize, Deserialize)]
struct Add {
    uid: String,
    netns: PathBuf,
}

/// Runs DEL for all plugins that the agent has called for a pod.
pub async fn delete(config: &Config, uid: &str) {
    chain::delete(config, uid).await;
    attachments::delete(config, uid).await;
}

/// The result of an ADD, in the form of `version`.
fn result(version: &str, netns: &Path, addresses: &[IpAddr]) -> Value {
    let ips = addresses.iter().map(|address| {
        let (family, length) = if address.is_ipv4() {
            ("4", 32)
        } else {
            ("6", 128)
        };
        let mut ip = json!({"address": format!("{address}/{length}"), "interface": 0});
        if version.starts_with("0.") {
            ip["version"] = family.into();
        }
        ip
    });
    json!({
        "cniVersion": version,
        "interfaces": [{"name": INTERFACE, "sandbox": netns}],
        "ips": Vec::from_iter(ips),
    })
}

/// The first list in `dir` that begins with our plugin. Lists of other networks are not ours to run.
fn find_list(dir: &Path) -> Result<Option<Value>, String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.retain(|path| path.extension().is_some_and(|it| it == "conflist"));
    paths.sort();
    for path in paths {
        let text = fs::read_to_string(&path).unwrap_or_default();
        match serde_json::from_str::<Value>(text.trim_start_matches('\u{feff}')) {
            Ok(list) if list["plugins"][0]["type"] == PLUGIN => return Ok(Some(list)),
            Err(error) if text.contains(PLUGIN) => {
                return Err(format!("{}: {error}", path.display()));
            }
            _ => {}
        }
    }
    Ok(None)
}
