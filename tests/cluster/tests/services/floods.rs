//! Lists of sources, rate limits and SYN cookies, as a user sets them with kubectl and netctl.

use std::fs;
use std::net::Ipv6Addr;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::{
    check_clients_own_address, check_contains, check_responses, hello_vip, netctl, netctl_json,
};
use testbed::Deadline;
use testbed::cluster::{CLIENT, Cluster, Host};

use super::{SERVICE, everybody_answers, reset};

pub(super) fn client_is_stopped(cluster: &mut Cluster) -> Result<()> {
    reset(cluster)?;
    let file = tempfile::NamedTempFile::new()?;
    let load = |last: &str| {
        let others = (0..testbed::by_suite(12_000, 100_000)).map(|number: u128| {
            format!(
                "{}/64\n",
                Ipv6Addr::from_bits(0x2001_0db8_8000_u128 << 80 | number << 65)
            )
        });
        fs::write(file.path(), others.collect::<String>() + last)?;
        netctl(
            cluster,
            &format!("prefixes load spam {}", file.path().display()),
        )
    };
    let annotate = |change: &str| {
        let command = format!("annotate {SERVICE} net.fairlead.io/{change}");
        cluster.kubectl()?.ok(&command)
    };
    load(&CLIENT.to_string())?;
    check_contains(
        &netctl(cluster, &format!("prefixes find {CLIENT}"))?,
        &[&format!("spam {CLIENT}/32")],
    )?;
    annotate("block-lists=spam")?;
    wait_for_drops(cluster, "SourceBlocked")?;
    check_contains(
        &netctl(cluster, "service show hello/hello")?,
        &["blocks the sources in spam"],
    )?;
    check_contains(&load("")?, &["writes 1"])?;
    everybody_answers(cluster)?;
    annotate("block-lists-")?;

    annotate("rate-limit=connections=1")?;
    wait_for_drops(cluster, "ConnectionRateExceeded")?;
    annotate("rate-limit-")?;
    everybody_answers(cluster)
}

pub(super) fn cookies_open_connections(cluster: &mut Cluster) -> Result<()> {
    reset(cluster)?;
    let annotate = |object: &str, change: &str| {
        let command = format!("annotate {object} net.fairlead.io/syn-cookies{change}");
        cluster.kubectl()?.ok(&command)
    };
    let Err(refusal) = annotate("nodes --all", "=auto") else {
        bail!("a Node asked for cookies for all Services");
    };
    check_contains(&format!("{refusal:#}"), &["annotate each Service"])?;

    let sent_before = sent_cookies(cluster)?;
    annotate(SERVICE, "=always")?;
    let arguments = format!("{}:80 --requests 90 --timeout 1", hello_vip(cluster)?);
    cluster.wait_for(
        Deadline::seconds(90),
        "cookies, or the reason for none",
        || {
            let before = accepted_cookies(cluster)?;
            let report = cluster.traffic(Host::Client, &arguments)?;
            if report.ok == 90 && accepted_cookies(cluster)? >= before + 90 {
                check_responses(&report, 90, 3)?;
                let sent = sent_cookies(cluster)?;
                ensure!(sent >= sent_before + 90, "{sent_before} became {sent}");
                return check_clients_own_address(&report).map(Some);
            }
            let nodes = cluster.kubectl()?.ok("get nodes -o json")?;
            Ok((has_old_kernel()? && nodes.contains("gets no SYN cookies")).then_some(()))
        },
    )?;
    everybody_answers(cluster)?;
    annotate(SERVICE, "-")?;
    everybody_answers(cluster)
}

fn accepted_cookies(cluster: &Cluster) -> Result<u64> {
    let counters = netctl_json(cluster, "counter")?;
    let rows = counters.as_array().into_iter().flatten();
    let accepted = rows.filter(|row| row["counter"] == "CookieAccepted");
    Ok(accepted.filter_map(|row| row["count"].as_u64()).sum())
}

/// The sum over the nodes' pages for Prometheus.
fn sent_cookies(cluster: &Cluster) -> Result<u64> {
    let series = r#"fairlead_packet_events_total{event="CookieSent"} "#;
    let kubectl = cluster.kubectl()?;
    let mut sum = 0;
    for node in cluster.spec().node_hosts() {
        let page = kubectl.ok(&format!("get --raw /api/v1/nodes/{node}/proxy/metrics"))?;
        let count = page.lines().find_map(|line| line.strip_prefix(series));
        sum += count.context("CookieSent is missing")?.parse::<u64>()?;
    }
    Ok(sum)
}

/// Whether this machine runs a Linux before 6.9.
fn has_old_kernel() -> Result<bool> {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let numbers = release
        .split(['.', '-'])
        .map_while(|text| text.parse::<u32>().ok());
    Ok(numbers.lt([6, 9]))
}

/// Sends requests until the example has drops for this reason.
fn wait_for_drops(cluster: &Cluster, reason: &str) -> Result<()> {
    let arguments = format!("{}:80 --requests 3 --timeout 1", hello_vip(cluster)?);
    cluster.wait_for(Deadline::seconds(90), reason, || {
        cluster.traffic(Host::Client, &arguments)?;
        let drops = netctl_json(cluster, "drop ls")?;
        let mut drops = drops.as_array().into_iter().flatten();
        let is_found =
            drops.any(|drop| drop["reason"] == reason && drop["service"] == "hello/hello:http");
        Ok(is_found.then_some(()))
    })
}
