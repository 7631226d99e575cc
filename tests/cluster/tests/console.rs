//! The console in Chromium. The browser's tests are in `console/`; this gives them a cluster.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Scenario, Step, check_contains};
use serde_json::Value;
use testbed::Progress;
use testbed::cluster::{Cluster, Host, Spec};

#[test]
fn console_works_in_a_browser() {
    Scenario::new(Spec::named("console").controls(1).nodes(2), STEPS).run();
}

const STEPS: &[Step] = &[
    Step {
        name: "link_of_netctl_leads_to_the_embedded_pages",
        check: pages,
    },
    Step {
        name: "browser_tests_pass",
        check: browser,
    },
];

fn pages(cluster: &mut Cluster) -> Result<()> {
    let (link, authority) = (link(cluster)?, data(cluster).join("pki/ca.pem"));
    let authority = authority.to_string_lossy();
    let curl = [
        "--compressed",
        "--fail",
        "-sSi",
        "--cacert",
        &authority,
        &link,
    ];
    let page = run(cluster, "curl", &curl, &[])?;
    check_contains(
        &page,
        &[
            "content-security-policy: default-src 'none'",
            "/console/assets/",
        ],
    )
}

fn browser(cluster: &mut Cluster) -> Result<()> {
    let folder = cluster.workspace().root().join("console");
    ensure!(
        folder.join("node_modules").exists(),
        "the console's packages are missing: run `cargo xtask console`"
    );
    cluster.apply_hello(&Progress::start())?;
    let link = link(cluster)?;
    let (url, _) = link
        .split_once("sign-in")
        .context("the link names the sign-in page")?;
    let npm = ["--prefix", &folder.to_string_lossy(), "run", "e2e"];
    println!("{}", run(cluster, "npm", &npm, &[("CONSOLE_URL", url)])?);
    Ok(())
}

fn link(cluster: &Cluster) -> Result<String> {
    let printed = run(cluster, "netctl", &["console", "-o", "json"], &[])?;
    let printed: Value = serde_json::from_str(&printed)?;
    Ok(printed["url"].as_str().context("a url")?.to_owned())
}

fn data(cluster: &Cluster) -> PathBuf {
    cluster.layout().data(Host::Control(1))
}

/// Runs a program on the client's host, which reaches the API and the VIPs. Chromium also fails its requests when a
/// link of its host changes, as this machine's may.
fn run(
    cluster: &Cluster,
    program: &str,
    arguments: &[&str],
    variables: &[(&str, &str)],
) -> Result<String> {
    let launch = cluster.launch(Host::Client, program)?;
    let mut command = launch.arguments(arguments).command()?;
    command
        .env("PATH", cluster.workspace().search_path()?)
        .env("KUBECONFIG", data(cluster).join("admin.kubeconfig"))
        .envs(variables.iter().copied());
    for name in ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"] {
        command.env_remove(name);
    }
    let done = command.output().with_context(|| format!("run {program}"))?;
    let [printed, errors] = [&done.stdout, &done.stderr].map(|text| String::from_utf8_lossy(text));
    ensure!(done.status.success(), "{program}: {printed}\n{errors}");
    Ok(printed.into_owned())
}
