//! Integration tests for the OVSDB client. They run against real ovsdb-server processes and against
//! fake servers that misbehave.

mod cluster;
mod conditions;
mod conversion;
mod disk;
mod failover;
mod hostile;
mod load;
mod locks;
mod memory;
mod network;
mod peer;
mod reconnect;
mod snapshots;
mod tls;
mod transactions;
mod types;
mod writer;
