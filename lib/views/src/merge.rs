//! Combines the replies of many nodes into one.
//!
//! | views | function | result |
//! |---|---|---|
//! | services, backends | [`services()`], [`backends()`] | one item per id, with summed counters |
//! | http | [`http_routes`] | one item per key, with summed counters |
//! | flow-history | [`flow_history`] | one item per flow and verdict, counted once |
//! | vpcs, subnets, nat, routes | [`distinct`], [`routes`] | equal items appear once |
//! | other lists | [`by_node`] | every item, labelled with its node |

mod backends;
mod history;
mod http;
mod replies;
mod services;

pub use backends::{BackendOnNode, Location, MergedBackend, backends};
pub use history::{MergedFlow, flow_history};
pub use http::http_routes;
pub use replies::{OnNode, by_node, distinct, route_lookup, routes};
pub use services::{MergedFrontend, MergedService, TableOnNode, services};
