//! Tests how `neighsteer stats` handles interfaces with missing or unreadable pins.

use std::fs;

use neighsteer::cli::{
    args::policy::BpffsArgs,
    commands::datapath::{StatsArgs, run_stats},
    output::{Format, print::Output},
};
use neighsteer_datapath::{attach::AttachOptions, hook::Hook};

use crate::veth::*;

fn stats(pair: &VethPair, format: Format) -> (String, anyhow::Result<()>) {
    let arguments = StatsArgs {
        interface: None,
        bpffs: BpffsArgs {
            bpffs: pair.bpffs(),
        },
    };
    let mut bytes = Vec::new();
    let mut output = Output::new(format, &mut bytes);
    let result = run_stats(&arguments, &mut output).map(drop);
    (String::from_utf8(bytes).unwrap(), result)
}

#[test]
fn empty_pin_directory_is_skipped() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    fs::create_dir(pair.version_dir().join("empty")).unwrap();
    let (text, result) = stats(&pair, Format::Text);
    result.unwrap();
    assert!(text.starts_with(UPLINK), "{text}");
    assert!(!text.contains("empty"), "{text}");

    pair.detach();
    fs::create_dir_all(pair.version_dir().join("empty")).unwrap();
    let hint = "nothing is attached to any interface; `neighsteer attach INTERFACE` attaches the eBPF program, \
                   and so does an agent unless it has --datapath none\n";
    let (text, _) = stats(&pair, Format::Text);
    assert_eq!(text, hint);
}

#[test]
fn unreadable_counters_do_not_hide_other_interfaces() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    neighsteer_datapath::attach::attach(&AttachOptions {
        interface: OUTSIDE.to_owned(),
        ..pair.options(Hook::Tc)
    })
    .unwrap();
    fs::remove_file(pair.version_dir().join(OUTSIDE).join("counters")).unwrap();

    let assert_failed = |result: anyhow::Result<()>| {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("outside/counters is missing"), "{error}");
    };
    let (text, result) = stats(&pair, Format::Text);
    assert_failed(result);
    assert!(text.starts_with(UPLINK), "{text}");
    let (text, result) = stats(&pair, Format::Json);
    assert_failed(result);
    let interfaces: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(interfaces.as_array().unwrap().len(), 1);
    assert_eq!(interfaces[0]["interface"], UPLINK);
}
