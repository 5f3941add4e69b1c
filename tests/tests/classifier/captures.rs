//! Checks that `neighsteer classify` uses bounded memory on an oversized capture.

use std::{
    fs,
    io::{Read as _, Write as _},
    process::{Command, Stdio},
};

use neighsteer_tests::lab::binary;

/// A pcapng section header block and an Ethernet interface block, as little-endian words.
const SECTION: [u32; 7] = [0x0a0d_0d0a, 28, 0x1a2b_3c4d, 1, u32::MAX, u32::MAX, 28];
const INTERFACE: [u32; 5] = [1, 20, 1, 0, 20];

const CAPTURE_BYTES: usize = 400_000_000;
const MEMORY_LIMIT_KIB: u64 = 40_000;

fn bytes(words: &[u32]) -> Vec<u8> {
    words.iter().copied().flat_map(u32::to_le_bytes).collect()
}

/// Returns the peak resident memory of a process in KiB, or `None` if it has exited.
fn peak_memory_kib(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

#[test]
fn excess_interface_blocks_are_rejected_in_bounded_memory() {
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
    let mut max_kib = 0;

    for _ in 0..CAPTURE_BYTES / interfaces.len() {
        // The command may already have rejected the input and exited.
        if input.write_all(&interfaces).is_err() {
            break;
        }
        max_kib = max_kib.max(peak_memory_kib(classify.id()).unwrap_or(0));
    }

    drop(input);
    let mut stderr = String::new();
    let mut stderr_pipe = classify.stderr.take().unwrap();
    stderr_pipe.read_to_string(&mut stderr).unwrap();
    assert_eq!(classify.wait().unwrap().code(), Some(2), "{stderr}");
    assert!(stderr.contains("more than 65536 interfaces"), "{stderr}");
    println!("{max_kib} KiB");
    assert!((1..MEMORY_LIMIT_KIB).contains(&max_kib), "{max_kib} KiB");
}
