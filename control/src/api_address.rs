//! `fairlead-control api-address`, and `init --api-address`. They write the Service that is the
//! [address's record](fairlead_objects::api_address).

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use fairlead_api::{
    balancing::{ANNOUNCE_EXTERNAL_IPS, FORWARDING},
    codec::Codec,
};
use fairlead_apiserver::{MEMBERS_PATH, MemberList};
use fairlead_client::{Client, Error};
use fairlead_objects::api_address::{NAME, NAMESPACE, of, stored};
use fairlead_store::Store;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    DataDir,
    config::{API_PORT, Config, Layout, NODE_PORT, PEER_PORT},
    membership::consume,
    token::{RETRY_PERIOD, START_TIMEOUT, is_starting},
};

/// How often a member looks for a change. A watch would cost something at every write of any object.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Print the address.
    Show(DataDir),
    /// Set the API's address. This replaces any earlier address.
    Set {
        #[command(flatten)]
        data_dir: DataDir,
        /// An unused address of the nodes' segment, or one that is routed to the nodes.
        #[arg(value_name = "IP")]
        address: IpAddr,
    },
    /// Remove the API's address. Each member still serves the API at the member's own address.
    Remove(DataDir),
}

/// What `init` leaves for the first run.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct First {
    version: u32,
    address: IpAddr,
}

impl First {
    const VERSION: u32 = 1;
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Show(DataDir { data_dir }) => {
            let address = current(&client(&Layout::new(&data_dir))?).await?;
            let remedy =
                "the API has no address: give it one with `fairlead-control api-address set IP`";
            println!("{}", address.context(remedy)?);
        }
        Command::Set { data_dir, address } => {
            let set = set(&Layout::new(&data_dir.data_dir), address).await;
            set.with_context(|| format!("cannot give the API the address {address}"))?;
            eprintln!(
                "The nodes serve the API at this address in a moment. Put it into your kubeconfigs:\n\
                 \x20   kubectl config set-cluster fairlead --server https://{}",
                SocketAddr::new(address, API_PORT)
            );
        }
        Command::Remove(DataDir { data_dir }) => {
            match client(&Layout::new(&data_dir))?.delete(&path()).await {
                Err(error) if is_missing(&error) => eprintln!("The API has no address."),
                deleted => {
                    deleted.context("cannot remove the API's address")?;
                    eprintln!("The address is removed. Put a member's into your kubeconfigs.");
                }
            }
        }
    }
    Ok(())
}

/// The API's address, if it has one.
pub(crate) async fn current(client: &Client) -> anyhow::Result<Option<IpAddr>> {
    match client.get(&path()).await {
        Err(error) if is_missing(&error) => Ok(None),
        service => {
            let service = service.context("cannot read the API's address")?;
            Ok(of(&Codec::from_value(&service)?).first().copied())
        }
    }
}

/// The API's addresses as this member's store has them, now and later.
pub(crate) fn follow(store: Store) -> watch::Receiver<Vec<IpAddr>> {
    let (sender, receiver) = watch::channel(stored(&store.snapshot()));
    tokio::spawn(async move {
        while !sender.is_closed() {
            sleep(LOOK_AGAIN).await;
            let now = stored(&store.snapshot());
            if now != *sender.borrow() {
                sender.send_replace(now);
            }
        }
    });
    receiver
}

/// Leaves an address for [`set_first`].
pub(crate) fn save_first(layout: &Layout, address: IpAddr) -> anyhow::Result<()> {
    let version = First::VERSION;
    let file = layout.first_api_address();
    Ok(fairlead_config::save(&file, &First { version, address })?)
}

/// Sets the address that `init` was given, once. The API must be about to serve.
pub(crate) async fn set_first(layout: Layout) {
    let file = layout.first_api_address();
    let apply = async {
        let Some(first) = fairlead_config::load::<First>(&file)? else {
            return Ok(());
        };
        ensure!(
            first.version == First::VERSION,
            "{}: version",
            file.display()
        );
        let outcome = set(&layout, first.address).await;
        // Also after a failure: a later run must not undo what the operator has set since.
        consume(&file).and(outcome)
    };
    if let Err(error) = apply.await {
        tracing::warn!(
            error = format!("{error:#}"),
            "the address of `init --api-address` is not set: run `fairlead-control api-address set`"
        );
    }
}

/// Refuses an address that cannot work in this cluster. The API server checks who has it already.
pub(crate) fn check(address: IpAddr, config: &Config) -> anyhow::Result<()> {
    const REMEDY: &str =
        "give an unused address of the nodes' segment, or one that is routed to the nodes";
    let is_special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some(),
    };
    ensure!(
        !(is_special
            || address.is_unspecified()
            || address.is_loopback()
            || address.is_multicast()),
        "no other machine can connect to it: {REMEDY}"
    );
    let (own, cluster) = (config.member.advertise, &config.cluster);
    ensure!(address != own, "it is this member's own: {REMEDY}");
    ensure!(
        address.is_ipv4() == own.is_ipv4(),
        "the members serve another family: give an address of the family of {own}"
    );
    let mut of_services = cluster.service_cidr.iter();
    ensure!(
        of_services.any(|range| range.is_ipv4() == own.is_ipv4()),
        "the cluster has no Services of the members' family: use the members' own addresses"
    );
    for (ranges, what) in [
        (cluster.cluster_cidr, "pods"),
        (cluster.service_cidr, "ClusterIPs"),
    ] {
        if let Some(range) = ranges.iter().find(|range| range.contains(address)) {
            bail!("it is in {range}, the range of {what}: {REMEDY}");
        }
    }
    Ok(())
}

async fn set(layout: &Layout, address: IpAddr) -> anyhow::Result<()> {
    check(address, &layout.load_config()?)?;
    let client = client(layout)?;
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match write(&client, address).await {
            Err(error)
                if error.downcast_ref().is_some_and(is_starting) && Instant::now() < deadline =>
            {
                sleep(RETRY_PERIOD).await;
            }
            written => return written,
        }
    }
}

async fn write(client: &Client, address: IpAddr) -> anyhow::Result<()> {
    // The API server protects only the addresses of the members that answer.
    let list: MemberList = serde_json::from_value(client.get(MEMBERS_PATH).await?)?;
    let host = SocketAddr::new(address, PEER_PORT);
    let mut members = list.members.iter();
    if let Some(member) = members.find(|member| member.endpoint == format!("https://{host}")) {
        bail!("member {} has it: give another address", member.name);
    }
    let port =
        |name, port| json!({"name": name, "port": port, "targetPort": port, "protocol": "TCP"});
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": NAME,
            // With nat, a member needs no agent, no address on its loopback, and no common segment.
            "annotations": {ANNOUNCE_EXTERNAL_IPS: "true", FORWARDING: "nat"},
        },
        "spec": {
            "externalIPs": [address],
            "ipFamilies": [if address.is_ipv4() { "IPv4" } else { "IPv6" }],
            "ports": [port("https", API_PORT), port("nodes", NODE_PORT)],
        },
    });
    match client.patch(&path(), &service).await {
        Err(error) if is_missing(&error) => client.post(&services(), &service).await?,
        patched => patched?,
    };
    Ok(())
}

fn client(layout: &Layout) -> anyhow::Result<Client> {
    Ok(Client::new(&layout.load_admin()?)?)
}

fn services() -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/services")
}

fn path() -> String {
    format!("{}/{NAME}", services())
}

fn is_missing(error: &Error) -> bool {
    matches!(error, Error::Refused { code, .. } if code.as_u16() == 404)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_that_cannot_work_is_refused_with_a_remedy() {
        for (own, address, expected) in [
            ("192.0.2.11", "192.0.2.10", ""),
            ("192.0.2.11", "203.0.113.9", ""),
            ("192.0.2.11", "192.0.2.11", "member's own: give an unused"),
            (
                "192.0.2.11",
                "10.244.7.7",
                "10.244.0.0/16, the range of pods",
            ),
            ("192.0.2.11", "10.96.0.1", "the range of ClusterIPs"),
            ("192.0.2.11", "2001:db8::1", "the family of 192.0.2.11"),
            ("2001:db8::11", "2001:db8::1", "no Services of the members'"),
            ("192.0.2.11", "0.0.0.0", "no other machine"),
            ("192.0.2.11", "127.0.0.2", "no other machine"),
            ("192.0.2.11", "169.254.7.7", "no other machine"),
            ("192.0.2.11", "224.1.1.1", "no other machine"),
            ("192.0.2.11", "255.255.255.255", "no other machine"),
            ("2001:db8::11", "::ffff:192.0.2.10", "no other machine"),
        ] {
            let config = json!({
                "cluster": {
                    "id": "", "hash_seed": "", "vip_pools": ["203.0.113.0/24"],
                    "cluster_cidr": "10.244.0.0/16", "service_cidr": "10.96.0.0/16",
                },
                "member": {"name": "a", "id": 1, "advertise": own},
            });
            let config = serde_json::from_value(config).unwrap();
            let refusal = check(address.parse().unwrap(), &config).err();
            let refusal = refusal.map(|error| error.to_string()).unwrap_or_default();
            assert!(
                refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
                "{address}: {refusal:?}"
            );
        }
    }
}
