//! XDP: in the driver, and in the network stack if the driver refuses.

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

use super::{Attempt, earlier::Earlier, warning::Warning};
use crate::{
    error::{DatapathError, cannot, errno_of},
    hook::{Hook, Mode},
    load, netlink, pins,
};

impl Attempt<'_> {
    pub(super) fn xdp(
        &mut self,
        ebpf: &mut Ebpf,
        mut earlier: Earlier,
        leaving: Earlier,
    ) -> Result<(Mode, u32), DatapathError> {
        let program: &mut Xdp = load::program(ebpf, abi::XDP_INGRESS)?;
        load::verified(Hook::Xdp, || program.load())?;
        let program_id = program.info().map_err(load::refused)?.id();
        self.begin(|pin| program.pin(pin))?;

        let former = match earlier.link.take() {
            Some(link) if link.link_type == Some(LinkType::Xdp) => {
                let link = XdpLink::try_from(link.link).map_err(|error| self.refused(error))?;
                let attached = program.attach_to_link(link);
                self.keep_xdp(program, attached.map_err(|error| self.refused(error))?)?;
                None
            }
            former => {
                self.native_or_generic(program)?;
                former
            }
        };
        self.finish()?;
        self.take_off_filter(&earlier, TcAttachType::Ingress)?;
        self.take_off_filter(&leaving, TcAttachType::Egress)?;
        let egress_link = self.pins.link(TcAttachType::Egress);
        pins::remove(&egress_link).map_err(cannot("remove the former link"))?;
        self.await_end(former);
        self.await_end(leaving.link);
        self.check_rx_vlan_offload();
        let xdp = netlink::xdp(self.interface_index).map_err(cannot("look at the interface"))?;
        Ok((xdp.map_or(Mode::XdpNative, |(mode, _)| mode), program_id))
    }

    fn native_or_generic(&mut self, program: &mut Xdp) -> Result<(), DatapathError> {
        let attached = match program.attach_to_if_index(self.interface_index, XdpMode::Driver) {
            Err(error) if !is_final(&error) => {
                let errno = errno_of(&error);
                let reason = errno.map_or_else(|| error.to_string(), |errno| errno.to_string());
                self.warnings.push(Warning::GenericXdp { reason });
                program.attach_to_if_index(self.interface_index, XdpMode::Skb)
            }
            attached => attached,
        };
        self.keep_xdp(program, attached.map_err(|error| self.refused(error))?)
    }

    fn keep_xdp(&mut self, program: &mut Xdp, id: XdpLinkId) -> Result<(), DatapathError> {
        let link = program.take_link(id).map_err(|error| self.refused(error))?;
        // A link without a file descriptor was made by netlink, and goes when it is dropped.
        let link = FdLink::try_from(link).map_err(|_| DatapathError::NoLinks)?;
        self.pin_link(link, self.pins.link(TcAttachType::Ingress))
    }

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

/// Whether generic XDP would be refused for the same reason.
fn is_final(error: &ProgramError) -> bool {
    matches!(
        errno_of(error),
        Some(Errno::EBUSY | Errno::EEXIST | Errno::EPERM | Errno::EACCES | Errno::ENODEV)
    )
}
