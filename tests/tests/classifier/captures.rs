//! What `neighsteer classify` keeps of a capture that has no end.

use std::{
    fs,
    io::{Read as _, Write as _},
    process::{Command, Stdio},
};

use neighsteer_tests::lab::binary;

/// A section header and an Ethernet interface, in little-endian order.
const SECTION: [u32; 7] = [0x0a0d_0d0a, 28, 0x1a2b_3c4d, 1, u32::MAX, u32::MAX, 28];
const INTERFACE: [u32; 5] = [1, 20, 1, 0, 20];

fn bytes(words: &[u32]) -> Vec<u8> {
    words.iter().copied().flat_map(u32::to_le_bytes).collect()
}

/// The most memory that a process has ever filled, in KiB; `None` once it has ended.
fn peak(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

#[test]
fn four_hundred_megabytes_of_interfaces_are_not_kept() {
    let mut classify = Command::new(binary().unwrap())
        .arg("classify")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = classify.stdin.take().unwrap();
    input.write_all(&bytes(&SECTION)).unwrap();
    let interfaces = bytes(&INTERFACE).repeat(10_000);
    let mut most = 0;
    for _ in 0..400_000_000 / interfaces.len() {
        // It may have given up.
        if input.write_all(&interfaces).is_err() {
            break;
        }
        most = most.max(peak(classify.id()).unwrap_or(0));
    }
    drop(input);
    let mut said = String::new();
    let mut errors = classify.stderr.take().unwrap();
    errors.read_to_string(&mut said).unwrap();
    assert_eq!(classify.wait().unwrap().code(), Some(2), "{said}");
    assert!(said.contains("more than 65536 interfaces"), "{said}");
    println!("{most} KiB");
    assert!((1..40_000).contains(&most), "{most} KiB");
}
