//! Checks that `neighsteer classify` uses bounded memory on an oversized capture.

use std::{
    io::{Read as _, Write as _},
    process::{Command, Stdio},
};

use neighsteer_tests::lab::{binary, memory_bytes};

/// A pcapng section header block and an Ethernet interface block, as little-endian words.
const SECTION: [u32; 7] = [0x0a0d_0d0a, 28, 0x1a2b_3c4d, 1, u32::MAX, u32::MAX, 28];
const INTERFACE: [u32; 5] = [1, 20, 1, 0, 20];

const CAPTURE_BYTES: usize = 400_000_000;
const MAX_MEMORY_BYTES: u64 = 20_000_000;

fn bytes(words: &[u32]) -> Vec<u8> {
    words.iter().copied().flat_map(u32::to_le_bytes).collect()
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
    let mut peak_bytes = 0;

    for _ in 0..CAPTURE_BYTES / interfaces.len() {
        // The command may already have rejected the input and exited.
        if input.write_all(&interfaces).is_err() {
            break;
        }
        // Leave out the program's code, since the page cache decides how much of it is resident.
        let allocated = memory_bytes(classify.id(), "RssAnon").unwrap_or(0);
        peak_bytes = peak_bytes.max(allocated);
    }

    drop(input);
    let mut stderr = String::new();
    let mut stderr_pipe = classify.stderr.take().unwrap();
    stderr_pipe.read_to_string(&mut stderr).unwrap();
    assert_eq!(classify.wait().unwrap().code(), Some(2), "{stderr}");
    assert!(stderr.contains("more than 65536 interfaces"), "{stderr}");
    println!("{peak_bytes} bytes");
    assert!(
        (1..MAX_MEMORY_BYTES).contains(&peak_bytes),
        "{peak_bytes} bytes"
    );
}

#[test]
fn empty_file_is_an_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = Command::new(binary().unwrap())
        .arg("classify")
        .arg(file.path())
        .output()
        .unwrap();
    assert!(!output.status.success());
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("no frame was read"),
        "{output:?}"
    );
}
