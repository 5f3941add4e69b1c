//! Checks that attach failures produce a clear one-line error and leave nothing attached.

use std::{env, fs, path::PathBuf, process::Command};

use aya::maps::{HashMap, MapData, PerCpuHashMap};
use neighsteer_common::{abi, abi::Direction, check::Validate};
use neighsteer_datapath::{
    attach::AttachOptions,
    detach::detach,
    error::DatapathError,
    hook::{Hook, Mode},
    load, read,
};

use crate::veth::*;

fn attach_error(pair: &VethPair, hook: Hook) -> String {
    format_error_chain(&neighsteer_datapath::attach::attach(&pair.options(hook)).unwrap_err())
}

fn attached_programs() -> String {
    run("bpftool", &["net", "show", "dev", UPLINK])
}

pub fn assert_nothing_attached() {
    let programs = attached_programs();
    assert!(!programs.contains("ingress"), "{programs}");
}

#[test]
fn missing_interface_is_reported() {
    let Some(pair) = VethPair::new() else { return };
    let mut options = pair.options(Hook::Tc);
    options.interface = "eth7".to_owned();
    let error = neighsteer_datapath::attach::attach(&options).unwrap_err();
    assert!(matches!(error, DatapathError::NoInterface { .. }));
    assert_eq!(
        error.to_string(),
        "there is no interface eth7 in this network namespace"
    );
    assert!(!pair.bpffs().exists());
}

#[test]
fn incompatible_pinned_map_error_shows_both_layouts() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    pair.detach();
    fs::create_dir_all(pair.pins()).unwrap();
    let pin = pair.pins().join("counters");

    let other = HashMap::<MapData, u32, u64>::create(64, 0).unwrap();
    other.pin(&pin).unwrap();
    let error = attach_error(&pair, Hook::Tc);
    for shape in [
        "a hash with 4-byte keys, 8-byte values and 64 entries",
        "not a per-CPU hash with 8-byte keys, 24-byte values and 512 entries",
    ] {
        assert!(error.contains(shape), "{error}");
    }

    let error = read::counters(UPLINK, &pair.bpffs()).unwrap_err();
    assert!(
        matches!(error, DatapathError::CountersShape { .. }),
        "{error}"
    );
    fs::remove_file(&pin).unwrap();

    // This map differs only in its max entries.
    let small = PerCpuHashMap::<MapData, [u32; 2], [u64; 3]>::create(64, 0).unwrap();
    small.pin(&pin).unwrap();
    let error = attach_error(&pair, Hook::Xdp);
    assert!(error.contains("64 entries, not a"), "{error}");
    assert_eq!(entry_count(&pair.pins()), 1, "the foreign pin must be kept");
    assert_nothing_attached();
}

#[test]
fn object_with_wrong_abi_version_is_rejected() {
    let Some(pair) = VethPair::new() else { return };
    // The name of the settings symbol ends with the ABI version. Change that digit everywhere.
    let mut object = load::OBJECT.to_vec();
    let name = abi::SETTINGS.as_bytes();
    let mut offset = 0;
    while let Some(start) = object[offset..]
        .windows(name.len())
        .position(|window| window == name)
    {
        offset += start + name.len();
        object[offset - 1] = b'9';
    }
    let error =
        neighsteer_datapath::attach::attach_object(&pair.options(Hook::Tc), &object).unwrap_err();
    assert!(matches!(error, DatapathError::ObjectAbi), "{error}");
    assert!(pair.is_clean());
    assert_nothing_attached();
}

#[test]
fn foreign_xdp_program_is_not_replaced() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Xdp);
    // Use another bpffs, so that the attached program looks like a foreign one.
    let mut options = pair.options(Hook::Xdp);
    options.bpffs = pair.second_bpffs();
    let error = neighsteer_datapath::attach::attach(&options).unwrap_err();
    assert!(
        matches!(error, DatapathError::XdpBusy { .. }),
        "{}",
        format_error_chain(&error)
    );
    assert!(!options.bpffs.join("neighsteer").exists());
    assert_eq!(entry_count(&pair.pins()), pin_names(Mode::XdpNative).len());
}

#[test]
fn invalid_bpffs_mount_point_is_reported() {
    let Some(pair) = VethPair::new() else { return };
    let file = pair.bpffs();
    fs::write(&file, "").unwrap();
    let error = neighsteer_datapath::attach::attach(&pair.options(Hook::Tc)).unwrap_err();
    let text = error.to_string();
    let expected = format!("cannot mount bpffs on {}", file.display());
    assert!(text.starts_with(&expected), "{text}");
    assert_nothing_attached();
}

#[test]
fn foreign_lock_on_bpffs_does_not_block_attach() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let locked_directory = fs::File::open(pair.bpffs()).unwrap();
    locked_directory.lock().unwrap();
    assert!(pair.attach(Hook::Tc).replaced);
    assert!(pair.detach());
}

/// Environment variable that marks the unprivileged child process.
const WITHOUT_CAPABILITIES: &str = "NEIGHSTEER_TEST_WITHOUT_CAPABILITIES";

#[test]
fn permission_error_lists_required_capabilities() {
    if env::var_os(WITHOUT_CAPABILITIES).is_some() {
        let options = AttachOptions {
            interface: "lo".to_owned(),
            direction: Direction::Ingress,
            hook: Hook::Tc,
            policy: None,
            tag: None,
            validate: Validate::default(),
            bpffs: PathBuf::from("/nonexistent"),
            clsact: false,
        };
        let error = neighsteer_datapath::attach::attach(&options).unwrap_err();
        assert!(matches!(error, DatapathError::Permission), "{error}");
        assert!(
            error
                .to_string()
                .contains("CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN")
        );
        let error = detach("lo", &options.bpffs).unwrap_err();
        assert!(matches!(error, DatapathError::Permission), "{error}");
        let error = read::counters("lo", &options.bpffs).unwrap_err();
        assert!(matches!(error, DatapathError::Permission), "{error}");
        return;
    }

    // Create the pair only for its namespaces, which isolate the child from the host's interfaces.
    let Some(_pair) = VethPair::new() else { return };
    let output = Command::new("setpriv")
        .args(["--bounding-set=-all", "--inh-caps=-all", "--"])
        .arg(env::current_exe().unwrap())
        .args([
            "--exact",
            "errors::permission_error_lists_required_capabilities",
        ])
        .env(WITHOUT_CAPABILITIES, "1")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}");
    assert!(stdout.contains("1 passed"), "{stdout}");
}
