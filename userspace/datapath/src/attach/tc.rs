//! tc ingress and egress: TCX, and clsact if the kernel has no TCX (before 6.6).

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

use super::{Attempt, earlier::Earlier, warning::Warning};
use crate::{
    error::{DatapathError, cannot, errno_of},
    hook::{Hook, Mode},
    links::Pinned,
    load,
    netlink::filter,
    pins,
};

impl Attempt<'_> {
    pub(super) fn tc(
        &mut self,
        ebpf: &mut Ebpf,
        earlier: Earlier,
        leaving: Earlier,
    ) -> Result<(Mode, u32), DatapathError> {
        let program: &mut SchedClassifier = load::program(ebpf, abi::TC_INGRESS)?;
        load::verified(Hook::Tc, || program.load())?;
        let program_id = program.info().map_err(load::refused)?.id();
        self.begin(|pin| program.pin(pin))?;

        // The program reads the direction from the frame.
        let (mode, former) = self.one_way(program, earlier, TcAttachType::Ingress)?;
        // An `ingress` qdisc, such as Open vSwitch makes for hardware offload, has no place for what leaves.
        let former_leaving = match self.one_way(program, leaving, TcAttachType::Egress) {
            Ok((_, former)) => former,
            Err(error) => {
                let reason = error.to_string();
                self.warnings.push(Warning::LeavingNotCounted { reason });
                None
            }
        };
        self.finish()?;
        self.await_end(former);
        self.await_end(former_leaving);
        Ok((mode, program_id))
    }

    /// Attaches the program for one direction. Returns the mode, and a former link that has yet to be detached.
    fn one_way(
        &mut self,
        program: &mut SchedClassifier,
        mut earlier: Earlier,
        way: TcAttachType,
    ) -> Result<(Mode, Option<Pinned>), DatapathError> {
        let (mode, former) = match earlier.link.take() {
            Some(link) if !self.options.clsact && link.link_type == Some(LinkType::Tcx) => {
                let link = SchedClassifierLink::try_from(link.link);
                let attached = program.attach_to_link(link.map_err(|error| self.refused(error))?);
                self.keep_tcx(program, attached.map_err(|error| self.refused(error))?, way)?;
                (Mode::Tcx, None)
            }
            former => (
                self.tcx_or_clsact(program, earlier.has_filter, way)?,
                former,
            ),
        };
        // What another mechanism attached earlier would count a second time.
        if mode == Mode::Clsact {
            pins::remove(&self.pins.link(way)).map_err(cannot("remove the former link"))?;
        } else {
            self.take_off_filter(&earlier, way)?;
        }
        Ok((mode, former))
    }

    /// Removes our filter, if an earlier process left one.
    pub(super) fn take_off_filter(
        &self,
        earlier: &Earlier,
        way: TcAttachType,
    ) -> Result<(), DatapathError> {
        if earlier.has_filter {
            filter::remove(&self.options.interface, way).map_err(|error| self.refused(error))?;
        }
        Ok(())
    }

    fn tcx_or_clsact(
        &mut self,
        program: &mut SchedClassifier,
        has_filter: bool,
        way: TcAttachType,
    ) -> Result<Mode, DatapathError> {
        if self.options.clsact {
            return self.clsact(program, has_filter, way);
        }
        // Next to the wire: what other programs make of a frame is not what was received or is sent.
        let order = match way {
            TcAttachType::Egress => LinkOrder::last(),
            _ => LinkOrder::first(),
        };
        let order = TcAttachOptions::TcxOrder(order);
        match program.attach_with_options(&self.options.interface, way, order) {
            Ok(id) => self.keep_tcx(program, id, way).map(|()| Mode::Tcx),
            Err(error) if errno_of(&error) == Some(Errno::EINVAL) => {
                self.clsact(program, has_filter, way)
            }
            Err(error) => Err(self.refused(error)),
        }
    }

    fn keep_tcx(
        &mut self,
        program: &mut SchedClassifier,
        id: SchedClassifierLinkId,
        way: TcAttachType,
    ) -> Result<(), DatapathError> {
        let link = program.take_link(id).map_err(|error| self.refused(error))?;
        let link = FdLink::try_from(link).map_err(|error| self.refused(error))?;
        self.pin_link(link, self.pins.link(way))
    }

    fn clsact(
        &self,
        program: &mut SchedClassifier,
        has_filter: bool,
        way: TcAttachType,
    ) -> Result<Mode, DatapathError> {
        let interface = &self.options.interface;
        let attached = if has_filter {
            let link = filter::on(interface, way).map_err(|error| self.refused(error))?;
            program.attach_to_link(link)
        } else {
            if self.is_offloaded {
                // A starting ovs-vswitchd probes tc's features by adding and deleting an ingress qdisc. It cannot
                // delete a clsact qdisc, and would take conntrack offload as unsupported.
                let qdisc =
                    filter::qdisc(self.interface_index).map_err(cannot("list the qdiscs"))?;
                qdisc
                    .ok_or("hw-offload is on, and ovs-vswitchd has not added its ingress qdisc yet")
                    .map_err(cannot(format!("attach to {interface}")))?;
            } else if let Err(error) = qdisc_add_clsact(interface)
                && errno_of(&error) != Some(Errno::EEXIST)
            {
                return Err(self.refused(error));
            }
            let options = NlOptions {
                priority: filter::PRIORITY,
                handle: filter::HANDLE,
                classid: None,
            };
            program.attach_with_options(interface, way, TcAttachOptions::Netlink(options))
        };
        let id = attached.map_err(|error| self.refused(error))?;
        let link = program.take_link(id).map_err(|error| self.refused(error))?;
        // Dropping it would remove the filter.
        std::mem::forget(link);
        Ok(Mode::Clsact)
    }
}
