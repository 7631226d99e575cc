//! A node's maps without its programs: for measuring many nodes on one machine.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use aya::maps::MapError;
use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{
    EndpointKey, LUT_EMPTY, LUT_SLOT_MASK, RouteEntry, RouteKey, ServiceEntry, identity_of, maps,
};
use fairlead_plan::desired::{Changes, DEFAULT_NETWORK, FrontendAt};
use fairlead_plan::entries::table_of;
use fairlead_plan::local::Local;
use fairlead_types::{Generation, NodeName, VpcId};
use ipnetwork::IpNetwork;

use crate::Error;
use crate::dataplane::Applied;
use crate::loader::Loaded;
use crate::maps::Error as MapsError;
use crate::state::State;
use crate::state::shared::{apply, lock, settle_soon};

/// A placeholder, since there is no uplink.
const MTU: u32 = 1500;

/// Maintains real maps with the same planner as [`Dataplane`](crate::Dataplane), but without
/// programs, pods or uplinks. Dropping it frees the maps.
pub struct MapsOnly {
    own: NodeName,
    state: Arc<Mutex<State>>,
}

impl MapsOnly {
    /// Creates the maps of the node `own` at `address`. All nodes share the maps that only programs
    /// fill, which are pinned in the bpffs directory `shared`.
    pub fn open(own: NodeName, address: IpAddr, shared: &Path) -> Result<Self, Error> {
        let local = Local::new((address, None), Vec::new(), 0, MTU);
        let state = State::read(Loaded::maps_only(shared)?, local)?;
        Ok(Self {
            own,
            state: Arc::new(Mutex::new(state)),
        })
    }

    /// As [`Dataplane::apply`](crate::Dataplane::apply).
    pub async fn apply(
        &self,
        changes: Arc<Changes>,
        generation: Generation,
    ) -> Result<Applied, Error> {
        let own = self.own.clone();
        let actions = apply(Arc::clone(&self.state), changes, own, generation).await?;
        settle_soon(&self.state);
        Ok(Applied {
            generation,
            actions,
        })
    }

    /// Gives pods addresses from these ranges.
    pub fn set_pod_cidrs(&self, cidrs: Vec<IpNetwork>) -> Result<(), Error> {
        lock(&self.state).set_pod_ranges(cidrs)
    }

    /// Reads from the maps which backends get new TCP connections to a frontend in the default VPC.
    pub fn backends_of(&self, frontend: (IpAddr, u16)) -> Result<BTreeSet<IpAddr>, Error> {
        let state = lock(&self.state);
        let tables = &state.loaded.tables;
        let at: FrontendAt = (
            DEFAULT_NETWORK,
            frontend.0.into(),
            libc::IPPROTO_TCP as u8,
            frontend.1,
        );
        let owner = state
            .desired
            .as_ref()
            .and_then(|desired| desired.frontends.get(&at));
        let held = owner.and_then(|owner| state.observed.service(owner.service));
        let Some((slot, _)) = held else {
            return Ok(BTreeSet::new());
        };
        let config = tables
            .config
            .get(&0, 0)
            .map_err(MapsError::of("read", maps::CONFIG))?;
        let index = ServiceEntry::index(config.bank, slot);
        let service = tables
            .services
            .get(index)
            .map_err(MapsError::of("read", maps::SERVICES))?;
        let range = table_of(&service);
        let elements = tables.lut.read(range.offset, range.len as usize);
        let elements = elements.map_err(MapsError::of("read", maps::LUT))?;
        let picked = elements.into_iter().filter(|element| *element != LUT_EMPTY);
        let slots: BTreeSet<u32> = picked.map(|element| element & LUT_SLOT_MASK).collect();
        let backends = slots.into_iter().map(|slot| tables.backends.get(slot));
        let addresses = backends.map(|backend| backend.map(|backend| backend.address.into()));
        let addresses: Result<_, _> = addresses.collect();
        Ok(addresses.map_err(MapsError::of("read", maps::BACKENDS))?)
    }

    /// Reads from the maps the identity of the pod at `address` in the default VPC.
    pub fn identity_of(&self, address: IpAddr) -> Result<Option<u64>, Error> {
        let key = EndpointKey {
            address: address.into(),
            vpc: DEFAULT_NETWORK.0,
        };
        let words = lock(&self.state).loaded.tables.identities.get(&key, 0);
        Ok(found(words, maps::IDENTITIES)?.map(identity_of))
    }

    /// Reads from the maps the route from `vpc` to `address`.
    pub fn route_to(&self, vpc: VpcId, address: IpAddr) -> Result<Option<RouteEntry>, Error> {
        let key = RouteKey {
            vpc_be: vpc.0.to_be(),
            address: address.into(),
        };
        let entry = lock(&self.state)
            .loaded
            .tables
            .routes
            .get(&Key::new(RouteKey::BITS, key), 0);
        Ok(found(entry, maps::ROUTES)?)
    }
}

fn found<T>(read: Result<T, MapError>, map: &'static str) -> Result<Option<T>, MapsError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(MapError::KeyNotFound) => Ok(None),
        Err(error) => Err(MapsError::of("read", map)(error)),
    }
}
