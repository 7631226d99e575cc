//! A rented server, and the two tutorials that continue on it.

use std::fs;

use anyhow::Result;
use cluster_tests::Machine;
use testbed::{Deadline, Tutorial, cluster::KUBECTL_OLD, skip_without_root};

use super::{Desk, save};

/// The server reaches no registry, so the example's program stands in for the pages' images, at their ports.
const IMAGES: &str = "
    mkdir image; mv hello image
    pack() { netctl image pack image -t $1 --entrypoint /hello --env PORT=$2 --archive $3.tar; }
    pack nginx:1.29 80 nginx; pack registry.example/shop:1.0 8080 old; pack registry.example/shop:1.1 8080 new
    for archive in nginx old new; do netctl --socket /var/lib/fairlead/agent/agent.sock image import $archive.tar; done";

/// Starts Kubernetes' control plane, and writes `old.kubeconfig`.
const KUBERNETES: &str = include_str!("../../../kubernetes/tests/moving/control-plane.sh");

#[test]
#[ignore = "needs Kubernetes' programs: cargo xtask test --long tutorials"]
fn one_server_gets_https_and_an_application_from_k3s() -> Result<()> {
    if skip_without_root() {
        return Ok(());
    }
    let mut desk = Desk::new("203.0.113")?;
    let server = desk.boot("server", 7)?;
    install(&desk, &server)?;
    let kubeconfig = server.run("cat .kube/config")?;
    fs::write(desk.home.path().join("new.kubeconfig"), kubeconfig)?;
    https(&mut desk, &server)?;
    leave_k3s(&mut desk)
}

fn install(desk: &Desk, server: &Machine) -> Result<()> {
    let mut page = Tutorial::read(&desk.workspace, "one-server")?;
    let on_server = |script: &str| server.run(script);
    // The script would install this version from Debian 12's mirrors.
    server.put(&desk.workspace.tools().join(KUBECTL_OLD), "/root")?;
    server.run(&format!("mv {KUBECTL_OLD} /usr/local/bin/kubectl"))?;
    page.run("sh release", on_server)?;
    page.run("kubectl get nodes", on_server)?;
    server.put(&desk.workspace.hello_program(), "/root")?;
    server.run(IMAGES)?;
    page.run("kubectl create", on_server)?;
    page.run("kubectl -n kube-system patch", on_server)?;
    page.repeat("curl", |script| desk.shell(script))?;
    page.finish()
}

fn https(desk: &mut Desk, server: &Machine) -> Result<()> {
    let mut page = Tutorial::read(&desk.workspace, "https")?;
    let on_server = |script: &str| server.run(script);
    desk.serve(None, include_str!("issuer.sh"))?;
    let trust = || desk.shell(include_str!("trust.sh")).map(Some);
    Deadline::seconds(60).wait_for("the issuer answers", trust)?;

    save(server, "shop.yaml", &page.file("apiVersion")?)?;
    page.run("kubectl apply", on_server)?;
    page.repeat("kubectl get secret", on_server)?;
    page.repeat("curl", |script| desk.shell(script))?;
    page.run("kubectl set image", on_server)?;
    page.run("curl", |script| desk.shell(script))?;
    page.finish()
}

fn leave_k3s(desk: &mut Desk) -> Result<()> {
    let mut page = Tutorial::read(&desk.workspace, "leaving-k3s")?;
    desk.serve(None, KUBERNETES)?;
    let at_desk = |script: &str| desk.shell(script);
    fs::write(desk.home.path().join("k3s.yaml"), include_str!("k3s.yaml"))?;
    let fill = "export KUBECONFIG=old.kubeconfig; kubectl apply -f k3s.yaml; kubectl -n blog get configmap kube-root-ca.crt";
    Deadline::seconds(180).wait_for("the old cluster's objects", || at_desk(fill).map(Some))?;

    page.run("umask", at_desk)?;
    page.run("kubectl --kubeconfig new", at_desk)?;
    page.repeat("curl", at_desk)?;
    page.run("kubectl --kubeconfig old", at_desk)?;
    page.finish()
}
