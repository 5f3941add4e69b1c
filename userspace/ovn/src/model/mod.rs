//! The model of the node: OVN's rows, the bridges and their gateway routers, routes, and the cluster's nodes.

#[doc(hidden)]
pub mod constants;
pub mod frames;
pub mod gateway;
pub(crate) mod masquerade;
pub mod nodes;
pub(crate) mod prefix;
pub mod representor;
pub(crate) mod routes;
pub mod rows;
pub(crate) mod static_route;
pub mod topology;
