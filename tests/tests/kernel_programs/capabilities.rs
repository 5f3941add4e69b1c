//! Checks that the capabilities granted by the manifests in deploy/ are sufficient to manage the
//! eBPF programs.

use std::fs;

use neighsteer_common::{abi::Direction, check::Validate};
use neighsteer_datapath::{attach::AttachOptions, detach::detach, read::State};
use nix::mount::{MsFlags, mount};

use crate::veth::*;

#[test]
fn three_capabilities_are_enough_to_attach_replace_and_detach() {
    // The test reruns itself in a child process with reduced capabilities. This branch is the child.
    if let Some(bpffs) = inherited_bpffs() {
        for &hook in hooks() {
            attach_replace_and_detach(&AttachOptions {
                interface: UPLINK.to_owned(),
                direction: Direction::Ingress,
                hook,
                policy: Some(POLICY),
                tag: None,
                validate: Validate::default(),
                bpffs: bpffs.clone(),
                clsact: false,
            });
        }
        return;
    }

    // The parent prepares the interfaces and bpffs, then starts the child.
    let Some(pair) = VethPair::new() else { return };

    // Mounting needs CAP_SYS_ADMIN, so on a real node the host mounts bpffs.
    fs::create_dir(pair.bpffs()).unwrap();

    mount(
        Some("bpf"),
        &pair.bpffs(),
        Some("bpf"),
        MsFlags::empty(),
        None::<&str>,
    )
    .unwrap();
    rerun_with_deployed_capabilities(
        "capabilities::three_capabilities_are_enough_to_attach_replace_and_detach",
        &pair.bpffs(),
    );
}

fn attach_replace_and_detach(options: &AttachOptions) {
    for is_reattach in [false, true] {
        let attached = neighsteer_datapath::attach::attach(options)
            .unwrap_or_else(|error| panic!("{}", format_error_chain(&error)));
        assert_eq!(attached.replaced, is_reattach);
        assert_eq!(attached.counters_kept, is_reattach);
        let attachments = neighsteer_datapath::read::attachments(&options.bpffs).unwrap();
        let states: Vec<_> = attachments
            .iter()
            .map(|attachment| attachment.state)
            .collect();
        assert_eq!(states, [State::Attached]);
    }
    assert_eq!(
        neighsteer_datapath::read::counters(UPLINK, &options.bpffs).unwrap(),
        []
    );
    let was_attached = detach(UPLINK, &options.bpffs).unwrap();
    assert!(was_attached);
    assert_eq!(
        neighsteer_datapath::read::attachments(&options.bpffs)
            .unwrap()
            .len(),
        0
    );
}
