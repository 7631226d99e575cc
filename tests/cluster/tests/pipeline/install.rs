//! The steps of "Set it up".

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use cluster_tests::Image;
use testbed::Registry;
use testbed::cluster::{CLIENT, Cluster};

use super::{NOTIFIER_PORT, REGISTRY, Repository, SECRET, state};

pub(super) fn example(cluster: &Cluster) -> PathBuf {
    cluster.workspace().root().join("deploy/examples/pipeline")
}

pub(super) fn install(cluster: &mut Cluster) -> Result<()> {
    let nodes: Vec<_> = cluster.spec().node_hosts().collect();
    let plain = format!("registries.\"{REGISTRY}\".plain_http = true");
    for &node in &nodes {
        crate::images::configure(cluster, node, REGISTRY, &plain)?;
    }
    tools(cluster)?.import(cluster, "fairlead/pipeline-tools:1", "sh", nodes)?;

    let kubectl = cluster.kubectl()?;
    kubectl.ok("create namespace pipeline")?;
    let (user, password, users) = (Registry::USER, Registry::PASSWORD, Registry::htpasswd());
    for secret in [
        format!("generic registry-users --from-literal htpasswd={users}"),
        format!(
            "docker-registry registry-login --docker-server {REGISTRY} \
             --docker-username {user} --docker-password {password}"
        ),
        format!(
            "generic source --from-literal url=git://{CLIENT}/app.git --from-literal secret={SECRET}"
        ),
        format!("generic notifier --from-literal url=http://{CLIENT}:{NOTIFIER_PORT}/"),
    ] {
        kubectl.ok(&format!("-n pipeline create secret {secret}"))?;
    }
    // A local volume reserves its whole size.
    apply(cluster, "registry.yaml", &[("10Gi", "128Mi")])?;
    for file in ["app.yaml", "push.yaml", "notifier.yaml"] {
        apply(cluster, file, &[])?;
    }
    let ready = kubectl.ok("-n pipeline rollout status deployment/registry --timeout=120s");
    ready.with_context(|| state(cluster))?;
    Repository::create(cluster)
}

/// Applies a manifest of the example, with some texts replaced.
pub(super) fn apply(cluster: &Cluster, file: &str, changes: &[(&str, &str)]) -> Result<()> {
    let mut text = fs::read_to_string(example(cluster).join(file))?;
    for &(old, new) in changes {
        ensure!(text.contains(old), "{file} lacks {old:?}");
        text = text.replace(old, new);
    }
    let applied = cluster.kubectl()?.run_with("apply -f -", &text)?;
    ensure!(applied.success, "{file}: {}", applied.stderr);
    Ok(())
}

/// The part of `tools/Dockerfile` that the manifests use.
fn tools(cluster: &Cluster) -> Result<Image> {
    let unpacked = cluster.workspace().target().join("tools/buildah");
    let image = Image::empty()?;
    image.add_program(&unpacked.join("usr/bin/buildah"), "buildah")?;
    image.add_program(&Registry::program(cluster.workspace()), "docker-registry")?;
    for name in ["git", "rm", "sh"] {
        image.add_program(&Path::new("/usr/bin").join(name), name)?;
    }
    for folder in ["etc/containers", "usr/share/containers"] {
        image.add(&unpacked.join(folder), &Path::new("/").join(folder))?;
    }
    for name in ["passwd", "group"] {
        let defaults = format!("/usr/share/base-passwd/{name}.master");
        image.add(Path::new(&defaults), &Path::new("/etc").join(name))?;
    }
    Ok(image)
}
