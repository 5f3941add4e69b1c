//! Decodes a flow's actions to determine which tables a frame can be sent to next.

use std::collections::BTreeSet;

use neighsteer_openflow::{
    extra_action::ExtraAction,
    flow::{Action, Flow},
};

// Nicira action subtypes.
const RESUBMIT: u16 = 1;
const REG_MOVE: u16 = 6;
const REG_LOAD: u16 = 7;
const NOTE: u16 = 8;
const RESUBMIT_TABLE: u16 = 14;
const LEARN: u16 = 16;
const DEC_TTL: u16 = 18;
const CONTROLLER: u16 = 20;
const REG_LOAD2: u16 = 33;
const CT: u16 = 35;
const CONTROLLER2: u16 = 37;
const CLONE: u16 = 42;
const CT_CLEAR: u16 = 43;
const RESUBMIT_TABLE_CT: u16 = 44;
const CHECK_PKT_LARGER: u16 = 49;

/// Means "the current table" in `resubmit`, and "do not recirculate" in `ct`.
const NO_TABLE: u8 = 0xff;

/// How a dumped Nicira action starts. The rest is its body in hex, beginning with the subtype.
const NICIRA_PREFIX: &str = "action(65535,0x2320";

/// Whether an action sends the frame to a table.
#[derive(Clone, Copy)]
enum Jump {
    ToTable(u8),
    Nowhere,
}

/// Returns the tables this flow can send frames to, or `None` if it has an unknown action, which
/// could lead to any table.
pub(super) fn next_tables(flow: &Flow) -> Option<BTreeSet<u8>> {
    let mut tables = BTreeSet::new();
    for action in &flow.actions {
        match action {
            Action::Other(text) => match ExtraAction::from_action(action) {
                Some(ExtraAction::CloneResubmits(resubmits)) => tables.extend(resubmits),
                _ => {
                    if let Jump::ToTable(table) = parse_jump(text, flow.table)? {
                        tables.insert(table);
                    }
                }
            },
            Action::Resubmit(table) => {
                tables.insert(*table);
            }
            _ => {}
        }
    }
    Some(tables)
}

/// Formats an action from a flow in `current_table`. Raw Nicira actions are shown under their
/// ovs-actions(7) name.
pub(super) fn action_name(text: &str, current_table: u8) -> String {
    let Some(hex) = text.strip_prefix(NICIRA_PREFIX) else {
        return text.to_owned();
    };
    let name = match hex
        .get(..4)
        .and_then(|subtype| u16::from_str_radix(subtype, 16).ok())
    {
        Some(RESUBMIT | RESUBMIT_TABLE | RESUBMIT_TABLE_CT) => "resubmit",
        Some(REG_MOVE) => "move",
        Some(REG_LOAD | REG_LOAD2) => "load",
        Some(NOTE) => "note",
        Some(LEARN) => "learn",
        Some(CONTROLLER | CONTROLLER2) => "controller",
        Some(CT) => "ct",
        Some(CLONE) => "clone",
        Some(CT_CLEAR) => return "ct_clear".to_owned(),
        Some(CHECK_PKT_LARGER) => "check_pkt_larger",
        _ => "extension",
    };
    match parse_nicira_jump(hex, current_table) {
        Some(Jump::ToTable(table)) => format!("{name}(table={table})"),
        Some(Jump::Nowhere) | None => format!("{name}(…)"),
    }
}

/// Returns where an action in `current_table` jumps to, or `None` if the action is unknown.
fn parse_jump(text: &str, current_table: u8) -> Option<Jump> {
    if let Some(hex) = text.strip_prefix(NICIRA_PREFIX) {
        return parse_nicira_jump(hex, current_table);
    }
    let (name, rest) = text.split_once(['(', ':', '=']).unwrap_or((text, ""));
    let arguments = rest.trim_end_matches(')');
    match name {
        "goto_table" => arguments.trim().parse().ok().map(Jump::ToTable),
        "resubmit" if text.starts_with("resubmit(") => match arguments.split(',').nth(1) {
            None | Some("") => Some(Jump::ToTable(current_table)),
            Some(table) => table.trim().parse().ok().map(Jump::ToTable),
        },
        "resubmit" => Some(Jump::ToTable(current_table)),
        "ct" => match rest.split_once("table=") {
            None => Some(Jump::Nowhere),
            Some((_, table)) => table
                .split(|c: char| !c.is_ascii_digit())
                .next()?
                .parse()
                .ok()
                .map(Jump::ToTable),
        },
        "ct_clear" | "set_field" | "load" | "move" | "push_vlan" | "pop_vlan" | "strip_vlan"
        | "mod_vlan_vid" | "mod_vlan_pcp" | "mod_dl_src" | "mod_dl_dst" | "mod_nw_src"
        | "mod_nw_dst" | "set_queue" | "dec_ttl" | "CONTROLLER" | "controller" | "IN_PORT"
        | "ALL" | "check_pkt_larger" | "learn" | "note" | "enqueue" => Some(Jump::Nowhere),
        _ => None,
    }
}

/// Like [`parse_jump`], but for a hex-encoded Nicira extension action (nicira-ext.h). `hex` starts
/// at the subtype.
fn parse_nicira_jump(hex: &str, current_table: u8) -> Option<Jump> {
    let byte_at_digit = |offset: usize| u8::from_str_radix(hex.get(offset..offset + 2)?, 16).ok();
    match u16::from_str_radix(hex.get(..4)?, 16).ok()? {
        RESUBMIT => Some(Jump::ToTable(current_table)),
        // The table follows the 2-byte port.
        RESUBMIT_TABLE | RESUBMIT_TABLE_CT => match byte_at_digit(8)? {
            NO_TABLE => Some(Jump::ToTable(current_table)),
            table => Some(Jump::ToTable(table)),
        },
        // The table follows the flags (2 bytes) and zone (6 bytes).
        CT => match byte_at_digit(20) {
            None | Some(NO_TABLE) => Some(Jump::Nowhere),
            Some(table) => Some(Jump::ToTable(table)),
        },
        REG_MOVE | REG_LOAD | NOTE | LEARN | DEC_TTL | CONTROLLER | REG_LOAD2 | CONTROLLER2
        | CT_CLEAR | CHECK_PKT_LARGER => Some(Jump::Nowhere),
        _ => None,
    }
}
