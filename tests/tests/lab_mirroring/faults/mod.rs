//! Tests the mirror and static bindings on real ovsdb-servers that crash, hang or have other
//! writers. Each test ends by reading the database with a separate client: no row may be missing,
//! wrong or duplicated, and foreign rows must be unchanged.

mod mirror;
mod on_server;
mod statics;
