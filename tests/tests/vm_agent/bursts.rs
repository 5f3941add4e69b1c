//! Tests a UDN's first packets to many new hosts at once, with the kernel datapath's meters.

use neighsteer_tests::{bursts::check_first_contacts, lab::Lab, vm};

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn burst_of_new_hosts_loses_no_first_packet() {
    if vm::skip_outside_vm() {
        return;
    }
    for mode in ["auto", "all"] {
        check_first_contacts(Lab::builder().kernel_datapath(), mode).expect(mode);
    }
}
