//! Networks of tenants: what each has, which part of a subnet each node gives addresses from, and which
//! node has which gateway.

mod blocks;
pub(crate) mod conditions;
mod floating_ip;
mod gateway;
mod pace;
mod peering;
mod removal;
mod route;
mod subnet;
mod vpc;

pub(crate) use self::{
    floating_ip::FloatingIpController, gateway::GatewayController, peering::PeeringController,
    removal::RemovalController, route::RouteController, subnet::SubnetController,
    vpc::VpcController,
};
