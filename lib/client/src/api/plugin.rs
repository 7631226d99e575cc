//! Runs a credential plugin, by the protocol `client.authentication.k8s.io`.

use std::{
    io::{self, IsTerminal},
    process::Stdio,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use fairlead_pki::Leaf;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::{process::Command, sync::Mutex};

use crate::{Profile, profile::Exec};

const V1: &str = "client.authentication.k8s.io/v1";
const V1BETA1: &str = "client.authentication.k8s.io/v1beta1";
/// The extension of a cluster that its plugins get as `config`.
const EXTENSION: &str = "client.authentication.k8s.io/exec";

pub(super) struct Plugin {
    exec: Exec,
    is_interactive: bool,
    /// The ExecCredential that the plugin finds in its environment.
    request: String,
    /// Locked while the plugin runs, so that concurrent requests cause one login.
    issued: Mutex<Option<Issued>>,
}

#[derive(Clone)]
struct Issued {
    token: Option<String>,
    leaf: Option<Leaf>,
    expiry: Option<Timestamp>,
}

impl Plugin {
    pub(super) fn new(exec: Exec, profile: &Profile) -> Result<Self, String> {
        if ![V1, V1BETA1].contains(&exec.api_version.as_str()) {
            return Err(format!("exec.apiVersion must be {V1} or {V1BETA1}"));
        }
        let has_terminal = io::stdin().is_terminal();
        let is_interactive = match exec.interactive_mode.as_str() {
            "Never" => false,
            "" | "IfAvailable" => has_terminal,
            "Always" if has_terminal => true,
            "Always" => return Err("exec.interactiveMode is Always: use a terminal".to_owned()),
            _ => return Err("exec.interactiveMode must be Never, IfAvailable or Always".to_owned()),
        };
        let mut spec = json!({"interactive": is_interactive});
        if exec.provide_cluster_info {
            spec["cluster"] = cluster_info(profile);
        }
        let request =
            json!({"kind": "ExecCredential", "apiVersion": exec.api_version, "spec": spec});
        Ok(Self {
            exec,
            is_interactive,
            request: request.to_string(),
            issued: Mutex::default(),
        })
    }

    /// A token, a certificate, or both. They are kept until they expire.
    pub(super) async fn credentials(&self) -> Result<(Option<String>, Option<Leaf>), String> {
        let mut kept = self.issued.lock().await;
        let is_valid = |issued: &Issued| issued.expiry.is_none_or(|end| Timestamp::now() < end);
        let issued = match kept.take().filter(is_valid) {
            Some(issued) => issued,
            None => self
                .run()
                .await
                .map_err(|why| format!("the plugin {} {why}", self.exec.command.display()))?,
        };
        *kept = Some(issued.clone());
        Ok((issued.token, issued.leaf))
    }

    pub(super) async fn forget(&self) {
        *self.issued.lock().await = None;
    }

    /// The error continues a sentence about the plugin.
    async fn run(&self) -> Result<Issued, String> {
        let exec = &self.exec;
        let variables = exec.env.iter();
        let variables = variables.map(|one| (&one.name, one.value.as_deref().unwrap_or_default()));
        let child = Command::new(&exec.command)
            .args(&exec.args)
            .envs(variables)
            .env("KUBERNETES_EXEC_INFO", &self.request)
            .stdin(if self.is_interactive {
                Stdio::inherit()
            } else {
                Stdio::null()
            })
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        let child = child.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                let text = format!("is not installed\n{}", exec.install_hint);
                text.trim_end().to_owned()
            }
            _ => format!("cannot start: {error}"),
        })?;
        let output = child.wait_with_output().await;
        let output = output.map_err(|error| format!("cannot be read: {error}"))?;
        if !output.status.success() {
            return Err(format!("failed ({})", output.status));
        }
        parse(&output.stdout, &exec.api_version)
    }
}

/// No error repeats the output, which may hold a secret.
fn parse(output: &[u8], version: &str) -> Result<Issued, String> {
    let yaml = || serde_saphyr::from_str(str::from_utf8(output).ok()?).ok();
    let reply: Option<Value> = serde_json::from_slice(output).ok().or_else(yaml);
    let reply = reply
        .filter(|reply| reply["apiVersion"] == version && reply["kind"] == "ExecCredential")
        .ok_or_else(|| format!("printed no ExecCredential of {version}"))?;
    let text = |field: &str| {
        let text = reply["status"][field].as_str();
        text.filter(|text| !text.is_empty()).map(str::to_owned)
    };
    let token = text("token");
    let leaf = match (text("clientCertificateData"), text("clientKeyData")) {
        (Some(certificate_pem), Some(key_pem)) => Some(Leaf {
            certificate_pem,
            key_pem,
        }),
        (None, None) if token.is_some() => None,
        _ => return Err("must print a token, or a certificate with its key".to_owned()),
    };
    let expiry = text("expirationTimestamp").map(|text| text.parse::<Timestamp>());
    let expiry = expiry.transpose();
    Ok(Issued {
        token,
        leaf,
        expiry: expiry.map_err(|_| "printed an expirationTimestamp that is not RFC 3339")?,
    })
}

fn cluster_info(profile: &Profile) -> Value {
    let cluster = &profile.cluster;
    let authority = profile.authority_pem.as_deref().unwrap_or_default();
    let config = cluster.extensions.iter().find(|one| one.name == EXTENSION);
    let mut info = json!({
        "server": cluster.server,
        "tls-server-name": cluster.tls_server_name,
        "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
        "certificate-authority-data": STANDARD.encode(authority),
        "proxy-url": cluster.proxy_url,
        "disable-compression": cluster.disable_compression,
        "config": config.map(|one| &one.value),
    });
    if let Some(fields) = info.as_object_mut() {
        fields.retain(|_, value| *value != "" && value.as_bool() != Some(false));
    }
    info
}
