//! Parses `ofproto/trace` output into the flows that a frame matched on each bridge.
//!
//! "Translation" is Open vSwitch's term for running a frame through the flow tables to compute its
//! datapath actions. The output has one indented section for each bridge that the frame enters.

use std::collections::BTreeMap;

use neighsteer_openflow::ids::Cookie;
use neighsteer_ovn::steering::plan::COOKIE;
use serde::{Serialize, Serializer};

use super::PortNames;

/// The maximum number of flow table lookups per translation, across all bridges (`MAX_RESUBMITS` in
/// Open vSwitch). Passing through conntrack starts a new translation.
pub const RESUBMIT_LIMIT: usize = neighsteer_contract::resubmits::RESUBMIT_LIMIT as usize;

/// The parsed output of `ofproto/trace` for one frame.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Translation {
    /// The highest number of flow table lookups in one translation. Conntrack starts a new
    /// translation.
    pub lookups: usize,
    /// Whether Open vSwitch reached its resubmit limit, and skipped the remaining actions.
    pub over_limit: bool,
    /// The message from each `Translation failed` line, including resubmit limit failures.
    pub failures: Vec<String>,
    /// The bridges the frame passed through, with one entry per pass.
    pub visits: Vec<Visit>,
    /// The datapath actions, one string per translation.
    pub datapath_actions: Vec<String>,
}

/// One pass of a frame through the flow tables of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Visit {
    /// The bridge.
    pub bridge: String,
    /// The number of patch ports between the traced bridge and this one.
    pub depth: usize,
    /// The `in_port` matched by the first flow. `None` if that flow does not match on a port, or if
    /// no flow matched.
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
    /// The actions that were actually executed.
    pub actions: Vec<String>,
}

/// Parser state for a bridge section that is still being read.
struct OpenSection {
    /// The section's index in `Translation::visits`.
    visit: usize,
    /// The indentation of the first lookup, ignoring table number padding. Lines with less
    /// indentation belong to an outer bridge.
    indent: Option<usize>,
    /// The indentation of each lookup's actions.
    action_indents: Vec<Option<usize>>,
}

impl Translation {
    /// Parses the output of `ofproto/trace`. Unknown lines are skipped.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut translation = Self::default();
        let mut open_sections: Vec<OpenSection> = Vec::new();
        let mut lookups = 0;
        for line in text.lines() {
            let trimmed = line.trim_start();
            let column = line.len() - trimmed.len();
            if let Some(actions) = trimmed.strip_prefix("Datapath actions: ") {
                translation.datapath_actions.push(actions.to_owned());
                translation.lookups = translation.lookups.max(lookups);
                lookups = 0;
                open_sections.clear();
                continue;
            }
            if let Some(failure) = trimmed.strip_prefix("Translation failed") {
                let failure = failure.trim_start();
                translation.failures.push(failure.to_owned());
                continue;
            }
            // Skip top-level lines that do not belong to a bridge.
            if column == 0 && (trimmed.is_empty() || trimmed.starts_with("Flow: ")) {
                continue;
            }

            // Bridges entered after the resubmit limit have no lookups, so indentation cannot be
            // used to close their sections. The next heading closes them instead.
            open_sections.pop_if(|last| last.indent.is_none() && parse_heading(trimmed).is_some());
            while let Some(OpenSection { indent, .. }) = open_sections.last()
                && indent.is_some_and(|indent| column < indent)
            {
                open_sections.pop();
            }
            if let Some(bridge) = parse_heading(trimmed) {
                open_sections.push(OpenSection {
                    visit: translation.visits.len(),
                    indent: None,
                    action_indents: Vec::new(),
                });
                translation.visits.push(Visit {
                    bridge: bridge.to_owned(),
                    depth: open_sections.len() - 1,
                    ..Visit::default()
                });
            } else if let Some(current) = open_sections.last_mut()
                && let Some(visit) = translation.visits.get_mut(current.visit)
            {
                let is_lookup = current.parse_line(visit, column, trimmed);
                if is_lookup {
                    lookups += 1;
                }
            }
        }
        translation.lookups = translation.lookups.max(lookups);
        let mut failures = translation.failures.iter();
        translation.over_limit = text.contains("resubmit actions <<<<")
            || failures.any(|failure| failure.contains("resubmits"));
        translation
    }

    /// Whether the frame is a request delivered only to the agent, which then forwards it with
    /// `NORMAL`.
    #[must_use]
    pub fn ends_at_resolver(&self) -> bool {
        let visits = self.visits.iter().filter(|visit| visit.depth == 0);
        visits.flat_map(|visit| &visit.steps).any(|step| {
            // If the bridge also forwards the frame, the packet-in is either metered or followed by
            // `NORMAL`.
            let [action] = step.actions.as_slice() else {
                return false;
            };
            step.cookie == COOKIE
                && action.starts_with("controller(")
                && !action.contains("meter_id=")
        })
    }

    /// Replaces port numbers with names. `ofproto/trace --names` does the same, but takes seconds
    /// on a node with hundreds of ports.
    #[must_use]
    pub fn with_names(mut self, names: &PortNames, datapath: &DatapathPorts) -> Self {
        for visit in &mut self.visits {
            let port_name = |port: &str| names.name_on_bridge(&visit.bridge, port);
            if let Some(port) = &mut visit.in_port
                && let Some(name) = port_name(port)
            {
                *port = name.to_string();
            }
            for step in &mut visit.steps {
                let fields = step.matched.split(',').map(|field| {
                    let name = field.strip_prefix("in_port=").and_then(port_name);
                    name.map_or_else(|| field.to_owned(), |name| format!("in_port={name}"))
                });
                step.matched = fields.collect::<Vec<_>>().join(",");
                for action in &mut step.actions {
                    if let Some(name) = action.strip_prefix("output:").and_then(port_name) {
                        *action = format!("output:{name}");
                    }
                }
            }
        }
        for actions in &mut self.datapath_actions {
            *actions = datapath.replace_numbers(actions);
        }
        self
    }
}

/// Maps the port numbers used in datapath actions to port names (from `dpif/show`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatapathPorts(BTreeMap<String, String>);

impl DatapathPorts {
    /// Parses `dpif/show` output, which has one `name ofport/number: (type)` line per port. Patch
    /// ports lack a datapath number and are skipped.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let ports = text.lines().filter_map(|line| {
            let (port, _port_type) = line.trim().rsplit_once(": (")?;
            let (name, rest) = port.rsplit_once(' ')?;
            let (_, number) = rest.split_once('/')?;
            // Skip patch ports, whose number is `none`.
            number.parse::<u32>().ok()?;
            Some((number.to_owned(), name.to_owned()))
        });
        Self(ports.collect())
    }

    /// Replaces the port numbers in datapath actions with names.
    fn replace_numbers(&self, actions: &str) -> String {
        // Split only at commas outside parentheses.
        let mut depth = 0_usize;
        actions
            .split(|c: char| {
                match c {
                    '(' => depth += 1,
                    ')' => depth = depth.saturating_sub(1),
                    _ => {}
                }
                depth == 0 && c == ','
            })
            .map(|part| self.0.get(part).map_or(part, String::as_str))
            .collect::<Vec<_>>()
            .join(",")
    }
}

impl OpenSection {
    /// Parses one line of a bridge's section into `visit`, and returns whether the line is a
    /// lookup.
    fn parse_line(&mut self, visit: &mut Visit, column: usize, text: &str) -> bool {
        if let Some(step) = parse_lookup(text) {
            // Table numbers are padded to two digits.
            let padding = if step.table < 10 { 1 } else { 0 };
            let indent = column.saturating_sub(padding);
            if self.indent.is_none() {
                self.indent = Some(indent);
                visit.in_port = in_port(&step.matched);
            }
            visit.steps.push(step);
            self.action_indents.push(None);
            return true;
        }

        if text.starts_with(">>>>") && text.contains("resubmit actions") {
            visit.cut_off = true;
        }
        let is_detail = text.starts_with("->") || text.starts_with(">>") || text.starts_with("--");
        if is_detail {
            return false;
        }
        let Some(latest_indent) = self.action_indents.last_mut() else {
            return false;
        };
        // The first action after a lookup sets the column of all its actions.
        latest_indent.get_or_insert(column);
        // An action that follows a resubmit belongs to an earlier lookup with the same column.
        let step_index = self
            .action_indents
            .iter()
            .rposition(|start| *start == Some(column));
        if let Some(step) = step_index.and_then(|index| visit.steps.get_mut(index)) {
            step.actions.push(text.to_owned());
        }
        if text.starts_with("controller(") {
            visit.to_controller += 1;
        }
        false
    }
}

fn hex<S: Serializer>(cookie: &Cookie, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(cookie)
}

fn parse_heading(text: &str) -> Option<&str> {
    text.strip_prefix("bridge(\"")?.strip_suffix("\")")
}

/// Parses a lookup line, such as `36. reg0=0x1,metadata=0x2, priority 100, cookie 0xab` or
/// `0. No match.`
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
    let port = matched
        .split(',')
        .find_map(|field| field.strip_prefix("in_port="))?;
    Some(port.trim_matches('"').to_owned())
}
