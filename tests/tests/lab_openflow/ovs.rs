//! A test fixture that runs ovs-vswitchd with a single bridge and inspects it using ovs-ofctl.

use std::path::Path;

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{description::PortDescription, flow::Flow, parse::parse_dump};
use neighsteer_tests::dummy_switch::DummySwitch;

pub const BRIDGE: &str = "br-ex";
const PORTS_PER_BATCH: usize = 125;

/// An ovs-vswitchd with one bridge.
pub struct Ovs(DummySwitch);

impl Ovs {
    /// Starts a switch whose bridge has no flows and only the LOCAL port.
    pub fn start() -> Self {
        let ovs = Self(DummySwitch::start().unwrap());
        ovs.add_bridge();
        ovs
    }

    pub fn add_bridge(&self) {
        self.0.add_bridge(BRIDGE, "02:42:ac:12:00:03").unwrap();
        // Delete the default `NORMAL` flow.
        self.ofctl(&["del-flows"], &[]);
    }

    /// Adds a port named `p<number>` for each number. Ports are added in batches because ovs-vsctl
    /// takes quadratic time in the number of ports.
    pub fn add_ports(&self, numbers: impl Iterator<Item = u16>) {
        let ports: Vec<(String, u16)> = numbers
            .map(|number| (format!("p{number}"), number))
            .collect();
        let ports: Vec<(&str, u16)> = ports
            .iter()
            .map(|(name, number)| (name.as_str(), *number))
            .collect();
        for batch in ports.chunks(PORTS_PER_BATCH) {
            self.0.add_ports(BRIDGE, batch).unwrap();
        }
    }

    pub fn rundir(&self) -> &Path {
        self.0.run_directory()
    }

    pub fn kill_switch(&mut self) {
        self.0.kill_vswitchd();
    }

    pub fn vsctl(&self, arguments: &[&str]) {
        self.0.vsctl(arguments).unwrap();
    }

    /// Runs `ovs-ofctl -O OpenFlow13 <command> <bridge> <arguments>`.
    pub fn ofctl(&self, command: &[&str], arguments: &[&str]) -> String {
        let options = [&["-O", "OpenFlow13"], command].concat();
        self.0.ofctl(&options, BRIDGE, arguments).unwrap()
    }

    /// Sets or clears the no-flood flag using ovs-ofctl.
    pub fn mod_port(&self, port: &str, flag: &str) {
        let options = ["-O", "OpenFlow10", "mod-port"];
        self.0.ofctl(&options, BRIDGE, &[port, flag]).unwrap();
    }

    /// Returns the sorted output of `ovs-ofctl dump-flows`, without counters or ages.
    pub fn dump(&self) -> Vec<String> {
        let text = self.ofctl(&["--no-stats", "--no-names", "dump-flows"], &[]);
        let mut flows: Vec<String> = text
            .lines()
            .filter(|line| line.contains("actions="))
            .map(|line| line.trim().to_owned())
            .collect();
        flows.sort();
        flows
    }

    /// Returns the parsed output of `ovs-ofctl dump-flows`.
    pub fn flows(&self) -> Vec<Flow> {
        let installed = parse_dump(&self.ofctl(&["--no-names", "dump-flows"], &[])).unwrap();
        installed
            .into_iter()
            .map(|installed| installed.flow)
            .collect()
    }

    /// Returns all ports except LOCAL. For each, ovs-ofctl prints a line like ` 5(p5): addr:…`,
    /// followed by lines with its flags.
    pub fn ports(&self) -> Vec<PortDescription> {
        let options = ["-O", "OpenFlow10", "dump-ports-desc"];
        let text = self.0.ofctl(&options, BRIDGE, &[]).unwrap();
        // Each piece ends with a port's number and name. The next piece holds that port's flags.
        let pieces: Vec<&str> = text.split("): addr:").collect();
        let mut ports: Vec<PortDescription> = pieces
            .iter()
            .zip(&pieces[1..])
            .filter_map(|(heading, details)| {
                let (number, name) = heading.lines().last()?.trim_start().split_once('(')?;
                let config = details.lines().find(|line| line.contains("config:"))?;
                Some(PortDescription {
                    ofport: OfPort::from_column(number.parse().ok())?,
                    name: name.to_owned(),
                    no_flood: config.contains("NO_FLOOD"),
                })
            })
            .collect();
        ports.sort_by_key(|port| port.ofport);
        ports
    }
}
