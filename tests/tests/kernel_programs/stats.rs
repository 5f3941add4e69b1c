//! `neighsteer stats` if pins of one interface cannot be read.

use std::fs;

use neighsteer::{
    cli::{
        datapath::{StatsArgs, stats},
        output::{Format, Output},
        policy::BpffsArgs,
    },
    datapath::{self, AttachOptions, Hook},
};

use crate::veth::*;

fn shown(pair: &VethPair, json: bool) -> (String, anyhow::Result<()>) {
    let arguments = StatsArgs {
        interface: None,
        bpffs: BpffsArgs {
            bpffs: pair.bpffs(),
        },
    };
    let mut bytes = Vec::new();
    let mut output = Output {
        format: if json { Format::Json } else { Format::Text },
        writer: &mut bytes,
    };
    let result = stats(&arguments, &mut output).map(drop);
    (String::from_utf8(bytes).unwrap(), result)
}

#[test]
fn a_directory_without_a_program_is_left_out() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    fs::create_dir(pair.version().join("empty")).unwrap();
    let (text, result) = shown(&pair, false);
    result.unwrap();
    assert!(text.starts_with(UPLINK), "{text}");
    assert!(!text.contains("empty"), "{text}");
    pair.detach();
    fs::create_dir_all(pair.version().join("empty")).unwrap();
    let nothing = "nothing is attached to any interface; `neighsteer attach INTERFACE` attaches the eBPF program, \
                   and so does an agent unless it has --datapath none\n";
    assert_eq!(shown(&pair, false).0, nothing);
}

#[test]
fn counters_that_cannot_be_read_keep_no_others_from_being_shown() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    datapath::attach(&AttachOptions {
        interface: OUTSIDE.to_owned(),
        ..pair.options(Hook::Tc)
    })
    .unwrap();
    fs::remove_file(pair.version().join(OUTSIDE).join("counters")).unwrap();
    let failed = |result: anyhow::Result<()>| {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("outside/counters is missing"), "{error}");
    };
    let (text, result) = shown(&pair, false);
    failed(result);
    assert!(text.starts_with(UPLINK), "{text}");
    let (text, result) = shown(&pair, true);
    failed(result);
    let all: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(all.as_array().unwrap().len(), 1);
    assert_eq!(all[0]["interface"], UPLINK);
}
