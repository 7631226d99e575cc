//! The output of a plan: actions that each change one map.

use fairlead_dataplane_common::quic::{ServerEntry, ServerKey};
use fairlead_dataplane_common::{
    Address, BackendEntry, Config, NextHop, NodeEntry, RouteEntry, ServiceEntry,
};
use fairlead_types::{BackendId, Generation};

use crate::entries::{Load, Prefix, SourceRange};
use crate::policies;
use crate::tables::guards::Image;
use crate::tables::moving::Moving;
use crate::tables::recipe::Recipe;
use crate::tables::{cuckoo, lut};

/// One change of one map.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Writes an element of `nodes`. An all-zero entry frees the slot.
    WriteNode {
        /// The node slot.
        slot: u32,
        /// The new entry.
        entry: NodeEntry,
    },
    /// Accepts encapsulated packets from a node's address.
    SetNodeAddress {
        /// The node's address.
        address: Address,
        /// Its slot in `nodes`.
        slot: u32,
    },
    /// Removes an address from `node_addresses`.
    RemoveNodeAddress {
        /// The node's address.
        address: Address,
    },
    /// Accepts pods' packets from the node with this id.
    SetNodeId {
        /// The node's id.
        id: u32,
        /// Its slot in `nodes`.
        slot: u32,
    },
    /// Removes an id from `node_ids`.
    RemoveNodeId {
        /// The node's id.
        id: u32,
    },
    /// Writes an element of `backends`. An all-zero entry frees the slot.
    WriteBackend {
        /// The backend slot.
        slot: u32,
        /// The new entry.
        entry: BackendEntry,
    },
    /// Maps a backend's id to its slot.
    SetBackendId {
        /// The backend.
        id: BackendId,
        /// Its slot in `backends`.
        slot: u32,
    },
    /// Removes an id from `backend_ids`.
    RemoveBackendId {
        /// The backend.
        id: BackendId,
    },
    /// Writes a service's tables to a range that no active service owns.
    WriteTable {
        /// The service slot that will own the range.
        service: u32,
        /// The range of the LUT.
        range: lut::Range,
        /// The input that the tables are built from.
        recipe: Recipe,
        /// The table for packets from outside, with its slot states and history. `None` if the
        /// recipe alone describes that table.
        moving: Option<Moving>,
        /// The range's elements.
        elements: Vec<u32>,
    },
    /// Records that the tables found after a restart are correct. Writes no map.
    KeepTable {
        /// The service slot that owns them.
        service: u32,
        /// The range of the LUT.
        range: lut::Range,
        /// The input that produces these tables.
        recipe: Recipe,
        /// As in [`Action::WriteTable`].
        moving: Option<Moving>,
    },
    /// Releases a range for use by other services. Writes no map.
    FreeTable {
        /// The range of the LUT.
        range: lut::Range,
    },
    /// Zeroes the counters of a service slot that gets a new owner.
    ResetStats {
        /// The service slot.
        slot: u32,
    },
    /// Removes the per-reason drop counters of a freed service slot.
    ForgetDrops {
        /// The service slot.
        slot: u32,
    },
    /// Adds the counters of a freed backend slot to its service's counters, and zeroes them.
    FoldStats {
        /// The backend slot.
        slot: u32,
        /// The service slot, or `None` if the service is gone too.
        service: Option<u32>,
    },
    /// Writes an element of `loads`. The backend's count of local connections is kept, unless
    /// `load` is all zero: that clears the whole element.
    WriteLoad {
        /// The backend slot.
        slot: u32,
        /// The new values.
        load: Load,
    },
    /// Allows a range of clients to use a service.
    AddSourceRange {
        /// The service and the clients' prefix.
        range: SourceRange,
    },
    /// Removes a prefix from `source_ranges`.
    RemoveSourceRange {
        /// The service and the clients' prefix.
        range: SourceRange,
    },
    /// Maps a QUIC server id to its backend.
    SetQuicServer {
        /// The service and the server id.
        key: ServerKey,
        /// The backend.
        entry: ServerEntry,
    },
    /// Removes a server id from `quic_servers`.
    RemoveQuicServer {
        /// The service and the server id.
        key: ServerKey,
    },
    /// Writes the lists of sources and the rate limits beside those in force, and then switches to them.
    WriteGuards {
        /// The new content, with its offset.
        image: Image,
    },
    /// Releases the space of the previous guards. Writes no map.
    FreeGuards,
    /// Writes an element of `services`. An all-zero entry frees the slot.
    WriteService {
        /// The inactive bank.
        bank: usize,
        /// The service slot.
        slot: u32,
        /// The new entry.
        entry: ServiceEntry,
    },
    /// Writes a bucket of `frontends`.
    WriteBucket {
        /// The inactive bank.
        bank: usize,
        /// The bucket's index and new content.
        write: cuckoo::Write,
    },
    /// Adds or changes a route.
    SetRoute {
        /// The destination.
        prefix: Prefix,
        /// The new entry.
        entry: RouteEntry,
    },
    /// Removes a route.
    RemoveRoute {
        /// The destination.
        prefix: Prefix,
    },
    /// Makes a prefix a VIP.
    AddVipPrefix {
        /// The VPC and address range.
        prefix: Prefix,
    },
    /// Removes a prefix from `vip_prefixes`.
    RemoveVipPrefix {
        /// The VPC and address range.
        prefix: Prefix,
    },
    /// Writes a route's next hops to consecutive elements of `next_hops`.
    WriteNextHops {
        /// The index of the first element.
        first: u32,
        /// The next hops, in order.
        hops: Vec<NextHop>,
    },
    /// Allows a pod to send with source addresses other than its own.
    AddRouter {
        /// The pod's VPC.
        vpc: u32,
        /// The pod's address.
        address: Address,
    },
    /// Restricts a pod to its own source address again.
    RemoveRouter {
        /// The pod's VPC.
        vpc: u32,
        /// The pod's address.
        address: Address,
    },
    /// Sets one direction of a floating IP's translation: into or out of a VPC.
    SetFloating {
        /// The VPC and address before translation.
        from: (u32, Address),
        /// The VPC and address after translation.
        to: (u32, Address),
    },
    /// Removes one direction of a floating IP's translation.
    RemoveFloating {
        /// The VPC and address before translation.
        from: (u32, Address),
    },
    /// Accepts a VPC's VNI, or changes the VPC's flags.
    SetVpc {
        /// The VPC's id.
        vpc: u32,
        /// [`VPC_MASQUERADE`](fairlead_dataplane_common::VPC_MASQUERADE) or 0.
        flags: u32,
    },
    /// Stops accepting a VPC's VNI.
    RemoveVpc {
        /// The VPC's id.
        vpc: u32,
    },
    /// Changes one of the policy maps.
    Policy(policies::Action),
    /// Writes `config`. It names the active bank, so this write also performs the bank flip.
    WriteConfig {
        /// The whole configuration.
        config: Config,
    },
    /// Records which desired state the maps now hold.
    SetGeneration {
        /// Its generation.
        generation: Generation,
    },
}

impl Action {
    /// The action's name, for the log.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::WriteNode { .. } => "write node",
            Self::SetNodeAddress { .. } => "set node address",
            Self::RemoveNodeAddress { .. } => "remove node address",
            Self::SetNodeId { .. } => "set node id",
            Self::RemoveNodeId { .. } => "remove node id",
            Self::WriteBackend { .. } => "write backend",
            Self::SetBackendId { .. } => "set backend id",
            Self::RemoveBackendId { .. } => "remove backend id",
            Self::WriteTable { .. } => "write table",
            Self::KeepTable { .. } => "keep table",
            Self::FreeTable { .. } => "free table",
            Self::ResetStats { .. } => "reset stats",
            Self::ForgetDrops { .. } => "forget drops",
            Self::FoldStats { .. } => "fold stats",
            Self::WriteLoad { .. } => "write load",
            Self::AddSourceRange { .. } => "add source range",
            Self::RemoveSourceRange { .. } => "remove source range",
            Self::SetQuicServer { .. } => "set quic server",
            Self::RemoveQuicServer { .. } => "remove quic server",
            Self::WriteGuards { .. } => "write guards",
            Self::FreeGuards => "free guards",
            Self::WriteService { .. } => "write service",
            Self::WriteBucket { .. } => "write bucket",
            Self::SetRoute { .. } => "set route",
            Self::RemoveRoute { .. } => "remove route",
            Self::AddVipPrefix { .. } => "add vip prefix",
            Self::RemoveVipPrefix { .. } => "remove vip prefix",
            Self::WriteNextHops { .. } => "write next hops",
            Self::AddRouter { .. } => "add router",
            Self::RemoveRouter { .. } => "remove router",
            Self::SetFloating { .. } => "set floating",
            Self::RemoveFloating { .. } => "remove floating",
            Self::SetVpc { .. } => "set vpc",
            Self::RemoveVpc { .. } => "remove vpc",
            Self::Policy(action) => action.kind(),
            Self::WriteConfig { .. } => "write config",
            Self::SetGeneration { .. } => "set generation",
        }
    }

    /// Whether `next` writes the element directly after this action's, so that one system call can
    /// write both. Batching matters because the first state may have 100,000 backends.
    pub fn may_be_one(&self, next: &Self) -> bool {
        match (self, next) {
            (Self::WriteBackend { slot, .. }, Self::WriteBackend { slot: next, .. }) => {
                slot.checked_add(1) == Some(*next)
            }
            _ => false,
        }
    }
}
