//! Logs each ARP or NDP frame through aya-log.

use neighsteer_common::{
    abi::frames::FrameRecord,
    verdict::{Decision, Kind},
};

/// Builds a table of space-padded variant names, indexed by discriminant. A table of `&str` won't
/// work: the loader does not relocate it, and the verifier would check the copy once per string
/// length.
macro_rules! names {
    ($type:ty) => {{
        let mut table = [[b' '; _]; _];
        let (mut rows, mut values) = (table.as_mut_slice(), <$type>::ALL.as_slice());
        while let ([row, later_rows @ ..], [value, later_values @ ..]) = (rows, values) {
            let name = value.name().as_bytes();
            row.split_at_mut(name.len()).0.copy_from_slice(name);
            rows = later_rows;
            values = later_values;
        }
        table
    }};
}

static KINDS: [[u8; 22]; Kind::ALL.len()] = names!(Kind);
static DECISIONS: [[u8; 9]; Decision::ALL.len()] = names!(Decision);

/// Logs a frame. This uses the agent's default log level, since it is only compiled in for
/// debugging. Not inlined, so that the caller keeps its registers.
#[inline(never)]
pub(crate) fn frame(record: &FrameRecord) {
    // The verifier needs the bounds checks, which the compiler would drop.
    let [kind, decision] = core::hint::black_box([record.kind as usize, record.decision as usize]);
    if let (Some(kind), Some(decision)) = (KINDS.get(kind), DECISIONS.get(decision)) {
        // SAFETY: each row is a complete `str` padded with ASCII spaces.
        let (kind, decision) = unsafe {
            (
                str::from_utf8_unchecked(kind),
                str::from_utf8_unchecked(decision),
            )
        };
        macro_rules! log {
            ($sender:expr, $target:expr) => {
                aya_log_ebpf::info!(
                    (),
                    "ifindex={} kind={} decision={} mac={:mac} sender={:i} target={:i}",
                    record.raw.interface_index,
                    kind,
                    decision,
                    record.sender_mac,
                    $sender,
                    $target
                )
            };
        }
        if record.kind < Kind::NeighborSolicitation {
            let ipv4 = |[.., a, b, c, d]: [u8; 16]| [a, b, c, d];
            log!(ipv4(record.sender_address), ipv4(record.target));
        } else {
            log!(record.sender_address, record.target);
        }
    }
}
