//! Fuzzes the parser for `ovs-ofctl dump-flows` output. Fully parsed flows must round-trip through
//! `Display`.

use neighsteer_openflow::{
    flow::{Action, Flow},
    parse::parse_dump,
};

/// Returns `true` if no match or action was left as raw, unparsed text.
pub(super) fn is_fully_parsed(flow: &Flow) -> bool {
    let is_text = |action: &Action| matches!(action, Action::Other(_));
    flow.matches.other.is_empty() && !flow.actions.iter().any(is_text)
}

pub(super) fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    match parse_dump(text) {
        Ok(flows) => {
            for installed in flows {
                let text = installed.flow.to_string();
                let reparsed = text.parse::<Flow>();
                if is_fully_parsed(&installed.flow) {
                    assert_eq!(reparsed.as_ref(), Ok(&installed.flow), "{text}");
                }
            }
        }
        Err(error) => {
            let _ = error.to_string();
        }
    }
}
