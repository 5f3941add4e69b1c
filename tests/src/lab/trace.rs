//! Parses the output of `ofproto/trace` for one frame.

/// One lookup in a flow table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookup {
    /// The bridge that the table belongs to.
    pub bridge: String,
    /// The table's number.
    pub table: u8,
    /// The flow's priority; `None` when nothing matched.
    pub priority: Option<u16>,
    /// The flow's cookie, or 0 if unset.
    pub cookie: u64,
    /// The match as printed, without priority and cookie.
    pub matched: String,
}

/// A summary of how Open vSwitch translated a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trace {
    /// The total number of table lookups across all bridges. The limit is 4,096.
    pub lookups: usize,
    /// Whether translation hit the resubmit limit.
    pub over_limit: bool,
    /// The flows that matched in table 0 of the external bridge, in order.
    pub external_lookups: Vec<Lookup>,
    /// The number of times the frame entered the integration bridge (once per patch port it was
    /// sent to).
    pub br_int_copies: usize,
    /// The number of routers that would learn a binding. `put_arp` and `put_nd` appear in the trace
    /// as `controller` actions.
    pub routers_that_learn: usize,
    /// The final datapath actions, using port names.
    pub datapath_actions: String,
    /// The unparsed trace output.
    pub raw: String,
}

impl Trace {
    /// Parses the output of `ofproto/trace --names`.
    #[must_use]
    pub fn parse(external_bridge: &str, raw: String) -> Self {
        let mut lookups = 0;
        let mut external_lookups = Vec::new();
        let mut br_int_copies = 0;
        let mut routers_that_learn = 0;
        let mut datapath_actions = String::new();
        // A stack of `(indent, name)` for the enclosing bridge headings, used to attribute each
        // lookup to a bridge.
        let mut bridges: Vec<(usize, String)> = Vec::new();
        for line in raw.lines() {
            let text = line.trim_start();
            let indent = line.len() - text.len();
            if let Some(name) = bridge_heading(text) {
                bridges.retain(|(heading_indent, _)| *heading_indent < indent);
                bridges.push((indent, name.to_owned()));
                if name != external_bridge {
                    br_int_copies += 1;
                }
            } else if let Some(lookup) = parse_lookup(text) {
                lookups += 1;
                // Table numbers are right-aligned, so their indent can differ from the bridge
                // heading's by one column.
                let enclosing_bridge = bridges
                    .iter()
                    .rev()
                    .find(|(heading_indent, _)| *heading_indent <= indent)
                    .or(bridges.first());
                if let Some((_, bridge)) = enclosing_bridge
                    && bridge == external_bridge
                    && lookup.table == 0
                {
                    external_lookups.push(Lookup {
                        bridge: bridge.clone(),
                        ..lookup
                    });
                }
            } else if text.starts_with("controller(") {
                // Skip the agent's packet-ins. Unlike OVN's, they specify a controller ID.
                let is_for_agent = text.split(['(', ',']).any(|field| field.starts_with("id="));
                if !is_for_agent {
                    routers_that_learn += 1;
                }
            } else if let Some(actions) = text.strip_prefix("Datapath actions: ") {
                datapath_actions = actions.to_owned();
            }
        }
        Self {
            lookups,
            over_limit: raw.contains("over 4096 resubmit actions"),
            external_lookups,
            br_int_copies,
            routers_that_learn,
            datapath_actions,
            raw,
        }
    }

    /// Returns the priority of the first flow that matched in table 0 of the external bridge.
    #[must_use]
    pub fn priority(&self) -> Option<u16> {
        self.external_lookups.first()?.priority
    }

    /// Returns whether the datapath outputs the frame to the named port.
    #[must_use]
    pub fn outputs_to(&self, port: &str) -> bool {
        self.datapath_actions
            .split(',')
            .any(|action| action.trim_matches('"') == port)
    }
}

fn bridge_heading(text: &str) -> Option<&str> {
    text.strip_prefix("bridge(\"")?.strip_suffix("\")")
}

/// Parses a line such as `36. reg0=0x1,metadata=0x2, priority 100, cookie 0xab`, or `0. No match.`
fn parse_lookup(text: &str) -> Option<Lookup> {
    let (table, rest) = text.split_once(". ")?;
    let table = table.parse().ok()?;
    let mut priority = None;
    let mut cookie = 0;
    let mut matched = "";
    for part in rest.split(", ") {
        if let Some(value) = part.strip_prefix("priority ") {
            priority = value.parse().ok();
        } else if let Some(value) = part.strip_prefix("cookie 0x") {
            cookie = u64::from_str_radix(value, 16).unwrap_or_default();
        } else if part != "No match." {
            matched = part;
        }
    }
    Some(Lookup {
        // The line does not name its bridge, so the caller fills this in.
        bridge: String::new(),
        table,
        priority,
        cookie,
        matched: matched.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_TRACE: &str = r#"Flow: arp,in_port=eth1

bridge("br-ex")
---------------
 0. in_port=1,dl_dst=02:42:ac:12:00:03, priority 52, cookie 0x6691
    output:"patch-a"

    bridge("br-int")
    ----------------
         0. in_port="patch-b",vlan_tci=0x0000/0x1000, priority 100, cookie 0x12301dca
            resubmit(,8)
         8. metadata=0x4d, priority 50, cookie 0xb43700f2
            resubmit(,73)
            73. No match.
                    drop
        36. reg14=0x2, priority 0
            controller(userdata=00.00.00.01)
            >>>> over 4096 resubmit actions <<<<
    NORMAL
     -> forwarding to learned port

Final flow: unchanged
Datapath actions: userspace(pid=0,controller(reason=1,dont_send=0)),br-ex
"#;

    #[test]
    fn parses_sample_trace() {
        let trace = Trace::parse("br-ex", SAMPLE_TRACE.to_owned());
        assert_eq!(trace.lookups, 5);
        assert_eq!(trace.br_int_copies, 1);
        assert_eq!(trace.routers_that_learn, 1);
        assert!(trace.over_limit);
        assert_eq!(trace.priority(), Some(52));
        let [flow] = trace.external_lookups.as_slice() else {
            panic!("{:?}", trace.external_lookups);
        };
        assert_eq!(flow.cookie, 0x6691);
        assert_eq!(flow.matched, "in_port=1,dl_dst=02:42:ac:12:00:03");
        assert!(trace.outputs_to("br-ex"));
        assert!(!trace.outputs_to("eth1"));
    }
}
