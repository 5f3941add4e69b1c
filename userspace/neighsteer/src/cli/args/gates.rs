//! Defines `--steer` and the two OVN-Kubernetes feature gates that it controls, and resolves
//! conflicts between them.

use clap::{Arg, ArgMatches, Command, builder::Resettable};
use neighsteer_ovn::steering::plan::{GateError, Gates};

use super::values::Switch as _;

pub(super) const STEER_FLAG: &str = "steer";
pub(super) const SEGMENTATION_GATE: &str = "enable_network_segmentation";
pub(super) const STEERING_GATE: &str = "disable_udn_arp_ndp_flood";

/// The two feature gates, after `--steer` has been applied. clap's traits are implemented by hand,
/// because the result depends on each value's source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GateArgs {
    segmentation: bool,
    steering: bool,
}

impl GateArgs {
    pub(super) const fn gates(self) -> Result<Gates, GateError> {
        Gates::new(self.segmentation, self.steering)
    }
}

/// Returns the value that `--steer` implies for the gate flag `id`. Returns `None` if `--steer` is
/// unset, `id` is not a gate, or `id` was set by a higher-precedence source.
///
/// The precedence order is command line, environment, then file. `--steer=false` does not affect
/// the segmentation gate.
pub(crate) fn value_implied_by_steer(matches: &ArgMatches, id: &str) -> Option<bool> {
    let steers = *matches.get_one::<bool>(STEER_FLAG)?;
    let is_gate = id == STEERING_GATE || (steers && id == SEGMENTATION_GATE);
    // clap orders value sources by precedence.
    if is_gate && matches.value_source(STEER_FLAG) >= matches.value_source(id) {
        Some(steers)
    } else {
        None
    }
}

/// Returns whether steering is enabled. This is also the default for `--heal`.
pub(crate) fn steers(matches: &ArgMatches) -> bool {
    value_implied_by_steer(matches, STEERING_GATE)
        .unwrap_or_else(|| matches.get_flag(STEERING_GATE))
}

impl clap::FromArgMatches for GateArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let gate = |id| value_implied_by_steer(matches, id).unwrap_or_else(|| matches.get_flag(id));
        Ok(Self {
            segmentation: gate(SEGMENTATION_GATE),
            steering: gate(STEERING_GATE),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for GateArgs {
    fn augment_args(command: Command) -> Command {
        let flag = |id: &'static str, help: &'static str| {
            let variable = format!("NEIGHSTEER_{}", id.to_ascii_uppercase());
            Arg::new(id)
                .long(id.replace('_', "-"))
                .env(variable)
                .switch()
                .help(help)
                .help_heading("Feature gates")
        };
        command.args([
            flag(
                STEER_FLAG,
                "Steer ARP and NDP to one gateway router and mirror its bindings to the others. \
                 This sets both feature gates [default: observe]",
            )
            .default_value(Resettable::Reset),
            flag(
                SEGMENTATION_GATE,
                "Set this if user-defined networks have their own gateway routers on the shared \
                 bridge",
            ),
            flag(
                STEERING_GATE,
                "Enable steering and mirroring. This flag is named after the OVN-Kubernetes \
                 feature gate. Needs --enable-network-segmentation",
            ),
        ])
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
