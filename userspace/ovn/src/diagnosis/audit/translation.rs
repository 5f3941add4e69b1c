//! The output of `ofproto/trace`: which flows a frame takes, bridge by bridge.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

use super::PortNames;
use crate::{openflow::Cookie, steering::plan::COOKIE};

/// How many lookups in flow tables one translation may make, all bridges together (`MAX_RESUBMITS` in Open
/// vSwitch); a frame that goes through conntrack is translated again after conntrack.
pub const RESUBMIT_LIMIT: usize = neighsteer_contract::audit::RESUBMIT_LIMIT as usize;

/// The parsed output of `ofproto/trace` for one frame.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Translation {
    /// The highest number of flow table lookups in one translation. Conntrack starts a new translation.
    pub lookups: usize,
    /// Whether Open vSwitch reached its resubmit limit, and skipped the remaining actions.
    pub over_limit: bool,
    /// The rest of each `Translation failed` line, including one for the resubmit limit.
    pub failures: Vec<String>,
    /// The bridges that the frame went through, each as often as it did.
    pub visits: Vec<Visit>,
    /// The datapath actions, as one string for each translation.
    pub datapath_actions: Vec<String>,
}

/// One pass of a frame through the flow tables of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Visit {
    /// The bridge.
    pub bridge: String,
    /// The number of patch ports between the traced bridge and this one.
    pub depth: usize,
    /// The `in_port` that the flow of the first lookup matches on; `None` if that flow has none, or no flow matched.
    pub in_port: Option<String>,
    /// The lookups in this bridge, in order.
    pub steps: Vec<Step>,
    /// The number of `controller` actions. On br-int these are packet-ins to ovn-controller.
    pub to_controller: usize,
    /// Whether the resubmit limit was reached in this bridge.
    pub cut_off: bool,
}

/// One lookup in a flow table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The table.
    pub table: u8,
    /// The flow's priority; `None` if no flow matched.
    pub priority: Option<u16>,
    /// The flow's cookie; 0 if it has none.
    #[serde(serialize_with = "hex")]
    pub cookie: Cookie,
    /// The flow's match, as it was printed.
    #[serde(rename = "match")]
    pub matched: String,
    /// The flow's actions, as far as they were carried out.
    pub actions: Vec<String>,
}

/// The parser's state for a bridge whose section of the trace has not ended yet.
struct OpenSection {
    visit: usize,
    /// The text column of the first lookup, without the padding of its table number. Lines further left belong to an
    /// outer bridge.
    indent: Option<usize>,
    /// For each lookup, the text column of its actions.
    steps: Vec<Option<usize>>,
}

impl Translation {
    /// Parses the output of `ofproto/trace`. Unknown lines are skipped.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut translation = Self::default();
        let mut open: Vec<OpenSection> = Vec::new();
        let mut lookups = 0;
        for line in text.lines() {
            let trimmed = line.trim_start();
            let column = line.len() - trimmed.len();
            if let Some(actions) = trimmed.strip_prefix("Datapath actions: ") {
                translation.datapath_actions.push(actions.to_owned());
                translation.lookups = translation.lookups.max(lookups);
                lookups = 0;
                open.clear();
                continue;
            }
            if let Some(failure) = trimmed.strip_prefix("Translation failed") {
                let failure = failure.trim_start();
                translation.failures.push(failure.to_owned());
                continue;
            }
            // Lines outside of bridges: the flow, the megaflow, rules.
            if column == 0 && (trimmed.is_empty() || trimmed.starts_with("Flow: ")) {
                continue;
            }

            // Beyond the resubmit limit a bridge has no lookup, and so no column that would end its section.
            open.pop_if(|last| last.indent.is_none() && parse_heading(trimmed).is_some());
            while let Some(OpenSection { indent, .. }) = open.last()
                && indent.is_some_and(|indent| column < indent)
            {
                open.pop();
            }
            if let Some(bridge) = parse_heading(trimmed) {
                open.push(OpenSection {
                    visit: translation.visits.len(),
                    indent: None,
                    steps: Vec::new(),
                });
                translation.visits.push(Visit {
                    bridge: bridge.to_owned(),
                    depth: open.len() - 1,
                    ..Visit::default()
                });
            } else if let Some(current) = open.last_mut()
                && let Some(visit) = translation.visits.get_mut(current.visit)
            {
                lookups += usize::from(current.parse_line(visit, column, trimmed));
            }
        }
        translation.lookups = translation.lookups.max(lookups);
        let mut failures = translation.failures.iter();
        translation.over_limit = text.contains("resubmit actions <<<<")
            || failures.any(|failure| failure.contains("resubmits"));
        translation
    }

    /// Whether the frame is a request that goes to the agent alone, which then sends it by `NORMAL`.
    #[doc(hidden)]
    #[must_use]
    pub fn ends_at_resolver(&self) -> bool {
        let visits = self.visits.iter().filter(|visit| visit.depth == 0);
        visits.flat_map(|visit| &visit.steps).any(|step| {
            // Packet-ins of frames that the bridge also forwards have a meter, or `NORMAL` after them.
            matches!(step.actions.as_slice(), [only] if step.cookie == COOKIE
                && only.starts_with("controller(")
                && !only.contains("meter_id="))
        })
    }

    /// Replaces port numbers by names. `ofproto/trace --names` does that too, but takes seconds on a node with hundreds
    /// of ports.
    #[must_use]
    pub fn with_names(mut self, names: &PortNames, datapath: &DatapathPorts) -> Self {
        for visit in &mut self.visits {
            let named = |port: &str| names.printed(&visit.bridge, port);
            if let Some(port) = &mut visit.in_port
                && let Some(name) = named(port)
            {
                *port = name.to_string();
            }
            for step in &mut visit.steps {
                let fields = step.matched.split(',').map(|field| {
                    let name = field.strip_prefix("in_port=").and_then(named);
                    name.map_or_else(|| field.to_owned(), |name| format!("in_port={name}"))
                });
                step.matched = fields.collect::<Vec<_>>().join(",");
                for action in &mut step.actions {
                    if let Some(name) = action.strip_prefix("output:").and_then(named) {
                        *action = format!("output:{name}");
                    }
                }
            }
        }
        for actions in &mut self.datapath_actions {
            *actions = datapath.name(actions);
        }
        self
    }
}

/// The port names by datapath port number (`dpif/show`). Datapath actions are printed with these numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatapathPorts(BTreeMap<String, String>);

impl DatapathPorts {
    /// Reads the output of `dpif/show`: `name ofport/number: (type)`, a line a port. Patch ports have
    /// no number.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let ports = text.lines().filter_map(|line| {
            let (name, rest) = line.trim().rsplit_once(": (")?.0.rsplit_once(' ')?;
            let (_, number) = rest.split_once('/')?;
            number.parse::<u32>().ok()?;
            Some((number.to_owned(), name.to_owned()))
        });
        Self(ports.collect())
    }

    /// Replaces the port numbers in datapath actions by names.
    fn name(&self, actions: &str) -> String {
        let mut depth = 0_usize;
        let parts = actions.split(|c: char| {
            match c {
                '(' => depth += 1,
                ')' => depth = depth.saturating_sub(1),
                _ => {}
            }
            depth == 0 && c == ','
        });
        let named = parts.map(|part| self.0.get(part).map_or(part, String::as_str));
        named.collect::<Vec<_>>().join(",")
    }
}

impl OpenSection {
    /// Parses one line of a bridge's section into `visit`, and returns whether the line is a lookup.
    fn parse_line(&mut self, visit: &mut Visit, column: usize, text: &str) -> bool {
        if let Some(step) = parse_lookup(text) {
            // Numbers are padded to two digits.
            let indent = column.saturating_sub(usize::from(step.table < 10));
            if self.indent.is_none() {
                self.indent = Some(indent);
                visit.in_port = in_port(&step.matched);
            }
            visit.steps.push(step);
            self.steps.push(None);
            return true;
        }

        if text.starts_with(">>>>") && text.contains("resubmit actions") {
            visit.cut_off = true;
        }
        let is_detail = text.starts_with("->") || text.starts_with(">>") || text.starts_with("--");
        if is_detail {
            return false;
        }
        let Some(last) = self.steps.last_mut() else {
            return false;
        };
        // The first action after a lookup sets the column of all its actions.
        last.get_or_insert(column);
        let owner = self.steps.iter().rposition(|start| *start == Some(column));
        if let Some(step) = owner.and_then(|index| visit.steps.get_mut(index)) {
            step.actions.push(text.to_owned());
        }
        visit.to_controller += usize::from(text.starts_with("controller("));
        false
    }
}

fn hex<S: Serializer>(cookie: &Cookie, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(cookie)
}

fn parse_heading(text: &str) -> Option<&str> {
    text.strip_prefix("bridge(\"")?.strip_suffix("\")")
}

/// Parses a lookup line, such as `36. reg0=0x1,metadata=0x2, priority 100, cookie 0xab` or `0. No match.`
fn parse_lookup(text: &str) -> Option<Step> {
    let (table, rest) = text.split_once(". ")?;
    let mut step = Step {
        table: table.parse().ok()?,
        ..Step::default()
    };
    for part in rest.split(", ") {
        if let Some(value) = part.strip_prefix("priority ") {
            step.priority = value.parse().ok();
        } else if let Some(value) = part.strip_prefix("cookie 0x") {
            step.cookie = Cookie(u64::from_str_radix(value, 16).unwrap_or_default());
        } else if !part.starts_with("No match") {
            part.clone_into(&mut step.matched);
        }
    }
    Some(step)
}

fn in_port(matched: &str) -> Option<String> {
    let mut fields = matched.split(',');
    let port = fields.find_map(|field| field.strip_prefix("in_port="))?;
    Some(port.trim_matches('"').to_owned())
}
