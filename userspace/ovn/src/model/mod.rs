//! The model of the node: OVN's rows, the bridges and their gateway routers, routes, and the cluster's nodes.

pub mod frames;
pub mod gateway;
pub mod nodes;
pub mod representor;
pub(crate) mod routes;
pub mod rows;
pub mod topology;
