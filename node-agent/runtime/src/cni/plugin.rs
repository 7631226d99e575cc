//! This program as a CNI plugin.

use std::env;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::{Value, json};

use super::{Add, PLUGIN, VERSIONS, result};

/// The specification's code for "try again later".
const TRY_AGAIN: u32 = 11;

/// Whether a runtime has started this process as a plugin.
pub fn is_cni_call() -> bool {
    env::args_os().len() == 1 && env::var_os("CNI_COMMAND").is_some()
}

/// Answers one call, and returns the exit code.
pub fn cni_main() -> i32 {
    let config: Value = serde_json::from_reader(io::stdin()).unwrap_or_default();
    let version = config["cniVersion"].as_str().unwrap_or(VERSIONS[3]);
    let response = match variable("CNI_COMMAND").as_str() {
        "VERSION" => Ok(json!({"cniVersion": version, "supportedVersions": VERSIONS})),
        "ADD" if config["type"] == PLUGIN => add(&config, version),
        // As `loopback`, which containerd insists on. The agent raises that interface.
        "ADD" => Ok(json!({"cniVersion": version})),
        // The agent disconnects a pod when it has stopped the sandbox.
        _ => return 0,
    };
    let code = i32::from(response.is_err());
    println!(
        "{}",
        response
            .unwrap_or_else(|why| json!({"cniVersion": version, "code": TRY_AGAIN, "msg": why}))
    );
    code
}

fn add(config: &Value, version: &str) -> Result<Value, String> {
    let socket = config["socket"]
        .as_str()
        .ok_or("the plugin's configuration lacks the field socket")?;
    let arguments = variable("CNI_ARGS");
    let uid = arguments
        .split(';')
        .find_map(|pair| pair.strip_prefix("K8S_POD_UID="));
    let request = Add {
        uid: uid
            .ok_or("CNI_ARGS lacks K8S_POD_UID: this plugin connects pods only")?
            .to_owned(),
        netns: variable("CNI_NETNS").into(),
    };
    let response = call_agent(Path::new(socket), &request);
    let addresses =
        response.map_err(|error| format!("no agent answers at {socket}: {error}"))??;
    Ok(result(version, &request.netns, &addresses))
}

fn call_agent(socket: &Path, request: &Add) -> io::Result<Result<Vec<IpAddr>, String>> {
    let mut stream = UnixStream::connect(socket)?;
    writeln!(stream, "{}", serde_json::to_string(request)?)?;
    Ok(serde_json::from_reader(stream)?)
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
