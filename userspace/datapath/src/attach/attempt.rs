//! Pinning and rollback logic shared by the tc and XDP attach paths.

use std::{
    fs,
    path::{Path, PathBuf},
};

use aya::{maps::Map, pin::PinError, programs::links::FdLink};
use nix::errno::Errno;

use super::{options::AttachOptions, warning::Warning};
use crate::{
    error::{BoxedError, DatapathError, cannot, errno_of},
    hook::Hook,
    links::OpenLink,
    other_versions,
    pins::{self, Pins},
};

/// An attachment in progress. Dropping it removes the new pins, unless [`Self::commit`] was called.
///
/// The maps and program are pinned before attaching, and the link is pinned last. If the process is
/// killed partway through, it leaves only pins that the next process can take over.
pub(super) struct PendingAttachment<'a> {
    pub(super) options: &'a AttachOptions,
    pub(super) interface_index: u32,
    /// Whether Open vSwitch offloads the interface through tc, and so creates its qdisc.
    pub(super) is_offloaded: bool,
    /// Whether new TCX links replace the earlier ones, which would keep their place in the chain.
    pub(super) takes_first_place: bool,
    pub(super) warnings: Vec<Warning>,
    pub(super) pins: &'a Pins,
    /// Pins left by other ABI versions, to be removed once the program is attached.
    pub(super) other_version_pins: Vec<Pins>,
    /// The new program's maps and their pin paths.
    pub(super) maps: Vec<(Map, PathBuf)>,
    /// Maps that replace the existing pin at their path once the program is attached. `None` only
    /// removes the pin.
    pub(super) replacement_maps: Vec<(Option<Map>, PathBuf)>,
    /// Pins that are removed unless the attachment is committed.
    pub(super) new_pins: Vec<PathBuf>,
}

impl Drop for PendingAttachment<'_> {
    fn drop(&mut self) {
        for pin in &self.new_pins {
            if let Err(error) = pins::remove(pin) {
                tracing::warn!(pin = %pin.display(), %error, "cannot remove a pin");
            }
        }
        self.pins.remove_empty_directories();
    }
}

impl PendingAttachment<'_> {
    /// Cancels the rollback, so that the new pins stay, and returns the attachment's warnings.
    pub(super) fn commit(mut self) -> Vec<Warning> {
        self.new_pins.clear();
        std::mem::take(&mut self.warnings)
    }

    /// Pins the maps that are not pinned yet, and pins the program under a temporary name.
    pub(super) fn pin_maps_and_program(
        &mut self,
        pin_program: impl FnOnce(&Path) -> Result<(), PinError>,
    ) -> Result<(), DatapathError> {
        let directory = self.pins.directory();
        fs::create_dir_all(directory).map_err(cannot_pin(directory))?;
        for (map, pin) in &self.maps {
            if !pin.exists() {
                map.pin(pin).map_err(cannot_pin(pin))?;
                self.new_pins.push(pin.clone());
            }
        }
        let temp_pin = self.pins.temporary_program();
        pins::remove(&temp_pin).map_err(cannot_pin(&temp_pin))?;
        pin_program(&temp_pin).map_err(cannot_pin(&temp_pin))?;
        self.new_pins.push(temp_pin);
        Ok(())
    }

    /// Moves the program pin to its final name, pins the replacement maps, and removes pins left by
    /// other ABI versions.
    pub(super) fn finalise_pins(&mut self) -> Result<(), DatapathError> {
        self.move_pin(&self.pins.temporary_program(), self.pins.program())?;
        for (map, pin) in &self.replacement_maps {
            let was_pinned = pins::remove(pin).map_err(cannot_pin(pin))?;
            if let Some(map) = map {
                map.pin(pin).map_err(cannot_pin(pin))?;
                if !was_pinned {
                    self.new_pins.push(pin.clone());
                }
            }
        }
        other_versions::remove(&self.other_version_pins);
        Ok(())
    }

    /// Pins a link. An earlier pinned link is removed, which detaches its program.
    pub(super) fn pin_link(
        &mut self,
        link: FdLink,
        destination: PathBuf,
    ) -> Result<(), DatapathError> {
        let temp_pin = self.pins.temporary_link();
        pins::remove(&temp_pin).map_err(cannot_pin(&temp_pin))?;
        link.pin(&temp_pin).map_err(cannot_pin(&temp_pin))?;
        self.new_pins.push(temp_pin.clone());
        self.move_pin(&temp_pin, destination)
    }

    fn move_pin(&mut self, temp_pin: &Path, destination: PathBuf) -> Result<(), DatapathError> {
        let is_new = !destination.exists();
        fs::rename(temp_pin, &destination).map_err(cannot_pin(&destination))?;
        if is_new {
            self.new_pins.push(destination);
        }
        Ok(())
    }

    /// Waits for the kernel to detach the unpinned `old_link`, so that frames are no longer counted
    /// twice. Adds a warning on timeout.
    pub(super) fn wait_for_detach(&mut self, old_link: Option<OpenLink>) {
        let Some(old_link) = old_link else { return };
        let is_detached = old_link.wait_until_detached(self.interface_index);
        if !is_detached {
            self.warnings.push(Warning::FormerLinkHeld {
                interface: self.options.interface.clone(),
            });
        }
    }

    /// Converts a kernel attach failure into an error that includes the interface name.
    pub(super) fn attach_error(&self, source: impl Into<BoxedError>) -> DatapathError {
        let interface = self.options.interface.clone();
        let hook = self.options.hook;
        let source = source.into();
        match errno_of(&*source) {
            Some(Errno::EBUSY | Errno::EEXIST) if hook == Hook::Xdp => {
                DatapathError::XdpBusy { interface }
            }
            Some(Errno::ENODEV) => DatapathError::NoInterface { interface },
            _ => {
                let add_context = cannot(format!("attach to {interface} ({hook})"));
                add_context(source)
            }
        }
    }
}

fn cannot_pin<E: Into<BoxedError>>(path: &Path) -> impl FnOnce(E) -> DatapathError {
    cannot(format!("pin {}", path.display()))
}
