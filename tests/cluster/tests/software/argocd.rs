//! Argo CD with the settings of `docs/tasks/applications/deploy-with-argo-cd-or-flux.md`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Scenario, Step, check_responses};
use serde_json::Value;
use testbed::Progress;
use testbed::cluster::{Cluster, Host, Spec};

use super::{deadline, file, image_with, import, install, wait};

#[test]
#[ignore = "needs Argo CD: cargo xtask test --long software"]
fn keeps_an_application_as_git_has_it() {
    Scenario::new(Spec::named("argocd").nodes(1), STEPS).run();
}

const STEPS: &[Step] = &[
    Step::needed("starts", start),
    Step::needed("objects_in_the_wrong_order_become_healthy", sync),
    Step::new("drift_is_healed", heal),
    Step::new("sleeping_service_stays_synced_and_asleep", sleep),
    Step::new("deleted_application_leaves_nothing", delete),
];

fn start(cluster: &mut Cluster) -> Result<()> {
    let image = image_with(cluster, "argocd")?;
    for (program, name) in [
        ("/usr/bin/sh", "sh"),
        ("/usr/bin/git", "git"),
        ("/usr/lib/git-core/git-daemon", "git-daemon"),
        // The server is the same program under another name.
        ("/usr/bin/redis-check-rdb", "redis-server"),
    ] {
        image.add_program(Path::new(program), name)?;
    }
    import(cluster, &image, "argocd", "argocd")?;
    install(cluster, "argocd")?;

    let kubectl = cluster.kubectl()?;
    let source = format!("configmap source --from-file {}", file("store.yaml"));
    kubectl.ok(&format!("-n argocd create {source}"))?;
    let page = fs::read_to_string(
        cluster
            .workspace()
            .root()
            .join("docs/tasks/applications/deploy-with-argo-cd-or-flux.md"),
    )?;
    let mut blocks = page.split("```").filter_map(|it| it.strip_prefix("yaml"));
    let health_check = blocks.find(|block| block.contains("health.lua"));
    let patch = "-n argocd patch configmap argocd-cm --patch-file /dev/stdin";
    let patched = kubectl.run_with(patch, health_check.context("the page has no check")?)?;
    ensure!(patched.success, "{}", patched.stderr);
    let available = "--for=condition=Available deployments --all";
    wait(cluster, "argocd", available)
}

/// Has Argo CD compare anew, until the Application is synced and healthy. Returns its status.
fn settled(cluster: &Cluster) -> Result<Value> {
    const REFRESH: &str = "argocd.argoproj.io/refresh";
    let kubectl = cluster.kubectl()?;
    let refresh = format!("-n argocd annotate --overwrite application store {REFRESH}=hard");
    kubectl.ok(&refresh)?;
    cluster.wait_for(deadline(), "a synced and healthy Application", || {
        let application = kubectl.json("-n argocd get application store -o json")?;
        let status = &application["status"];
        let is_settled = application["metadata"]["annotations"][REFRESH].is_null()
            && application["operation"].is_null()
            && status["operationState"]["phase"] == "Succeeded"
            && status["sync"]["status"] == "Synced"
            && status["health"]["status"] == "Healthy";
        ensure!(is_settled, "{status:#}");
        Ok(Some(status.clone()))
    })
}

fn vip(cluster: &Cluster) -> Result<String> {
    let published = cluster.wait_published("store", "web", &Progress::quiet())?;
    Ok(published.vip)
}

fn sync(cluster: &mut Cluster) -> Result<()> {
    let apply = format!("-n argocd apply -f {}", file("application.yaml"));
    cluster.kubectl()?.ok(&apply)?;
    let status = settled(cluster)?;
    // Without the health check, our kinds would have no health at all.
    let resources = status["resources"].as_array().context("it has resources")?;
    let own = resources
        .iter()
        .filter(|it| it["group"] == "net.fairlead.io");
    let healths = Vec::from_iter(own.map(|it| it["health"]["status"].as_str()));
    ensure!(healths == [Some("Healthy"); 2], "{status:#}");
    let requests = format!("{}:80 --requests 50", vip(cluster)?);
    check_responses(&cluster.traffic(Host::Client, &requests)?, 50, 2)
}

fn heal(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("-n store scale deployment web --replicas=3")?;
    let two = "--for=jsonpath={.spec.replicas}=2 deployment/web";
    wait(cluster, "store", two)?;
    kubectl.ok(r#"patch vpc store --type merge -p {"spec":{"cidrs":["10.40.0.0/15"]}}"#)?;
    let range = "--for=jsonpath={.spec.cidrs[0]}=10.40.0.0/16 vpc/store";
    wait(cluster, "store", range)?;
    settled(cluster).map(drop)
}

fn sleep(cluster: &mut Cluster) -> Result<()> {
    let (kubectl, vip) = (cluster.kubectl()?, vip(cluster)?);
    let before = settled(cluster)?;
    kubectl.ok("-n store annotate service web net.fairlead.io/sleep-after=5s")?;
    cluster.wait_gone("pods -n store", deadline())?;
    let generation = "-n store get deployment web -o jsonpath={.metadata.generation}";
    let asleep = kubectl.ok(generation)?;
    let after = settled(cluster)?;
    ensure!(
        after["operationState"] == before["operationState"],
        "Argo CD has synced again: {after:#}"
    );

    kubectl.ok(r#"-n argocd patch application store --type merge -p {"operation":{"sync":{}}}"#)?;
    settled(cluster)?;
    ensure!(kubectl.ok(generation)? == asleep, "the sync has woken it");
    let request = format!("{vip}:80 --requests 1 --timeout 60");
    check_responses(&cluster.traffic(Host::Client, &request)?, 1, 1)?;
    settled(cluster).map(drop)
}

fn delete(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("-n argocd delete application store --wait=false")?;
    cluster.wait_gone("applications -n argocd", deadline())?;
    let left = kubectl.ok("get --ignore-not-found namespace/store subnet/front vpc/store")?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}
