//! Summarises a program load failure in one line, since the full verifier log can run to a hundred
//! thousand characters.

use std::io;

use super::hook::Hook;

/// The maximum number of characters quoted from the verifier's log.
const MAX_REASON_CHARS: usize = 120;

/// Returns the minimum Linux version for a hook. For tc, it is the oldest that the tests run.
/// XDP needs `bpf_xdp_load_bytes` and multi-buffer support. Vendor kernels may backport these,
/// so this is only used to explain a failure.
const fn min_kernel(hook: Hook) -> (u32, u32) {
    match hook {
        Hook::Tc => (5, 10),
        Hook::Xdp => (5, 18),
    }
}

/// The release of the running kernel, such as `6.1.0-18-amd64`.
#[must_use]
pub fn kernel_release() -> String {
    nix::sys::utsname::uname()
        .map(|name| name.release().to_string_lossy().into_owned())
        .unwrap_or_default()
}

/// The major and minor version in a kernel release string.
#[must_use]
pub fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|character: char| !character.is_ascii_digit());
    let major = parts.next()?.parse().ok()?;
    let minor = parts.next()?.parse().ok()?;
    Some((major, minor))
}

/// Describes a load failure using the last meaningful line of the verifier `log`, and names the
/// minimum kernel version if `release` is older.
pub(crate) fn explain(hook: Hook, release: &str, error: &io::Error, log: &str) -> String {
    let is_statistics = |line: &str| {
        let prefixes = ["processed ", "verification time", "stack depth"];
        line.is_empty() || prefixes.iter().any(|prefix| line.starts_with(prefix))
    };
    let reason = log
        .lines()
        .map(str::trim)
        .rfind(|line| !is_statistics(line))
        .map_or_else(
            || error.to_string(),
            |line| line.chars().take(MAX_REASON_CHARS).collect(),
        );

    let (major, minor) = min_kernel(hook);
    if kernel_version(release).is_some_and(|version| version < (major, minor)) {
        format!("{hook} needs Linux {major}.{minor} or newer, but this is {release} ({reason})")
    } else {
        format!("Linux {release} rejected it for {hook}: {reason}")
    }
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::*;

    #[test]
    fn load_error_is_short_and_states_minimum_kernel() {
        let log = "17: (85) call bpf_skb_load_bytes#26\n".repeat(3_000)
            + "912: (85) call unknown#160\ninvalid func unknown#160\nverification time 412 usec\n\
               stack depth 152\nprocessed 301 insns (limit 1000000) max_states_per_insn 0\n";
        let message_for = |hook, release, log| explain(hook, release, &Errno::EINVAL.into(), log);
        assert_eq!(
            message_for(Hook::Tc, "5.9.0-5-amd64", &log),
            "tc needs Linux 5.10 or newer, but this is 5.9.0-5-amd64 (invalid func unknown#160)"
        );
        // Kernels before 5.18 reject the multi-buffer flag without running the verifier.
        assert_eq!(
            message_for(Hook::Xdp, "5.15.0", ""),
            "XDP needs Linux 5.18 or newer, but this is 5.15.0 (Invalid argument (os error 22))"
        );
        assert_eq!(
            message_for(Hook::Tc, "5.15.0", &log),
            "Linux 5.15.0 rejected it for tc: invalid func unknown#160"
        );
        let long = "x".repeat(100_000);
        assert!(message_for(Hook::Tc, "", &long).len() < 200);
    }
}
