//! Attaches the program to tc ingress and egress using TCX, falling back to clsact on kernels that
//! lack it (before 6.6).

use aya::{
    Ebpf,
    programs::{
        SchedClassifier, TcAttachType,
        links::{FdLink, LinkOrder, LinkType},
        tc::{
            NlOptions, SchedClassifierLink, SchedClassifierLinkId, TcAttachOptions,
            qdisc_add_clsact,
        },
    },
};
use neighsteer_common::abi;
use nix::errno::Errno;

use super::{PendingAttachment, earlier::EarlierAttachment, warning::Warning};
use crate::{
    error::{DatapathError, SharedBlock, cannot, errno_of},
    hook::{Hook, Mode},
    links::OpenLink,
    load,
    netlink::filter,
    pins,
};

impl PendingAttachment<'_> {
    /// Attaches to ingress and egress. Returns the mode and the program ID.
    pub(super) fn attach_tc(
        &mut self,
        ebpf: &mut Ebpf,
        earlier_ingress: EarlierAttachment,
        earlier_egress: EarlierAttachment,
    ) -> Result<(Mode, u32), DatapathError> {
        let program: &mut SchedClassifier = load::program(ebpf, abi::TC_INGRESS)?;
        load::load_with_retries(Hook::Tc, || program.load())?;
        let program_id = program.info().map_err(load::program_error)?.id();
        self.pin_maps_and_program(|pin| program.pin(pin))?;

        // One program serves both hooks, since it infers the direction from the frame.
        let (mode, old_link) =
            self.attach_direction(program, earlier_ingress, TcAttachType::Ingress)?;
        // This fails on an `ingress` qdisc, which lacks an egress hook. Open vSwitch creates one
        // for hardware offload.
        let old_egress_link =
            match self.attach_direction(program, earlier_egress, TcAttachType::Egress) {
                Ok((_, old_link)) => old_link,
                Err(error) => {
                    // Carry on with ingress only, and warn that outgoing frames are not counted.
                    let reason = error.to_string();
                    self.warnings.push(Warning::LeavingNotCounted { reason });
                    None
                }
            };
        self.finalise_pins()?;
        self.wait_for_detach(old_link);
        self.wait_for_detach(old_egress_link);
        Ok((mode, program_id))
    }

    /// Attaches the program in one direction. Returns the mode and any old link that still has to
    /// be detached.
    fn attach_direction(
        &mut self,
        program: &mut SchedClassifier,
        mut earlier: EarlierAttachment,
        attach_type: TcAttachType,
    ) -> Result<(Mode, Option<OpenLink>), DatapathError> {
        // Swap the program in an existing TCX link, unless clsact is forced or the link must move.
        // Otherwise create a new attachment.
        let may_swap = !self.options.clsact && !self.takes_first_place;
        let (mode, old_link) = match earlier.link.take() {
            Some(existing) if may_swap && existing.link_type == Some(LinkType::Tcx) => {
                let link = SchedClassifierLink::try_from(existing.link)
                    .map_err(|error| self.attach_error(error))?;
                let id = program
                    .attach_to_link(link)
                    .map_err(|error| self.attach_error(error))?;
                self.pin_tcx_link(program, id, attach_type)?;
                (Mode::Tcx, None)
            }
            old_link => (
                self.attach_tcx_or_clsact(program, earlier.has_filter, attach_type)?,
                old_link,
            ),
        };
        // An earlier attachment through the other mechanism would count each frame twice.
        if mode == Mode::Clsact {
            pins::remove(&self.pins.link(attach_type))
                .map_err(cannot("remove the previous link"))?;
        } else {
            self.remove_earlier_filter(&earlier, attach_type)?;
        }
        Ok((mode, old_link))
    }

    /// Removes our filter, if an earlier process left one.
    pub(super) fn remove_earlier_filter(
        &self,
        earlier: &EarlierAttachment,
        attach_type: TcAttachType,
    ) -> Result<(), DatapathError> {
        if earlier.has_filter {
            filter::remove(&self.options.interface, attach_type)
                .map_err(|error| self.attach_error(error))?;
        }
        Ok(())
    }

    fn attach_tcx_or_clsact(
        &mut self,
        program: &mut SchedClassifier,
        has_filter: bool,
        attach_type: TcAttachType,
    ) -> Result<Mode, DatapathError> {
        if self.options.clsact {
            return self.attach_clsact(program, has_filter, attach_type);
        }
        // Run first, because any program can end the chain. Ours never does, except to drop a frame.
        let order = TcAttachOptions::TcxOrder(LinkOrder::first());
        match program.attach_with_options(&self.options.interface, attach_type, order) {
            Ok(id) => {
                self.pin_tcx_link(program, id, attach_type)?;
                Ok(Mode::Tcx)
            }
            // Kernels without TCX return `EINVAL`.
            Err(error) if errno_of(&error) == Some(Errno::EINVAL) => {
                self.attach_clsact(program, has_filter, attach_type)
            }
            Err(error) => Err(self.attach_error(error)),
        }
    }

    fn pin_tcx_link(
        &mut self,
        program: &mut SchedClassifier,
        id: SchedClassifierLinkId,
        attach_type: TcAttachType,
    ) -> Result<(), DatapathError> {
        let link = program
            .take_link(id)
            .map_err(|error| self.attach_error(error))?;
        let link = FdLink::try_from(link).map_err(|error| self.attach_error(error))?;
        self.pin_link(link, self.pins.link(attach_type))
    }

    fn attach_clsact(
        &self,
        program: &mut SchedClassifier,
        has_filter: bool,
        attach_type: TcAttachType,
    ) -> Result<Mode, DatapathError> {
        let interface = &self.options.interface;
        // Swap the program in our existing filter, or add a filter, which needs a qdisc.
        let result = if has_filter {
            let link =
                filter::link(interface, attach_type).map_err(|error| self.attach_error(error))?;
            program.attach_to_link(link)
        } else {
            if self.is_offloaded {
                // At startup, ovs-vswitchd probes for tc features by adding and deleting an ingress
                // qdisc. It cannot delete a clsact qdisc, so adding one would make it conclude that
                // conntrack offload is unsupported.
                let qdisc =
                    filter::qdisc_kind(self.interface_index).map_err(cannot("list the qdiscs"))?;
                if qdisc.is_none() {
                    let reason =
                        "hw-offload is on, and ovs-vswitchd has not added its ingress qdisc yet";
                    return Err(cannot(format!("attach to {interface}"))(reason));
                }
                if filter::has_shared_block(interface) {
                    return Err(cannot(format!("attach to {interface}"))(SharedBlock));
                }
            } else if let Err(error) = qdisc_add_clsact(interface)
                && errno_of(&error) != Some(Errno::EEXIST)
            {
                return Err(self.attach_error(error));
            }
            let options = NlOptions {
                priority: filter::PRIORITY,
                handle: filter::HANDLE,
                classid: None,
            };
            program.attach_with_options(interface, attach_type, TcAttachOptions::Netlink(options))
        };
        let id = result.map_err(|error| self.attach_error(error))?;
        let link = program
            .take_link(id)
            .map_err(|error| self.attach_error(error))?;
        // Dropping the link would remove the filter.
        std::mem::forget(link);
        Ok(Mode::Clsact)
    }
}
