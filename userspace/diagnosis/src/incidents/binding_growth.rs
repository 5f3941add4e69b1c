//! Detects `binding-table-grows`. Certain gateway router options cause `MAC_Binding` to grow with
//! the size of the network, rather than with the number of neighbours that pods actually use.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_contract::words::{self, names};
use neighsteer_ovn::model::{
    constants::AGE_THRESHOLD_OPTION,
    gateway::network_name,
    rows::Rows,
    topology::{BridgeGroup, GatewayRouter},
};

use super::{Cause, Diagnosis, Figures, Finding};

const ALWAYS_LEARN: &str = "always_learn_from_arp_request";
/// Report `binding-table-grows` once the routers sharing a misconfigured option have this many rows
/// in total. OVN itself imposes no limit.
const MANY_ROWS: usize = 1_000;

/// `MAC_Binding` row counts per gateway router.
#[derive(Clone, Debug, Default)]
pub struct RowCounts {
    /// Row counts, keyed by the router's external port.
    pub by_port: BTreeMap<Arc<str>, usize>,
    /// Whether some routers were skipped because there are too many rows to read.
    pub is_partial: bool,
}

impl RowCounts {
    /// Returns a router's row count, or 0 if its rows were not counted.
    #[must_use]
    pub fn for_router(&self, router: &GatewayRouter) -> usize {
        self.by_port
            .get(&router.external_port)
            .copied()
            .unwrap_or_default()
    }
}

/// The routers on a bridge that accumulate `MAC_Binding` rows, because either
/// `always_learn_from_arp_request` is enabled or no `mac_binding_age_threshold` applies.
#[derive(Clone, Debug, Default)]
pub struct BindingGrowth {
    /// Router names, grouped by misconfigured option. The sets are never empty.
    routers: BTreeMap<WrongOption, BTreeSet<Arc<str>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WrongOption {
    AlwaysLearns,
    NeverAges,
}

impl BindingGrowth {
    /// Finds the routers in `group` whose options allow rows to accumulate.
    #[must_use]
    pub fn detect(group: &BridgeGroup, rows: &Rows) -> Self {
        // OVN defaults to true, and treats any value other than `false` as true.
        let always_learning: BTreeSet<_> = rows
            .routers
            .values()
            .filter(|router| {
                router
                    .options
                    .get(ALWAYS_LEARN)
                    .is_none_or(|value| !value.eq_ignore_ascii_case("false"))
            })
            .map(|router| &router.name)
            .collect();
        let mut routers = BTreeMap::<_, BTreeSet<_>>::new();
        for router in group.routers() {
            // The threshold can vary by prefix, so use the node's own addresses as a proxy for its
            // neighbours.
            let never_ages = |address| {
                router
                    .mac_binding_age_threshold
                    .for_address(address)
                    .is_none()
            };
            let mut record = |option| {
                routers
                    .entry(option)
                    .or_default()
                    .insert(Arc::clone(&router.name));
            };
            if always_learning.contains(&router.name) {
                record(WrongOption::AlwaysLearns);
            }
            if group.node_addresses.iter().copied().any(never_ages) {
                record(WrongOption::NeverAges);
            }
        }
        Self { routers }
    }

    /// Returns a finding for each misconfigured option, regardless of row count.
    #[must_use]
    pub fn warnings(&self, group: &BridgeGroup, counts: &RowCounts) -> Vec<Finding> {
        self.routers
            .iter()
            .map(|(option, routers)| option.finding(group, routers, counts))
            .collect()
    }

    /// Returns a finding for each misconfigured option whose routers have at least 1,000 rows in
    /// total. `count` is only called if something is misconfigured.
    #[must_use]
    pub fn findings(&self, group: &BridgeGroup, count: impl FnOnce() -> RowCounts) -> Vec<Finding> {
        if self.routers.is_empty() {
            return Vec::new();
        }
        let mut findings = self.warnings(group, &count());
        findings.retain(|finding| {
            let figures = finding.figures.as_ref();
            figures.is_some_and(|figures| figures.count >= MANY_ROWS as u64)
        });
        findings
    }
}

impl WrongOption {
    fn finding(
        self,
        group: &BridgeGroup,
        router_names: &BTreeSet<Arc<str>>,
        counts: &RowCounts,
    ) -> Finding {
        let routers: Vec<_> = group
            .routers()
            .filter(|router| router_names.contains(&router.name))
            .collect();
        let rows: usize = routers.iter().map(|router| counts.for_router(router)).sum();
        let (option, wrong_setting, growth, correct_value) = match self {
            Self::AlwaysLearns => (
                ALWAYS_LEARN,
                format!("{ALWAYS_LEARN}=true"),
                "each of these routers gets a row for every host whose ARP request or \
                 announcement reaches it",
                "false",
            ),
            Self::NeverAges => (
                AGE_THRESHOLD_OPTION,
                format!("no {AGE_THRESHOLD_OPTION} in effect"),
                "these routers keep the row of every neighbour that they have ever resolved, \
                 even if its MAC is stale",
                "300",
            ),
        };
        let at_least = if counts.is_partial { "at least " } else { "" };
        let diagnosis = Diagnosis {
            cause: Cause::BindingTableGrows,
            bridge: Some(Arc::clone(&group.bridge)),
            subject: option.into(),
            what: format!(
                "MAC_Binding has {at_least}{} for {} with {wrong_setting}: {}",
                words::count(rows, "row"),
                words::count(routers.len(), "gateway router"),
                names(router_names)
            ),
            effect: format!(
                "{growth}; each row costs ovn-controller and ovs-vswitchd memory and time, which \
                 delays first packets of all networks"
            ),
            advice: format!(
                "run `ovn-nbctl set Logical_Router ROUTER options:{option}={correct_value}` for \
                 each router to restore the value that OVN-Kubernetes sets, and find out what \
                 changed it"
            ),
        };
        let networks = routers
            .iter()
            .map(|router| network_name(router.network.as_deref()));
        let figures = Figures {
            limit: Some(MANY_ROWS as u64),
            networks: networks.collect(),
            ..Figures::new(rows, "rows")
        };
        diagnosis.with_figures(figures)
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::{
        fixtures::{Network, Node, Recorded},
        model::topology::{Incumbents as PreviousSources, build},
    };

    use super::*;

    /// Runs the check on a node with 20 UDN routers, each with `option` set to `value` and
    /// `rows_each` rows.
    fn findings_with(option: &str, value: Option<&str>, rows_each: usize) -> Vec<Finding> {
        let networks: Vec<_> = (0..20)
            .map(|number| Network::user_defined(&format!("net{number}"), 10 + number))
            .chain([Network::default_network()])
            .collect();
        let mut rows = Node::new(&networks).rows();
        let routers = rows.routers.values_mut();
        for router in routers.filter(|router| router.name.contains("net")) {
            router.options.remove(option);
            if let Some(value) = value {
                router.options.insert(option.into(), value.into());
            }
        }
        let group = &build(&rows, &PreviousSources::new()).groups[0];
        let by_port = group
            .routers()
            .map(|router| (Arc::clone(&router.external_port), rows_each));
        let counts = RowCounts {
            by_port: by_port.collect(),
            is_partial: false,
        };
        BindingGrowth::detect(group, &rows).findings(group, || counts)
    }

    #[test]
    fn always_learn_is_reported_above_row_threshold() {
        for value in [Some("true"), Some("no"), None] {
            let [finding] = &*findings_with(ALWAYS_LEARN, value, 250) else {
                panic!("{value:?}");
            };
            let what = &finding.diagnosis.what;
            let start = "MAC_Binding has 5000 rows for 20 gateway routers with \
                always_learn_from_arp_request=true: GR_";
            assert!(what.starts_with(start), "{what}");
            assert_eq!(finding.figures.as_ref().unwrap().networks.len(), 20);
            assert_eq!(findings_with(ALWAYS_LEARN, value, 5), []);
        }
        assert_eq!(findings_with(ALWAYS_LEARN, Some("False"), 250), []);
    }

    #[test]
    fn ineffective_age_threshold_is_reported() {
        for value in [None, Some("0"), Some("5m"), Some("10.0.0.0/8:300")] {
            let findings = findings_with(AGE_THRESHOLD_OPTION, value, 250);
            assert_eq!(
                findings[0].diagnosis.subject, AGE_THRESHOLD_OPTION,
                "{value:?}"
            );
        }
        assert_eq!(
            findings_with(AGE_THRESHOLD_OPTION, Some("10.0.0.0/8:0;60"), 250),
            []
        );
    }

    #[test]
    fn ovn_kubernetes_defaults_produce_no_warnings() {
        for node in [Recorded::STEERED, Recorded::LOCAL_GATEWAY, Recorded::VLAN] {
            for group in &node.topology().groups {
                let growth = BindingGrowth::detect(group, &node.rows());
                assert_eq!(growth.warnings(group, &RowCounts::default()), []);
            }
        }
    }
}
