//! Katran's balancer, with its maps as its library fills them by default.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result};
use aya::maps::{Array, ArrayOfMaps, HashMap, MapData, PerCpuArray, PerCpuValues};
use aya::programs::ProgramFd;
use aya::{Ebpf, EbpfLoader};
use fairlead_plan::tables::maglev::{self, Candidate};
use fairlead_types::BackendId;
use packet_tests::frame::ROUTER_MAC;

use super::cases::{Case, PORT, SERVERS, SERVICES, server};
use super::wrapper::{load, map};

/// The slots of each VIP's ring.
const RING: u32 = 65_537;
/// The entries of all CPUs' connection tables together.
const CONNECTIONS: usize = 8_000_000;
/// The element of `stats` that counts the inserts of the current second.
const INSERTS: u32 = 512 + 2;

/// A connection table. Its keys hold two addresses of 16 bytes, two ports and the protocol.
type Connections = HashMap<MapData, [u8; 40], [u64; 2]>;

pub(super) struct Katran {
    ebpf: Ebpf,
    connections: Connections,
}

impl Katran {
    /// Loads the object at `path`, for packets on `cpu`.
    pub(super) fn load(path: &Path, cpu: usize) -> Result<(Self, ProgramFd)> {
        let object = fs::read(path).with_context(|| format!("read {}", path.display()))?;
        let cpus = aya::util::online_cpus().map_err(|(_, error)| error)?.len();
        // This spare table has the type of a CPU's own, which aya cannot create. It serves as that of `cpu`.
        let spare = "fallback_cache";
        let mut ebpf = EbpfLoader::new()
            .map_max_entries(spare, (CONNECTIONS / cpus) as u32)
            .load(&object)
            .context("open Katran's object")?;
        let program = load(&mut ebpf, "balancer_ingress")?;
        let connections = ebpf.take_map(spare).context("find the connection table")?;
        let connections = Connections::try_from(connections)?;
        let mut of_cpus = ArrayOfMaps::<_, Connections>::try_from(map(&mut ebpf, "lru_mapping")?)?;
        of_cpus.set(cpu as u32, &connections, 0)?;
        fill(&mut ebpf).context("fill Katran's maps")?;
        Ok((Self { ebpf, connections }, program))
    }

    /// The number of the case's flows that have an entry.
    pub(super) fn entries(&self, case: &Case) -> usize {
        let has_entry = |port: &u16| self.connections.get(&key(case, *port), 0).is_ok();
        case.source_ports().filter(has_entry).count()
    }

    /// Removes the case's entries, and lets Katran insert another 125,000 in this second.
    pub(super) fn forget(&mut self, case: &Case) -> Result<()> {
        for port in case.source_ports() {
            let key = key(case, port);
            if self.connections.get(&key, 0).is_ok() {
                self.connections.remove(&key)?;
            }
        }
        let mut stats = PerCpuArray::<_, [u64; 2]>::try_from(map(&mut self.ebpf, "stats")?)?;
        let zeros = vec![[0_u64; 2]; stats.get(&INSERTS, 0)?.len()];
        Ok(stats.set(INSERTS, PerCpuValues::try_from(zeros)?, 0)?)
    }
}

fn fill(ebpf: &mut Ebpf) -> Result<()> {
    let mut control = Array::<_, [u8; 8]>::try_from(map(ebpf, "ctl_array")?)?;
    control.set(0, &padded::<8>(&ROUTER_MAC), 0)?;
    let mut reals = Array::<_, [u8; 20]>::try_from(map(ebpf, "reals")?)?;
    for number in 1..=SERVERS {
        reals.set(number.into(), &padded::<20>(&server(number).octets()), 0)?;
    }
    let candidates = Vec::from_iter((1..=SERVERS).map(|number| Candidate {
        id: BackendId(number.into()),
        weight: 1,
    }));
    let ring = maglev::populate(RING, &candidates);
    for (number, service) in (0_u32..).zip(SERVICES) {
        let mut rings = Array::<_, u32>::try_from(map(ebpf, "ch_rings")?)?;
        for (slot, real) in (number * RING..).zip(&ring) {
            rings.set(slot, &real.0, 0)?;
        }
        let mut vip = padded::<20>(&service.vip.octets());
        vip[16..18].copy_from_slice(&PORT.to_be_bytes());
        vip[18] = service.protocol;
        let flags = 0;
        let mut vips = HashMap::<_, [u8; 20], [u32; 2]>::try_from(map(ebpf, "vip_map")?)?;
        vips.insert(&vip, &[flags, number], 0)?;
    }
    Ok(())
}

fn key(case: &Case, source_port: u16) -> [u8; 40] {
    let address = |address: Ipv4Addr| padded::<16>(&address.octets());
    let mut key = [0; 40];
    key[..16].copy_from_slice(&address(case.client));
    key[16..32].copy_from_slice(&address(case.service.vip));
    key[32..34].copy_from_slice(&source_port.to_be_bytes());
    key[34..36].copy_from_slice(&PORT.to_be_bytes());
    key[36] = case.service.protocol;
    key
}

fn padded<const LENGTH: usize>(bytes: &[u8]) -> [u8; LENGTH] {
    let mut padded = [0; LENGTH];
    padded[..bytes.len()].copy_from_slice(bytes);
    padded
}
