//! The agent's in-memory model of its environment: OVN database rows, bridges and their gateway
//! routers, routes, and cluster nodes.

pub mod constants;
pub mod frames;
pub mod gateway;
pub mod masquerade;
pub mod nodes;
pub mod prefix;
pub mod representor;
pub mod routes;
pub mod rows;
pub(crate) mod static_route;
pub mod topology;
