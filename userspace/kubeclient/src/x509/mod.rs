//! The rules of Go's `crypto/x509` for a server's certificate. webpki verifies the signatures, but its other rules are
//! those of browsers: it refuses much that clusters have, and accepts malformed fields that it does not need.
//!
//! If the releases of Go from 1.23 on differ, the stricter rule holds.

mod certificate;
mod chain;
mod constraints;
mod der;
mod extensions;
mod key;
mod names;
mod policies;
mod refusal;

pub(crate) use self::{certificate::Certificate, chain::verify_chain, refusal::Refusal};
