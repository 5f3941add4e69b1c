//! Checks for the process capabilities and kernel BTF support that the eBPF programs require.

use std::fs;

use super::error::DatapathError;

/// `CAP_NET_ADMIN`.
const CAP_NET_ADMIN: u32 = 12;
/// `CAP_SYS_ADMIN`, which implies `CAP_PERFMON` and `CAP_BPF`.
const CAP_SYS_ADMIN: u32 = 21;
/// `CAP_PERFMON`, without which the verifier rejects adding a variable offset to a packet pointer.
const CAP_PERFMON: u32 = 38;
/// `CAP_BPF`.
const CAP_BPF: u32 = 39;

/// Checks that the process and the kernel can load the programs at all.
///
/// # Errors
/// If the process lacks capabilities, or the kernel lacks BTF.
pub(crate) fn check_preconditions() -> Result<(), DatapathError> {
    check_capabilities()?;
    match aya::features().btf() {
        Some(_) => Ok(()),
        None => Err(DatapathError::NoBtf),
    }
}

/// Checks that this thread has the capabilities needed for BPF. If they cannot be read, succeeds
/// and leaves it to a later system call to fail.
pub(crate) fn check_capabilities() -> Result<(), DatapathError> {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let effective = effective_capabilities(&status).unwrap_or(u64::MAX);
    let has = |capability: u32| effective >> capability & 1 == 1;
    if has(CAP_NET_ADMIN) && (has(CAP_SYS_ADMIN) || has(CAP_BPF) && has(CAP_PERFMON)) {
        Ok(())
    } else {
        Err(DatapathError::Permission)
    }
}

/// Parses the `CapEff` bitmask from a `/proc` status file.
fn effective_capabilities(status: &str) -> Option<u64> {
    let digits = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))?;
    u64::from_str_radix(digits.trim(), 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_effective_capabilities() {
        let status = "Name:\tx\nCapInh:\t0000000000000000\nCapEff:\t000001ffffffffff\n";
        assert_eq!(effective_capabilities(status), Some(0x1ff_ffff_ffff));
        assert_eq!(effective_capabilities("Name:\tx\n"), None);
    }
}
