//! The mirror and static bindings on real ovsdb-servers that end, hang, lie and are written to by others.
//! Every test ends with a look at the database by a client of its own: nothing lost, nothing wrong,
//! nothing doubled, nothing touched that is not ours.

mod mirror;
mod on_server;
mod statics;
