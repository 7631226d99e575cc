use crate::Address;

/// The slot holds no backend.
pub const BACKEND_EMPTY: u8 = 0;
/// The backend takes new connections.
pub const BACKEND_ACTIVE: u8 = 1;
/// No table slot points at the backend any more. Packets that name it are still delivered.
pub const BACKEND_DRAINING: u8 = 2;

/// The backend is a real server outside the cluster, and [`BackendEntry::node`] is the server's own
/// slot in `nodes`. Its packets keep the VIP as their destination unless this node translates them.
pub const BACKEND_SERVER: u8 = 1;
/// The backend's node is silent and may be dead. This is only a hint: a node that looks for the
/// owner of a connection tries other backends first.
pub const BACKEND_SILENT: u8 = 1 << 1;
/// The backend's node records its clients for session affinity. Other nodes ask for a client by
/// offering its new flow to the backend. A silent backend lacks this flag.
pub const BACKEND_OFFERED: u8 = 1 << 2;
/// Nat keeps the client's address, because the real server routes its replies through this node.
pub const BACKEND_SEES_CLIENTS: u8 = 1 << 4;
/// The real server is this node's host, and has the VIP. The host's stack gets its packets unchanged.
pub const BACKEND_HAS_VIPS: u8 = 1 << 5;

/// The location of one backend. `backends` is an array of these, indexed by backend slot.
///
/// Slots are local to a node; nodes exchange [`Self::id`]. A backend's id, address and port never
/// change, so the agent rewrites only `state`, `node` and `flags` of a slot in use.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct BackendEntry {
    /// The address that the backend listens on.
    pub address: Address,
    /// `BackendId`: unique in the cluster, never 0.
    pub id: u32,
    /// Node slot: [`crate::NODE_LOCAL`] if it runs here.
    pub node: u32,
    /// The network its address belongs to.
    pub vpc: u32,
    /// The port that the backend listens on, network order. If 0, a real server gets each flow at
    /// the port that the client used.
    pub port_be: u16,
    /// [`BACKEND_EMPTY`], [`BACKEND_ACTIVE`] or [`BACKEND_DRAINING`].
    pub state: u8,
    /// [`BACKEND_SERVER`], [`BACKEND_SILENT`], [`BACKEND_OFFERED`], [`BACKEND_SEES_CLIENTS`], [`BACKEND_HAS_VIPS`].
    pub flags: u8,
}
map_struct!(BackendEntry, 32);

impl BackendEntry {
    /// Whether it has [`BACKEND_SEES_CLIENTS`].
    #[inline(always)]
    pub const fn sees_clients(&self) -> bool {
        self.flags & BACKEND_SEES_CLIENTS != 0
    }

    /// The backend's port for a flow to `asked_be`, both in network order.
    #[inline(always)]
    pub const fn port_for(&self, asked_be: u16) -> u16 {
        if self.port_be == 0 {
            asked_be
        } else {
            self.port_be
        }
    }
}
