//! Decodes a flow's actions to determine which tables a frame can be sent to next.

use std::collections::BTreeSet;

use crate::openflow::{Action, ExtraAction, Flow};

/// Returns the tables this flow can send frames to, or `None` if it has an unknown action, which
/// could lead to any table.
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

/// Formats an action from a flow in `current_table`. Raw Nicira actions are shown under their
/// ovs-actions(7) name.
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

/// Returns the table that an action in `current_table` jumps to, `Some(None)` if it does not jump,
/// or `None` if the action is unknown.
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
            Some((_, table)) => table
                .split(|c: char| !c.is_ascii_digit())
                .next()?
                .parse()
                .ok()
                .map(Some),
        },
        "ct_clear" | "set_field" | "load" | "move" | "push_vlan" | "pop_vlan" | "strip_vlan"
        | "mod_vlan_vid" | "mod_vlan_pcp" | "mod_dl_src" | "mod_dl_dst" | "mod_nw_src"
        | "mod_nw_dst" | "set_queue" | "dec_ttl" | "CONTROLLER" | "controller" | "IN_PORT"
        | "ALL" | "check_pkt_larger" | "learn" | "note" | "enqueue" => Some(None),
        _ => None,
    }
}

/// Like [`next_table`], but for a hex-encoded Nicira extension action (nicira-ext.h). `hex` starts
/// at the subtype.
fn nicira_next_table(hex: &str, current_table: u8) -> Option<Option<u8>> {
    let table = |offset: usize| u8::from_str_radix(hex.get(offset..offset + 2)?, 16).ok();
    match u16::from_str_radix(hex.get(..4)?, 16).ok()? {
        // resubmit
        1 => Some(Some(current_table)),
        // resubmit to a table, and its conntrack variant. The table follows the 2-byte port.
        14 | 44 => {
            Some(Some(table(8)?).map(|table| if table == 0xff { current_table } else { table }))
        }
        // ct. The table follows the flags (2 bytes) and zone (6 bytes), and 0xff means no
        // recirculation.
        35 => Some(table(20).filter(|table| *table != 0xff)),
        // move, load, note, learn, dec_ttl, controller, the newer load and controller, ct_clear,
        // check_pkt_larger
        6 | 7 | 8 | 16 | 18 | 20 | 33 | 37 | 43 | 49 => Some(None),
        _ => None,
    }
}
