//! Attaches and pins the eBPF programs, and replaces earlier ones atomically. A failed attempt
//! leaves nothing behind.

use aya::programs::TcAttachType;
use neighsteer_common::abi::{self, Settings};
use nix::net::if_::if_nametoindex;
use serde::Serialize;

use super::{
    bpffs,
    error::{DatapathError, cannot_list},
    load, lru, mac_changes,
    other_programs::foreign_ahead,
    other_versions,
    pins::Pins,
    renamed,
};

mod attempt;
mod earlier;
mod options;
mod tc;
mod warning;
mod xdp;

use attempt::PendingAttachment;
use earlier::EarlierAttachment;
pub use options::AttachOptions;
pub use warning::Warning;

use crate::hook::{Hook, Mode};

/// The result of a successful [`attach`].
#[derive(Clone, Debug, Serialize)]
pub struct Attached {
    /// The interface.
    pub interface: String,
    /// The interface's index.
    pub interface_index: u32,
    /// How the program is attached: by TCX, clsact, native XDP or generic XDP.
    pub mode: Mode,
    /// The program's ID.
    pub program_id: u32,
    /// Whether an existing neighsteer program was replaced.
    pub replaced: bool,
    /// Whether the counters were carried over from the previous program.
    pub counters_kept: bool,
    /// Non-fatal problems to show to the operator.
    pub warnings: Vec<Warning>,
}

/// Attaches the embedded program to an interface.
///
/// Any existing neighsteer attachment is replaced atomically, regardless of its ABI version.
/// Counters are preserved and no frames are missed, although a few may be counted twice when
/// switching hooks.
///
/// # Errors
/// Errors are single-line messages that suggest a fix. A failed attempt is rolled back.
pub fn attach(options: &AttachOptions) -> Result<Attached, DatapathError> {
    attach_object(options, load::OBJECT)
}

/// Attaches the embedded program to a member of an Open vSwitch bond, so that all members report
/// through one [`MacChanges`](crate::mac_changes::MacChanges).
///
/// `bond` lists all members, and is empty for a standalone interface. The other members use the
/// first member's maps, so attach them after it, and again whenever it is re-attached.
///
/// Set `is_offloaded` if Open vSwitch offloads the interface through tc, in which case no qdisc is
/// created.
///
/// # Errors
/// See [`attach`].
pub fn attach_member(
    options: &AttachOptions,
    bond: &[String],
    is_offloaded: bool,
) -> Result<Attached, DatapathError> {
    load_and_attach(
        options,
        load::OBJECT,
        bond,
        is_offloaded,
        /* takes_first_place */ false,
    )
}

/// Like [`attach_member`], but takes the first place among the TCX programs even if they cannot be
/// listed. A few frames may be counted twice.
///
/// # Errors
/// See [`attach`].
pub fn attach_member_first(
    options: &AttachOptions,
    bond: &[String],
    is_offloaded: bool,
) -> Result<Attached, DatapathError> {
    load_and_attach(
        options,
        load::OBJECT,
        bond,
        is_offloaded,
        /* takes_first_place */ true,
    )
}

/// Like [`attach`], but loads the ELF file `object` instead of the embedded one.
///
/// # Errors
/// See [`attach`].
pub fn attach_object(options: &AttachOptions, object: &[u8]) -> Result<Attached, DatapathError> {
    let bond = &[];
    let is_offloaded = false;
    load_and_attach(
        options,
        object,
        bond,
        is_offloaded,
        /* takes_first_place */ false,
    )
}

fn load_and_attach(
    options: &AttachOptions,
    object: &[u8],
    bond: &[String],
    is_offloaded: bool,
    takes_first_place: bool,
) -> Result<Attached, DatapathError> {
    let interface = &options.interface;
    let no_interface = |_| DatapathError::NoInterface {
        interface: interface.clone(),
    };
    let interface_index = if_nametoindex(interface.as_str()).map_err(no_interface)?;
    crate::requirements::check_preconditions()?;
    bpffs::ensure(&options.bpffs)?;
    renamed::move_pins_to_current_names(&options.bpffs, interface)?;

    // Find what a previous process left behind.
    let pins = Pins::new(&options.bpffs, interface);
    let other_version_pins =
        other_versions::find(&options.bpffs, interface).map_err(cannot_list(&options.bpffs))?;
    let earlier_ingress = EarlierAttachment::find(
        interface_index,
        &pins,
        &other_version_pins,
        TcAttachType::Ingress,
    )?;
    let earlier_egress = EarlierAttachment::find(
        interface_index,
        &pins,
        &other_version_pins,
        TcAttachType::Egress,
    )?;

    let mut reused_maps = other_versions::reusable_maps(object, &pins, &other_version_pins);
    // Only an uplink has a policy, and only an uplink reports MAC changes.
    if options.policy.is_some() {
        reused_maps.extend(mac_changes::reusable_maps(
            object,
            interface,
            &options.bpffs,
            bond,
        ));
    }

    // Create the maps. Nothing is pinned or attached yet.
    let settings = Settings::new(
        options.direction,
        options.policy.as_ref(),
        options.tag,
        options.validate,
    );
    let mut ebpf = load::load(object, &settings, &reused_maps)?;
    let mut maps = Vec::new();
    let mut replacement_maps: Vec<_> = mac_changes::MAPS
        .into_iter()
        .chain([abi::SLOW_PACKETS])
        .map(|name| (ebpf.take_map(name), pins.map(name)))
        .collect();
    for (name, pin) in pins.maps() {
        let enlarged_pin = pins.enlarged_map(name);
        match ebpf.take_map(name) {
            Some(map) if lru::is_enlarged(name, &map) => maps.push((map, enlarged_pin)),
            Some(map) => {
                maps.push((map, pin));
                // Free the enlarged map that a rollback has left unused.
                replacement_maps.push((None, enlarged_pin));
            }
            None if Pins::is_optional(name) => {}
            None => return Err(DatapathError::Missing { name }),
        }
    }

    let replaced = earlier_ingress.link.is_some() || earlier_ingress.has_filter;
    let takes_first_place =
        takes_first_place || !foreign_ahead(interface, &options.bpffs, Mode::Tcx).is_empty();
    let mut pending = PendingAttachment {
        options,
        interface_index,
        is_offloaded,
        takes_first_place,
        warnings: Vec::new(),
        pins: &pins,
        other_version_pins,
        maps,
        replacement_maps,
        new_pins: Vec::new(),
    };
    let (mode, program_id) = match options.hook {
        Hook::Tc => pending.attach_tc(&mut ebpf, earlier_ingress, earlier_egress)?,
        Hook::Xdp => pending.attach_xdp(&mut ebpf, earlier_ingress, earlier_egress)?,
    };
    Ok(Attached {
        interface: interface.clone(),
        interface_index,
        mode,
        program_id,
        replaced,
        counters_kept: reused_maps.iter().any(|(name, _)| *name == abi::COUNTERS),
        warnings: pending.commit(),
    })
}
