//! Tells how long the steering flows outlive an agent that has crashed.

use neighsteer_ovn::{
    model::rows::Rows,
    steering::plan::{idle_timeout, steering_lease_flow},
};

use super::report::Report;

// The defaults of Open vSwitch.
const MAX_REVALIDATOR_MS: u32 = 500;
const MAX_IDLE_MS: u32 = 10_000;
/// Open vSwitch ignores a lower `max-revalidator`.
const MIN_REVALIDATOR_MS: u32 = 100;

/// Reports the bound that follows from the node's settings.
pub(super) fn check(report: &mut Report, rows: &Rows) {
    let setting = |name: &str| {
        let mut roots = rows.open_vswitch.values();
        roots.find_map(|root| root.other_config.get(name)?.parse().ok())
    };
    report.ok(
        "steering lease",
        describe(setting("max-revalidator"), setting("max-idle")),
    );
}

/// ovs-vswitchd expires flows after each round of its revalidators, and the lower of the two
/// settings is the longest time between the starts of two rounds.
fn describe(max_revalidator: Option<u32>, max_idle: Option<u32>) -> String {
    let max_revalidator = max_revalidator
        .filter(|ms| *ms >= MIN_REVALIDATOR_MS)
        .unwrap_or(MAX_REVALIDATOR_MS);
    let (name, round_ms) = match max_idle.unwrap_or(MAX_IDLE_MS) {
        max_idle if max_idle < max_revalidator => ("max-idle", max_idle),
        _ => ("max-revalidator", max_revalidator),
    };
    let seconds = u32::from(idle_timeout(&steering_lease_flow())) + round_ms.div_ceil(1_000);
    format!("steering ends within {seconds} s of a crash ({name} is {round_ms} ms)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bound_grows_with_the_pause_of_the_revalidators() {
        for (max_revalidator, max_idle, expected) in [
            (None, None, "4 s of a crash (max-revalidator is 500 ms)"),
            (Some(99), None, "4 s of a crash (max-revalidator is 500 ms)"),
            (
                Some(5_000),
                Some(20_000),
                "8 s of a crash (max-revalidator is 5000 ms)",
            ),
            (
                Some(u32::MAX),
                None,
                "13 s of a crash (max-idle is 10000 ms)",
            ),
        ] {
            let text = describe(max_revalidator, max_idle);
            assert!(text.ends_with(expected), "{text}");
        }
    }
}
