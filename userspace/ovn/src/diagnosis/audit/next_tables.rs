//! Which tables a flow's actions hand a frame on to.

use std::collections::BTreeSet;

use crate::openflow::{Action, ExtraAction, Flow};

/// The tables that a flow's frames may go on to; `None` if an action is unknown, and so may lead to any table.
pub(super) fn next_tables(flow: &Flow) -> Option<BTreeSet<u8>> {
    let mut tables = BTreeSet::new();
    for action in &flow.actions {
        match action {
            Action::Other(text) => match ExtraAction::of(action) {
                Some(ExtraAction::CloneResubmits(resubmits)) => tables.extend(resubmits),
                _ => tables.extend(next_table(text, flow.table)?),
            },
            Action::Resubmit(table) => tables.extend([table]),
            _ => {}
        }
    }
    Some(tables)
}

/// Formats an action of a flow in `current_table`. A Nicira action that was read as bytes gets its name in ovs-actions(7).
pub(super) fn action_name(text: &str, current_table: u8) -> String {
    let Some(hex) = text.strip_prefix("action(65535,0x2320") else {
        return text.to_owned();
    };
    let name = match hex
        .get(..4)
        .and_then(|subtype| u16::from_str_radix(subtype, 16).ok())
    {
        Some(1 | 14 | 44) => "resubmit",
        Some(6) => "move",
        Some(7 | 33) => "load",
        Some(8) => "note",
        Some(16) => "learn",
        Some(20 | 37) => "controller",
        Some(35) => "ct",
        Some(42) => "clone",
        Some(43) => return "ct_clear".to_owned(),
        Some(49) => "check_pkt_larger",
        _ => "extension",
    };
    match nicira_next_table(hex, current_table).flatten() {
        Some(table) => format!("{name}(table={table})"),
        None => format!("{name}(…)"),
    }
}

/// The table in which an action of a flow in table `current_table` continues. `Some(None)` if there is no such table; `None` if
/// the action is unknown.
fn next_table(text: &str, current_table: u8) -> Option<Option<u8>> {
    if let Some(experimenter) = text.strip_prefix("action(65535,0x2320") {
        return nicira_next_table(experimenter, current_table);
    }
    let (name, rest) = text.split_once(['(', ':', '=']).unwrap_or((text, ""));
    let inner = rest.trim_end_matches(')');
    match name {
        "goto_table" => inner.trim().parse().ok().map(Some),
        "resubmit" if text.starts_with("resubmit(") => match inner.split(',').nth(1) {
            None | Some("") => Some(Some(current_table)),
            Some(table) => table.trim().parse().ok().map(Some),
        },
        "resubmit" => Some(Some(current_table)),
        "ct" => match rest.split_once("table=") {
            None => Some(None),
            Some((_, table)) => {
                let mut parts = table.split(|c: char| !c.is_ascii_digit());
                parts.next()?.parse().ok().map(Some)
            }
        },
        "ct_clear" | "set_field" | "load" | "move" | "push_vlan" | "pop_vlan" | "strip_vlan"
        | "mod_vlan_vid" | "mod_vlan_pcp" | "mod_dl_src" | "mod_dl_dst" | "mod_nw_src"
        | "mod_nw_dst" | "set_queue" | "dec_ttl" | "CONTROLLER" | "controller" | "IN_PORT"
        | "ALL" | "check_pkt_larger" | "learn" | "note" | "enqueue" => Some(None),
        _ => None,
    }
}

/// Like [`next_table`], for a Nicira extension action (nicira-ext.h) that is given as hex digits from its subtype on.
fn nicira_next_table(hex: &str, current_table: u8) -> Option<Option<u8>> {
    let table = |offset: usize| u8::from_str_radix(hex.get(offset..offset + 2)?, 16).ok();
    match u16::from_str_radix(hex.get(..4)?, 16).ok()? {
        // resubmit
        1 => Some(Some(current_table)),
        // resubmit with a table, behind the port (2 bytes), and the same with conntrack's fields
        14 | 44 => {
            Some(Some(table(8)?).map(|table| if table == 0xff { current_table } else { table }))
        }
        // ct: behind flags (2 bytes) and the zone (6 bytes); 0xff if it does not recirculate
        35 => Some(table(20).filter(|table| *table != 0xff)),
        // move, load, note, learn, dec_ttl, controller, the newer load and controller, ct_clear, check_pkt_larger
        6 | 7 | 8 | 16 | 18 | 20 | 33 | 37 | 43 | 49 => Some(None),
        _ => None,
    }
}
