//! Interns router and port names so that they can be shared between nodes.

use std::{collections::HashSet, sync::Arc};

/// A string interner. Every node has a router for each network, so interning makes additional nodes
/// cheap.
#[derive(Default)]
pub(super) struct Interner(HashSet<Arc<str>>);

impl Interner {
    pub(super) fn intern(&mut self, name: &str) -> Arc<str> {
        let shared = self.0.get(name).cloned().unwrap_or_else(|| name.into());
        self.0.insert(Arc::clone(&shared));
        shared
    }

    /// Splits a gateway router port name such as `rtoe-GR_blue_net_worker-1` into its prefix and node
    /// name. Splitting at the last underscore is safe because Kubernetes names cannot contain one.
    pub(super) fn split_port<'a>(&mut self, port: &'a str) -> Option<(Arc<str>, &'a str)> {
        let (name_prefix, node) = port.rsplit_once('_')?;
        Some((self.intern(name_prefix), node))
    }
}
