//! The names of routers and ports, in a form that all nodes share.

use std::{collections::HashSet, sync::Arc};

/// One copy of each name. Every node has a router for each network, so further nodes take little memory.
#[derive(Default)]
pub(super) struct Names(HashSet<Arc<str>>);

impl Names {
    pub(super) fn share(&mut self, name: &str) -> Arc<str> {
        let shared = self.0.get(name).cloned().unwrap_or_else(|| name.into());
        self.0.insert(Arc::clone(&shared));
        shared
    }

    /// Splits the name of a gateway router's port, such as `rtoe-GR_blue_net_worker-1`, into its stem and its node. No
    /// name in Kubernetes has an underscore.
    pub(super) fn split<'a>(&mut self, port: &'a str) -> Option<(Arc<str>, &'a str)> {
        let (stem, node) = port.rsplit_once('_')?;
        Some((self.share(stem), node))
    }
}
