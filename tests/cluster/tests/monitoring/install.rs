//! Installs `deploy/monitoring` with Debian's programs and short intervals.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Result, ensure};
use cluster_tests::Image;
use serde_json::json;
use testbed::Workspace;
use testbed::cluster::{CLIENT, Cluster};

use super::{HOME, WEBHOOK_PORT};

pub(super) fn manifests(workspace: &Workspace) -> PathBuf {
    workspace.root().join("deploy/monitoring")
}

/// The folder `/usr` of Debian's packages.
pub(super) fn debian(workspace: &Workspace) -> PathBuf {
    workspace.target().join("tools/prometheus/usr")
}

pub(super) fn install(cluster: &mut Cluster) -> Result<()> {
    let debian = debian(cluster.workspace());
    for (name, program) in [
        ("prometheus", "prometheus"),
        ("alertmanager", "prometheus-alertmanager"),
    ] {
        let image = Image::empty()?;
        image.add_program(&debian.join("bin").join(program), name)?;
        // Debian's programs read their templates from there.
        let shared = debian.join("share/prometheus");
        image.add(&shared, Path::new("/usr/share/prometheus"))?;
        image.import(cluster, &format!("prom/{name}:debian"), name, [HOME])?;
    }
    let folder = tempfile::tempdir()?;
    write_overlay(&manifests(cluster.workspace()), folder.path())?;
    let kubectl = cluster.kubectl()?;
    let applied = kubectl.run(&format!("apply -k {}", folder.path().display()))?;
    // Pod Security warns of a template that it would refuse, so this checks Grafana's too.
    let is_clean = applied.success && !applied.stderr.contains("PodSecurity");
    ensure!(is_clean, "{}", applied.stderr);
    for name in ["prometheus", "alertmanager"] {
        kubectl.ok(&format!(
            "-n monitoring rollout status deployment/{name} --timeout=120s"
        ))?;
    }
    Ok(())
}

fn write_overlay(base: &Path, folder: &Path) -> Result<()> {
    symlink(base, folder.join("base"))?;
    let changed = |file: &str, changes: &[(&str, &str)]| {
        let mut text = fs::read_to_string(base.join(file))?;
        for &(old, new) in changes {
            ensure!(text.contains(old), "{file} lacks {old:?}");
            text = text.replace(old, new);
        }
        anyhow::Ok(text)
    };
    let prometheus = changed("prometheus/prometheus.yaml", &[("l: 30s", "l: 3s")])?;
    let rules = changed("prometheus/fairlead.rules.yaml", &[("for: 3m", "for: 0s")])?;
    let webhook = format!("webhook_configs: [{{url: \"http://{CLIENT}:{WEBHOOK_PORT}/\"}}] #");
    let changes = [
        ("# webhook_configs:", webhook.as_str()),
        ("group_wait: 30s", "group_wait: 1s"),
        ("group_interval: 5m", "group_interval: 2s"),
    ];
    let alertmanager = changed("alertmanager/alertmanager.yaml", &changes)?;
    let more = env::var_os("MONITORING_RULES").map(fs::read_to_string);
    let more = more.transpose()?.unwrap_or_else(|| "groups: []".to_owned());
    // Others' dashboards show quotas and limits.
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "all", "namespace": "monitoring"},
        "spec": {"hard": {"requests.cpu": "1", "requests.memory": "2Gi", "limits.cpu": "8", "limits.memory": "4Gi"}},
    });
    for (name, text) in [
        ("kustomization.yaml", include_str!("overlay.yaml").into()),
        ("prometheus.yaml", prometheus),
        ("fairlead.rules.yaml", rules),
        ("more.rules.yaml", more),
        ("alertmanager.yaml", alertmanager),
        ("quota.yaml", quota.to_string()),
    ] {
        fs::write(folder.join(name), text)?;
    }
    Ok(())
}
