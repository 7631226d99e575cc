use fairlead_objects::Cache;
use fairlead_proto_node as node;

use crate::identities::Identities;

/// The inputs of one compilation.
pub(crate) struct Input<'a> {
    pub(crate) cache: &'a Cache,
    pub(crate) identities: &'a Identities,
    pub(crate) parameters: &'a node::Parameters,
    /// The port at which members serve nodes.
    pub(crate) node_port: u16,
}
