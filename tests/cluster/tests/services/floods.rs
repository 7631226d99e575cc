//! Lists of sources and rate limits, as a user sets them with kubectl and netctl.

use std::fs;
use std::net::Ipv6Addr;

use anyhow::Result;
use cluster_tests::{check_contains, hello_vip, netctl, netctl_json};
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
    check_contains(&load("")?, &["writes 1"])?;
    everybody_answers(cluster)?;
    annotate("block-lists-")?;

    annotate("rate-limit=connections=1")?;
    wait_for_drops(cluster, "ConnectionRateExceeded")?;
    annotate("rate-limit-")?;
    everybody_answers(cluster)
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
