//! Our side: the program that the agent's dataplane attaches, over the maps that it writes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use aya::programs::{ProgramFd, ProgramInfo};
use fairlead_dataplane::loader::{self, Programs};
use fairlead_dataplane::maps::Tables;
use fairlead_dataplane::{Dataplane, default_capacities, object};
use fairlead_dataplane_common::recent::RecentCount;
use fairlead_dataplane_common::{FlowCount, maps, protocol};
use fairlead_plan::desired::Changes;
use fairlead_plan::examples;
use fairlead_proto_node::{Backend, DataplaneState, Protocol, Service};
use fairlead_types::Generation;
use packet_tests::frame::{OWN_MAC, ROUTER_MAC};
use serde_json::{Value, json};

use super::cases::{SERVERS, SERVICES, server};
use crate::cases::FLOWS;
use crate::node::Node;

const PROGRAM: &str = "xdp_ingress";
const ROUTER: &str = "198.18.0.1";

/// The maps that each build has to itself, since it may place flows differently.
const FLOW_MAPS: [&str; 8] = [
    maps::FLOW_TAGS,
    maps::FLOW_CELLS,
    maps::FLOW_HEADS,
    maps::FLOW_SPILLS,
    maps::FLOWS,
    maps::FLOW_COUNTS,
    maps::RECENT,
    maps::RECENT_COUNTS,
];

/// Makes a node that balances the services. Its agent has exited, so that nothing runs beside the trials.
pub(super) fn node() -> Result<Node> {
    let mut node = Node::new()?;
    let config = &mut node.config;
    config.capacities = default_capacities();
    // A small machine's default gives one service 49,152 entries.
    config.capacities.flows = config.capacities.flows.max(2 * FLOWS);
    // The program still checks the limit, but never reaches it.
    config.flow_limits.entries_per_second = u32::MAX;
    let text = |mac: [u8; 6]| mac.map(|byte| format!("{byte:02x}")).join(":");
    node.host.ip_batch(&[
        format!("link set eth0 address {}", text(OWN_MAC)),
        format!(
            "neighbour add {ROUTER} lladdr {} dev eth0",
            text(ROUTER_MAC)
        ),
        format!("route add default via {ROUTER}"),
    ])?;
    node.live(async |config| {
        let dataplane = Dataplane::open(config).await?;
        let whole = Arc::new(Changes::whole(state()));
        dataplane.apply(whole, Generation(1)).await?;
        let deadline = Instant::now() + Duration::from_secs(30);
        while !knows_all_servers(&dataplane)? {
            ensure!(Instant::now() < deadline, "the agent finds no router");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(dataplane.settle().await?)
    })?;
    Ok(node)
}

/// The program at the node's uplink.
pub(super) fn attached(node: &Node) -> Result<(Tables, ProgramFd)> {
    let pins = pins(node);
    let program = ProgramInfo::from_pin(pins.join("programs").join(PROGRAM));
    let program = program.context("open the attached program")?.fd()?;
    let tables = Tables::open(object::embedded()?, &pins.join("maps"))?;
    Ok((tables, program))
}

/// The same program of the build in `folder`, over the node's maps.
pub(super) fn other(node: &Node, folder: &Path) -> Result<(Tables, ProgramFd)> {
    let object = crate::read_object(&folder.join("fairlead.o"))?;
    let own = tempfile::Builder::new()
        .prefix("beside")
        .tempdir_in(&node.config.bpffs)
        .context("make a folder for pins")?;
    let shared = pins(node).join("maps");
    for name in maps::ALL.iter().filter(|name| !FLOW_MAPS.contains(*name)) {
        fs::hard_link(shared.join(name), own.path().join(name))
            .with_context(|| format!("share the map {name}"))?;
    }
    let ebpf = loader::open_object(&object, Some(own.path()), node.config.capacities)?;
    let (mut programs, tables) = Programs::of(ebpf)?;
    let program = programs.get_mut(PROGRAM)?.fd()?.try_clone()?;
    Ok((tables, program))
}

/// Empties the flow table and the filter of recent flows, as if all flows had ended long ago.
pub(super) fn forget(tables: &mut Tables) -> Result<()> {
    for (key, _) in tables.flows.all()? {
        tables.flows.remove_if(key, |_| true)?;
    }
    // The marks of entries that found no cell last for two sweeps.
    for _ in 0..2 {
        tables.flows.sweep(|_, _| ())?;
    }
    for index in 0..tables.recent.len() {
        tables.recent.set(index, &0, 0)?;
    }
    for index in 0..tables.recent_counts.len() {
        tables
            .recent_counts
            .set(index, &RecentCount::default(), 0)?;
    }
    let zeros = vec![FlowCount::default(); tables.flow_counts.capacity() as usize];
    Ok(tables.flow_counts.write(0, &zeros)?)
}

fn pins(node: &Node) -> PathBuf {
    node.config.bpffs.join(format!("v{}", maps::SCHEMA_VERSION))
}

fn knows_all_servers(dataplane: &Dataplane) -> Result<bool> {
    let rows = dataplane.view("nodes", &json!({}))?;
    let rows = rows.as_array().context("the view of nodes is no list")?;
    let is_known = |row: &&Value| row["isServer"] == true && row["resolved"] == true;
    Ok(rows.iter().filter(is_known).count() >= usize::from(SERVERS))
}

fn state() -> DataplaneState {
    let mut state = examples::state();
    state.nodes.truncate(1);
    state.routes.truncate(1);
    state.services.clear();
    for (id, service) in (1_u8..).zip(SERVICES) {
        let backend = |number: u8| Backend {
            id: 1_000 * u32::from(id) + u32::from(number),
            address: server(number).octets().to_vec().into(),
            port: 0,
            node: String::new(),
            name: server(number).to_string(),
            ..examples::backend(1, 1)
        };
        let protocol = match service.protocol {
            protocol::UDP => Protocol::Udp,
            _ => Protocol::Tcp,
        };
        let (name, vip) = (format!("service-{id}"), service.vip.octets());
        let tracking = if service.is_tracked { "always" } else { "auto" };
        state.services.push(Service {
            protocol: protocol.into(),
            backends: (1..=SERVERS).map(backend).collect(),
            forwarding: "tun".to_owned(),
            tracking: tracking.to_owned(),
            ..examples::service(id.into(), &name, [10, 96, 0, id], Some(vip))
        });
    }
    state
}
