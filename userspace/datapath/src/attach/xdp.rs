//! Attaches the program with native XDP, falling back to generic XDP if the driver rejects it.

use aya::{
    Ebpf,
    programs::{
        ProgramError, TcAttachType, Xdp, XdpMode,
        links::{FdLink, LinkType},
        xdp::{XdpLink, XdpLinkId},
    },
};
use neighsteer_common::abi;
use nix::errno::Errno;

use super::{PendingAttachment, earlier::EarlierAttachment, warning::Warning};
use crate::{
    error::{DatapathError, cannot, errno_of},
    hook::{Hook, Mode},
    load, netlink, pins,
};

impl PendingAttachment<'_> {
    /// Attaches to XDP and removes any earlier tc attachment. Returns the mode and the program ID.
    pub(super) fn attach_xdp(
        &mut self,
        ebpf: &mut Ebpf,
        mut earlier_ingress: EarlierAttachment,
        earlier_egress: EarlierAttachment,
    ) -> Result<(Mode, u32), DatapathError> {
        let program: &mut Xdp = load::program(ebpf, abi::XDP_INGRESS)?;
        load::load_with_retries(Hook::Xdp, || program.load())?;
        let program_id = program.info().map_err(load::program_error)?.id();
        self.pin_maps_and_program(|pin| program.pin(pin))?;

        // Swap the program in an existing XDP link. Otherwise create a new link, and keep any old
        // link so that we can wait for it to detach.
        let old_link = match earlier_ingress.link.take() {
            Some(existing) if existing.link_type == Some(LinkType::Xdp) => {
                let link =
                    XdpLink::try_from(existing.link).map_err(|error| self.attach_error(error))?;
                let id = program
                    .attach_to_link(link)
                    .map_err(|error| self.attach_error(error))?;
                self.pin_xdp_link(program, id)?;
                None
            }
            old_link => {
                self.attach_native_or_generic(program)?;
                old_link
            }
        };
        self.finalise_pins()?;

        // Remove what is left of an earlier tc attachment.
        self.remove_earlier_filter(&earlier_ingress, TcAttachType::Ingress)?;
        self.remove_earlier_filter(&earlier_egress, TcAttachType::Egress)?;
        let egress_link = self.pins.link(TcAttachType::Egress);
        pins::remove(&egress_link).map_err(cannot("remove the previous link"))?;
        self.wait_for_detach(old_link);
        self.wait_for_detach(earlier_egress.link);

        self.check_rx_vlan_offload();
        let xdp = netlink::xdp(self.interface_index).map_err(cannot("query the interface"))?;
        let mode = xdp.map_or(Mode::XdpNative, |(mode, _)| mode);
        Ok((mode, program_id))
    }

    fn attach_native_or_generic(&mut self, program: &mut Xdp) -> Result<(), DatapathError> {
        let result = match program.attach_to_if_index(self.interface_index, XdpMode::Driver) {
            Err(error) if !fails_in_every_mode(&error) => {
                let errno = errno_of(&error);
                let reason = errno.map_or_else(|| error.to_string(), |errno| errno.to_string());
                self.warnings.push(Warning::GenericXdp { reason });
                program.attach_to_if_index(self.interface_index, XdpMode::Skb)
            }
            result => result,
        };
        let id = result.map_err(|error| self.attach_error(error))?;
        self.pin_xdp_link(program, id)
    }

    fn pin_xdp_link(&mut self, program: &mut Xdp, id: XdpLinkId) -> Result<(), DatapathError> {
        let link = program
            .take_link(id)
            .map_err(|error| self.attach_error(error))?;
        // A link without a file descriptor was created through netlink, and detaches on drop.
        let link = FdLink::try_from(link).map_err(|_| DatapathError::NoLinks)?;
        self.pin_link(link, self.pins.link(TcAttachType::Ingress))
    }

    /// Warns if the NIC strips VLAN tags, which hides them from XDP.
    fn check_rx_vlan_offload(&mut self) {
        match netlink::rx_vlan_offload(&self.options.interface) {
            Ok(false) => {}
            Ok(true) => self.warnings.push(Warning::RxVlanOffload {
                interface: self.options.interface.clone(),
            }),
            Err(error) => self.warnings.push(Warning::RxVlanOffloadUnknown {
                reason: error.to_string(),
            }),
        }
    }
}

/// Returns `true` if generic XDP would fail for the same reason.
fn fails_in_every_mode(error: &ProgramError) -> bool {
    matches!(
        errno_of(error),
        Some(Errno::EBUSY | Errno::EEXIST | Errno::EPERM | Errno::EACCES | Errno::ENODEV)
    )
}
