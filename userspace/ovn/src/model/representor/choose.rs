//! Selects the bridge port that represents the host on a DPU, based on the configuration and each
//! interface's eswitch attributes.
//!
//! A representor is the DPU's interface for one of the host's PCI functions: a physical (PF),
//! virtual (VF) or scalable function (SF).

use std::{collections::BTreeMap, sync::Arc};

use super::{ConfiguredRepresentors, PortEndpoint, PortName};

/// A physical port or representor on a NIC's embedded switch (eswitch).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SwitchPort {
    /// The `phys_switch_id`, or `None` for simulated ports.
    pub switch: Option<Arc<str>>,
    /// The parsed `phys_port_name`.
    pub name: PortName,
}

/// The result of looking up an interface's eswitch port. `Ok(None)` means it isn't on an eswitch.
pub type PortLookup = Result<Option<SwitchPort>, String>;

impl SwitchPort {
    /// Parses an interface's `phys_switch_id` (`switch`) and `phys_port_name` (`port`). Without a
    /// switch ID this returns `None`, unless the interface name matches a simulated representor.
    ///
    /// # Errors
    /// Fails if the interface has a switch ID but its port name is missing or unrecognised.
    pub fn parse(interface: &str, switch: Option<&str>, port: Option<&str>) -> PortLookup {
        let Some(switch) = switch else {
            let simulated = PortName::simulated(interface);
            return Ok(simulated.map(|name| Self { switch: None, name }));
        };
        let port = port
            .ok_or_else(|| format!("it is a port of switch {switch} but has no phys_port_name"))?;
        let name = PortName::parse(port)
            .ok_or_else(|| format!("its phys_port_name {port:?} has an unknown format"))?;
        let switch = Some(switch.into());
        Ok(Some(Self { switch, name }))
    }
}

/// The inputs for finding the host's port on a DPU: each interface's eswitch port, and
/// `--host-representor`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Representors {
    configured: ConfiguredRepresentors,
    lookups: BTreeMap<Arc<str>, PortLookup>,
    /// Maps configured names to current names for interfaces that have been renamed.
    renamed: BTreeMap<Arc<str>, Arc<str>>,
}

/// Representor types, in order of preference.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Pf,
    VfOrSf,
    Simulated,
}

/// A port that may face the host. The best candidate sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    /// Whether the port is on a different eswitch from the uplink. Such ports sort last.
    is_on_other_switch: bool,
    rank: Rank,
    /// Set only for simulated ports, to order them by number.
    simulated_name: Option<PortName>,
    interface: &'a str,
}

impl Representors {
    /// Creates an instance with the given configuration and an empty lookup cache.
    #[must_use]
    pub fn new(configured: ConfiguredRepresentors) -> Self {
        Self {
            configured,
            ..Self::default()
        }
    }

    /// The configured representors.
    #[must_use]
    pub const fn configured(&self) -> &ConfiguredRepresentors {
        &self.configured
    }

    /// Returns `true` if a lookup result, successful or not, is cached for `interface`.
    #[must_use]
    pub fn is_cached(&self, interface: &str) -> bool {
        self.lookups.contains_key(interface)
    }

    /// Iterates over what was read for each interface: its eswitch port, or the lookup's error.
    pub fn readings(&self) -> impl Iterator<Item = (&Arc<str>, &PortLookup)> {
        self.lookups.iter()
    }

    /// Caches the lookup result for `interface`.
    pub fn cache(&mut self, interface: &Arc<str>, lookup: PortLookup) {
        self.lookups.insert(Arc::clone(interface), lookup);
    }

    /// Retains only the cached results for which `is_wanted` returns `true`.
    pub fn retain(&mut self, is_wanted: impl Fn(&Arc<str>) -> bool) {
        self.lookups.retain(|name, _| is_wanted(name));
    }

    /// Records that interface `configured` has been renamed to `new_name`. Passing the same name
    /// twice clears the mapping.
    pub fn rename(&mut self, configured: &Arc<str>, new_name: &Arc<str>) {
        if configured == new_name {
            self.renamed.remove(configured);
        } else {
            self.renamed
                .insert(Arc::clone(configured), Arc::clone(new_name));
        }
    }

    fn current_name<'a>(&'a self, configured: &'a Arc<str>) -> &'a Arc<str> {
        self.renamed.get(configured).unwrap_or(configured)
    }

    fn switch_port(&self, interface: &str) -> Option<&SwitchPort> {
        match self.lookups.get(interface) {
            Some(Ok(port)) => port.as_ref(),
            Some(Err(_)) | None => None,
        }
    }

    /// Returns `true` if `interface` is configured as a representor or its port name identifies it
    /// as one.
    #[must_use]
    pub fn faces_host(&self, interface: &str) -> bool {
        self.configured
            .names()
            .any(|name| **self.current_name(name) == *interface)
            || self
                .switch_port(interface)
                .is_some_and(|port| port.name.is_representor())
    }

    /// Selects the host-facing port. `ports` lists the interface names for the bridge's regular
    /// ports, and `is_default` is set for the default network's bridge.
    ///
    /// # Errors
    /// Fails if the configured representor isn't in `ports`, there are no candidates, or several
    /// VFs or SFs are tied. The message lists the candidates and suggests a fix.
    pub fn choose_host_port<'a>(
        &self,
        bridge: &str,
        is_default: bool,
        ports: &[&'a str],
    ) -> Result<&'a str, String> {
        if let Some(configured) = self.configured.for_bridge(bridge, is_default) {
            let name = self.current_name(configured);
            let found = ports.iter().find(|port| **port == &**name);
            return found.copied().ok_or_else(|| {
                format!(
                    "the host's representor {name} (--host-representor) is not a port of this \
                     bridge, which has {}; add {name} to the bridge, or specify another port",
                    format_ports(ports.iter().copied().map(str::to_owned))
                )
            });
        }

        let candidates = self.ranked_candidates(ports);
        let Some(best) = candidates.first() else {
            return Err(format!(
                "none of its ports leads to the host ({}): add the host's representor to the \
                 bridge, or specify its port with --host-representor",
                format_ports(ports.iter().map(|port| self.describe(port)))
            ));
        };

        let tied = candidates.iter().take_while(|other| {
            other.is_on_other_switch == best.is_on_other_switch && other.rank == best.rank
        });
        if best.rank == Rank::VfOrSf && tied.clone().count() > 1 {
            let names = format_ports(tied.map(|candidate| candidate.interface.to_owned()));
            return Err(format!(
                "the host may be behind any of {names}: specify its port with --host-representor"
            ));
        }
        Ok(best.interface)
    }

    /// Returns the PFs among which [`Self::choose_host_port`] would choose by name alone.
    pub(crate) fn tied_pfs<'a>(&self, ports: &[&'a str]) -> Vec<&'a str> {
        let candidates = self.ranked_candidates(ports);
        let best_switch = candidates.first().map(|best| best.is_on_other_switch);
        candidates
            .iter()
            .filter(|other| other.rank == Rank::Pf && Some(other.is_on_other_switch) == best_switch)
            .map(|candidate| candidate.interface)
            .collect()
    }

    /// Returns the representors among `ports`, best candidate first.
    fn ranked_candidates<'a>(&self, ports: &[&'a str]) -> Vec<Candidate<'a>> {
        // An eswitch port that isn't a representor is an uplink.
        let uplink_switches: Vec<_> = ports
            .iter()
            .filter_map(|port| self.switch_port(port))
            .filter(|port| !port.name.is_representor())
            .map(|port| &port.switch)
            .collect();
        let candidates = ports.iter().filter_map(|interface| {
            let SwitchPort { switch, name } = self.switch_port(interface)?;
            let is_uplink_known = !uplink_switches.is_empty();
            let is_on_other_switch = is_uplink_known && !uplink_switches.contains(&switch);
            let (rank, simulated_name) = match name.endpoint {
                PortEndpoint::Outside(_) => return None,
                PortEndpoint::Pf(_) => (Rank::Pf, None),
                PortEndpoint::Vf(..) | PortEndpoint::Sf(..) => (Rank::VfOrSf, None),
                // Sort numerically so that rep0-10 follows rep0-9.
                PortEndpoint::Simulated(..) => (Rank::Simulated, Some(*name)),
            };
            Some(Candidate {
                is_on_other_switch,
                rank,
                simulated_name,
                interface,
            })
        });
        let mut candidates: Vec<_> = candidates.collect();
        candidates.sort_unstable();
        candidates
    }

    fn describe(&self, interface: &str) -> String {
        match self.lookups.get(interface) {
            Some(Ok(Some(port))) => format!("{interface}: {}", port.name),
            Some(Ok(None)) | None => format!("{interface}: no phys_switch_id"),
            Some(Err(problem)) => format!("{interface}: {problem}"),
        }
    }
}

fn format_ports(names: impl Iterator<Item = String>) -> String {
    let names: Vec<String> = names.collect();
    if names.is_empty() {
        "no port".to_owned()
    } else {
        names.join(", ")
    }
}
