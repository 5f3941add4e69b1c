//! Chooses the host's representor among a bridge's ports.

use std::{collections::BTreeMap, sync::Arc};

use super::{Configured, LeadsTo, PortName};

/// A port of a NIC's embedded switch (eswitch): a physical port or a representor.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SwitchPort {
    /// `phys_switch_id`; a simulator's ports have none.
    pub switch: Option<Arc<str>>,
    /// The parsed `phys_port_name`.
    pub name: PortName,
}

/// What was read of an interface: its switch port, `None` if it is not on an embedded switch, or an
/// error if that could not be determined.
pub type Reading = Result<Option<SwitchPort>, String>;

impl SwitchPort {
    /// Interprets an interface's `phys_switch_id` (`switch`) and `phys_port_name` (`port`). An
    /// interface without a switch ID is no switch port, unless it is named like a simulated
    /// representor.
    ///
    /// # Errors
    /// If the interface has a switch ID, but its port name is missing or of an unknown form.
    pub fn of(interface: &str, switch: Option<&str>, port: Option<&str>) -> Reading {
        let Some(switch) = switch else {
            let simulated = PortName::simulated(interface);
            return Ok(simulated.map(|name| Self { switch: None, name }));
        };
        let port =
            port.ok_or_else(|| format!("it is a port of switch {switch} without phys_port_name"))?;
        let name = PortName::parse(port)
            .ok_or_else(|| format!("its phys_port_name {port:?} is of no known form"))?;
        let switch = Some(switch.into());
        Ok(Some(Self { switch, name }))
    }
}

/// The inputs for finding the host's port on a DPU: each interface's eswitch port, and `--host-representor`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Representors {
    configured: Configured,
    readings: BTreeMap<Arc<str>, Reading>,
    /// The present names of configured interfaces that were renamed.
    renamed: BTreeMap<Arc<str>, Arc<str>>,
}

/// The kinds of representors, the preferred one first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Pf,
    Function,
    Simulated,
}

impl Representors {
    /// Starts with the configured representors, and no interface read.
    #[must_use]
    pub fn new(configured: Configured) -> Self {
        Self {
            configured,
            ..Self::default()
        }
    }

    /// The configured representors.
    #[must_use]
    pub const fn configured(&self) -> &Configured {
        &self.configured
    }

    /// Whether an interface was read, or found unreadable.
    #[must_use]
    pub fn knows(&self, interface: &str) -> bool {
        self.readings.contains_key(interface)
    }

    /// The interfaces that were read, or found unreadable.
    pub fn readings(&self) -> impl Iterator<Item = (&Arc<str>, &Reading)> {
        self.readings.iter()
    }

    /// Stores an interface's eswitch port, the absence of one, or the error from reading it.
    pub fn learn(&mut self, interface: &Arc<str>, reading: Reading) {
        self.readings.insert(Arc::clone(interface), reading);
    }

    /// Forgets the readings of the interfaces for which `is_wanted` is false.
    pub fn retain(&mut self, is_wanted: impl Fn(&Arc<str>) -> bool) {
        self.readings.retain(|name, _| is_wanted(name));
    }

    /// Records that the interface configured as `configured` is called `now`. Equal names remove
    /// the record.
    pub fn rename(&mut self, configured: &Arc<str>, now: &Arc<str>) {
        if configured == now {
            self.renamed.remove(configured);
        } else {
            self.renamed.insert(Arc::clone(configured), Arc::clone(now));
        }
    }

    fn current_name<'a>(&'a self, configured: &'a Arc<str>) -> &'a Arc<str> {
        self.renamed.get(configured).unwrap_or(configured)
    }

    fn port(&self, interface: &str) -> Option<&SwitchPort> {
        self.readings.get(interface)?.as_ref().ok()?.as_ref()
    }

    /// Whether an interface is a representor, by configuration or by its port name.
    #[must_use]
    pub fn faces_host(&self, interface: &str) -> bool {
        let mut configured = self.configured.names();
        configured.any(|name| **self.current_name(name) == *interface)
            || self
                .port(interface)
                .is_some_and(|port| port.name.is_representor())
    }

    /// Which of a bridge's ports leads to the host. `ports` are the interfaces of its ordinary ports
    /// by name; `is_default` says whether it is the default network's bridge.
    ///
    /// # Errors
    /// If the configured representor is not in `ports`, no port leads to the host, or the best candidates are several
    /// VFs or SFs. The message names the candidates and what to do.
    pub fn host_of<'a>(
        &self,
        bridge: &str,
        is_default: bool,
        ports: &[&'a str],
    ) -> Result<&'a str, String> {
        if let Some(configured) = self.configured.of(bridge, is_default) {
            let name = self.current_name(configured);
            let found = ports.iter().find(|port| **port == &**name);
            return found.copied().ok_or_else(|| {
                format!(
                    "the host's representor {name} (--host-representor) is not a port of this \
                     bridge, which has {}; add {name} to the bridge, or name another one",
                    list(ports.iter().copied().map(str::to_owned))
                )
            });
        }

        let known = ports.iter().filter_map(|port| self.port(port));
        let uplinks = known.filter(|port| !port.name.is_representor());
        let uplinks: Vec<_> = uplinks.map(|port| &port.switch).collect();
        let candidates = ports.iter().filter_map(|interface| {
            let SwitchPort { switch, name } = self.port(interface)?;
            let is_foreign = !uplinks.is_empty() && !uplinks.contains(&switch);
            let (rank, number) = match name.leads_to {
                LeadsTo::Outside(_) => return None,
                LeadsTo::Pf(_) => (Rank::Pf, None),
                LeadsTo::Vf(..) | LeadsTo::Sf(..) => (Rank::Function, None),
                // By number: rep0-10 comes after rep0-9.
                LeadsTo::Simulated(..) => (Rank::Simulated, Some(name)),
            };
            Some(((is_foreign, rank), number, *interface))
        });
        let mut candidates: Vec<_> = candidates.collect();
        candidates.sort_unstable();
        let Some((first, _, interface)) = candidates.first() else {
            return Err(format!(
                "none of its ports leads to the host ({}): add the host's representor to the \
                 bridge, or name its port by --host-representor",
                list(ports.iter().map(|port| self.describe(port)))
            ));
        };

        let tied = candidates.iter().take_while(|(rank, ..)| rank == first);
        if first.1 == Rank::Function && tied.clone().count() > 1 {
            let names = list(tied.map(|(_, _, interface)| (*interface).to_owned()));
            return Err(format!(
                "the host may be behind any of {names}: name its port by --host-representor"
            ));
        }
        Ok(interface)
    }

    fn describe(&self, interface: &str) -> String {
        match self.readings.get(interface) {
            Some(Ok(Some(port))) => format!("{interface}: {}", port.name),
            Some(Ok(None)) | None => format!("{interface}: no phys_switch_id"),
            Some(Err(problem)) => format!("{interface}: {problem}"),
        }
    }
}

fn list(names: impl Iterator<Item = String>) -> String {
    let names: Vec<String> = names.collect();
    if names.is_empty() {
        "no port".to_owned()
    } else {
        names.join(", ")
    }
}
