//! Finds and removes the clsact filter that we use on kernels without TCX. The filter is identified
//! by its priority, handle and name, so a later process can find it without a pin.

use std::io;

use aya::programs::{
    ProgramError, TcAttachType,
    links::Link as _,
    tc::{SchedClassifierLink, TcHandle},
};
use neighsteer_common::abi;
use nix::{net::if_::if_nametoindex, sys::socket::SockProtocol};

use super::{
    message::{Request, attribute, read_text, read_u32},
    socket::query,
};
use crate::other_programs::OtherProgram;

/// Our filter's tc priority. It runs ahead of auto-assigned priorities, which count down
/// from 49152.
pub(crate) const PRIORITY: u16 = 110;
/// Our filter's tc handle: "ns" in ASCII.
pub(crate) const HANDLE: TcHandle = TcHandle::new(0, 0x6e73);

/// `RTM_GETQDISC`.
const GET_QDISC: u16 = 38;
/// `TC_H_INGRESS`, the parent of an ingress or clsact qdisc.
const INGRESS: u32 = 0xffff_fff1;
/// `RTM_GETTFILTER`.
const GET_FILTER: u16 = 46;
/// Length of `struct tcmsg`.
const TC_HEADER_LEN: usize = 20;
// Field offsets in `struct tcmsg`.
const INDEX_OFFSET: usize = 4;
const HANDLE_OFFSET: usize = 8;
const PARENT_OFFSET: usize = 12;
const INFO_OFFSET: usize = 16;
/// `TC_H_MAKE(TC_H_CLSACT, TC_H_MIN_INGRESS)`.
const CLSACT_INGRESS: u32 = 0xffff_fff2;
/// `TC_H_MAKE(TC_H_CLSACT, TC_H_MIN_EGRESS)`.
const CLSACT_EGRESS: u32 = 0xffff_fff3;
/// `TCA_KIND`.
const KIND: u16 = 1;
/// `TCA_OPTIONS`.
const OPTIONS: u16 = 2;
/// `TCA_INGRESS_BLOCK`.
const INGRESS_BLOCK: u16 = 13;
/// `TCA_BPF_NAME`.
const BPF_NAME: u16 = 7;
/// `TCA_BPF_ID`.
const BPF_ID: u16 = 11;

/// A tc filter.
struct Filter {
    priority: u32,
    handle: u32,
    /// The name of the filter's program, or else the filter's kind.
    name: String,
    program_id: Option<u32>,
}

impl Filter {
    /// Returns `None` for the message that introduces each priority, which has no options.
    fn parse(body: &[u8]) -> Option<Self> {
        let attributes = body.get(TC_HEADER_LEN..)?;
        let kind = attribute(attributes, KIND)?;
        let options = attribute(attributes, OPTIONS)?;
        let bpf_option = |option| attribute(options, option).filter(|_| read_text(kind) == "bpf");
        Some(Self {
            // The upper half of `tcm_info` is the priority.
            priority: read_u32(body.get(INFO_OFFSET..)?)? >> 16,
            handle: read_u32(body.get(HANDLE_OFFSET..)?)?,
            name: read_text(bpf_option(BPF_NAME).unwrap_or(kind)),
            program_id: bpf_option(BPF_ID).and_then(read_u32),
        })
    }

    fn is_ours(&self) -> bool {
        self.handle == u32::from(HANDLE)
            && self.priority == u32::from(PRIORITY)
            && self.name == abi::TC_INGRESS
    }
}

/// Returns the ID of the program attached to our filter, or `None` if the filter or the clsact
/// qdisc does not exist.
pub(crate) fn program_id(
    interface_index: u32,
    attach_type: TcAttachType,
) -> io::Result<Option<u32>> {
    let ours = filters(interface_index, attach_type)?
        .into_iter()
        .find(Filter::is_ours);
    Ok(ours.and_then(|filter| filter.program_id))
}

/// Lists the filters that run before ours, or returns `None` if ours is not found.
pub(crate) fn ahead(interface_index: u32, attach_type: TcAttachType) -> Option<Vec<OtherProgram>> {
    let filters = filters(interface_index, attach_type).ok()?;
    let position = filters.iter().position(Filter::is_ours)?;
    let others = filters
        .into_iter()
        .take(position)
        .map(|filter| OtherProgram {
            name: filter.name,
            place: format!("tc filter of priority {}", filter.priority),
        });
    Some(others.collect())
}

/// Lists the filters of one hook, in the order in which they run.
fn filters(interface_index: u32, attach_type: TcAttachType) -> io::Result<Vec<Filter>> {
    let parent = match attach_type {
        TcAttachType::Egress => CLSACT_EGRESS,
        _ => CLSACT_INGRESS,
    };
    // `struct tcmsg`: family, interface index, handle, parent and info.
    let request = Request::new(GET_FILTER).dump().header(&[
        &[0; 4],
        &interface_index.to_ne_bytes(),
        &[0; 4],
        &parent.to_ne_bytes(),
        &[0; 4],
    ]);
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    Ok(bodies
        .iter()
        .filter_map(|body| Filter::parse(body))
        .collect())
}

/// Returns the type of the ingress qdisc (`ingress` or `clsact`), if there is one.
pub(crate) fn qdisc_kind(interface_index: u32) -> io::Result<Option<String>> {
    qdisc_attribute(interface_index, KIND, read_text)
}

/// Whether an interface's ingress qdisc is known to share its filters with other interfaces.
#[must_use]
pub fn has_shared_block(interface: &str) -> bool {
    if_nametoindex(interface)
        .is_ok_and(|index| matches!(qdisc_attribute(index, INGRESS_BLOCK, |_| ()), Ok(Some(()))))
}

fn qdisc_attribute<T>(
    interface_index: u32,
    kind: u16,
    parse: fn(&[u8]) -> T,
) -> io::Result<Option<T>> {
    let request = Request::new(GET_QDISC)
        .dump()
        .header(&[&[0; TC_HEADER_LEN]]);
    let value = |body: &Vec<u8>| {
        let index = read_u32(body.get(INDEX_OFFSET..)?)?;
        let parent = read_u32(body.get(PARENT_OFFSET..)?)?;
        if index != interface_index || parent != INGRESS {
            return None;
        }
        attribute(body.get(TC_HEADER_LEN..)?, kind).map(parse)
    };
    let bodies = query(SockProtocol::NetlinkRoute, &request)?;
    Ok(bodies.iter().find_map(value))
}

/// Whether an interface is known to have our filter in a clsact qdisc.
#[must_use]
pub fn is_in_clsact(interface: &str) -> bool {
    if_nametoindex(interface).is_ok_and(|index| {
        matches!(program_id(index, TcAttachType::Ingress), Ok(Some(_)))
            && matches!(qdisc_kind(index), Ok(Some(kind)) if kind == "clsact")
    })
}

/// An aya link to our filter on an interface, for replacing or removing the filter.
///
/// Dropping the link removes the filter.
pub(crate) fn link(interface: &str, attach_type: TcAttachType) -> io::Result<SchedClassifierLink> {
    SchedClassifierLink::attached(interface, attach_type, PRIORITY, HANDLE, None)
}

/// Removes our filter from an interface.
pub(crate) fn remove(interface: &str, attach_type: TcAttachType) -> Result<(), ProgramError> {
    link(interface, attach_type)?.detach()
}
