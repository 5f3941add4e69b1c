//! A packet socket that captures ARP and ICMPv6 frames on all interfaces, preserving their VLAN
//! tags.

use std::{
    io::{self, IoSliceMut},
    os::fd::AsRawFd as _,
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    libc, setsockopt_impl,
    sys::socket::{ControlMessageOwned, LinkAddr, MsgFlags, recvmsg, setsockopt},
};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

/// The capture length, enough for any ARP or NDP header and its link-layer option.
const MAX_BYTES: u16 = 256;
/// Room for the control message that carries `tpacket_auxdata`.
const CONTROL_BYTES: usize = 64;
/// `TP_STATUS_VLAN_VALID` in the status of `tpacket_auxdata`.
const HAS_TAG: u32 = 1 << 4;
/// The offset of `tp_vlan_tci` in `tpacket_auxdata`.
const TCI_OFFSET: usize = 16;
/// The offset of a VLAN tag in a frame.
const TAG_OFFSET: usize = 12;

// Classic BPF opcodes. A jump gives the number of instructions to skip if equal, and if not equal.
const LOAD_U16: u16 = 0x28;
const LOAD_U8: u16 = 0x30;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;

const ETHERTYPE_OFFSET: u32 = 12;
const NEXT_HEADER_OFFSET: u32 = 20;
const ARP: u32 = 0x0806;
const IPV6: u32 = 0x86dd;
const ICMPV6: u32 = 58;

/// A classic BPF filter that accepts only ARP and ICMPv6. Otherwise a busy uplink's traffic would
/// push the replies out of the socket's buffer.
const FILTER: [SockFilter; 7] = [
    SockFilter::new(LOAD_U16, 0, 0, ETHERTYPE_OFFSET),
    SockFilter::new(JUMP_IF_EQUAL, 3, 0, ARP), // Accept if it is ARP.
    SockFilter::new(JUMP_IF_EQUAL, 0, 3, IPV6), // Drop unless it is IPv6.
    SockFilter::new(LOAD_U8, 0, 0, NEXT_HEADER_OFFSET),
    SockFilter::new(JUMP_IF_EQUAL, 0, 1, ICMPV6), // Drop unless it is ICMPv6.
    SockFilter::new(RETURN, 0, 0, MAX_BYTES as u32), // Accept.
    SockFilter::new(RETURN, 0, 0, 0),             // Drop.
];

/// The `PACKET_AUXDATA` socket option. The kernel strips the VLAN tag before delivering a frame,
/// and this is the only way to recover it.
#[derive(Clone, Copy, Debug)]
struct AuxiliaryData;
setsockopt_impl!(
    AuxiliaryData,
    libc::SOL_PACKET,
    libc::PACKET_AUXDATA,
    bool,
    nix::sys::socket::sockopt::SetBool
);

/// A frame captured by a [`NeighborSocket`].
#[derive(Debug)]
pub struct CapturedFrame {
    /// The interface that received or sent the frame.
    pub interface_index: usize,
    /// Whether the interface sent the frame.
    pub is_outgoing: bool,
    /// The start of the frame, including any VLAN tag.
    pub bytes: Vec<u8>,
}

/// A packet socket for ARP and ICMPv6 on all interfaces, in the network namespace of the thread
/// that opened it.
#[derive(Debug)]
pub struct NeighborSocket(Socket);

impl NeighborSocket {
    /// Opens the socket in the current thread's network namespace.
    ///
    /// # Errors
    /// If the process lacks CAP_NET_RAW.
    pub fn open() -> io::Result<Self> {
        // `ETH_P_ALL`, in network byte order.
        let all = Protocol::from(i32::from(0x0003_u16.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::RAW, Some(all))?;
        socket.attach_filter(&FILTER)?;
        setsockopt(&socket, AuxiliaryData, &true)?;
        Ok(Self(socket))
    }

    /// Returns the interface index and first 256 bytes of the next incoming frame, or `None` once
    /// `deadline` has passed.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn next_until(&self, deadline: Instant) -> io::Result<Option<(usize, Vec<u8>)>> {
        while let Some(frame) = self.next_frame(deadline)? {
            if !frame.is_outgoing {
                return Ok(Some((frame.interface_index, frame.bytes)));
            }
        }
        Ok(None)
    }

    /// Returns the next incoming or outgoing frame, or `None` once `deadline` has passed.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn next_frame(&self, deadline: Instant) -> io::Result<Option<CapturedFrame>> {
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining < Duration::from_millis(1) {
                return Ok(None);
            }
            self.0.set_read_timeout(Some(remaining))?;
            match self.receive() {
                Ok(Some(received)) => return Ok(Some(received)),
                Ok(None) | Err(Errno::EAGAIN | Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    fn receive(&self) -> nix::Result<Option<CapturedFrame>> {
        let mut frame = vec![0; MAX_BYTES.into()];
        let mut control = vec![0; CONTROL_BYTES];
        let mut buffers = [IoSliceMut::new(&mut frame)];
        let socket = self.0.as_raw_fd();
        let message =
            recvmsg::<LinkAddr>(socket, &mut buffers, Some(&mut control), MsgFlags::empty())?;
        let tag = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Unknown(data) => vlan_tci(&data.data_bytes),
            _ => None,
        });

        let length = message.bytes;
        let address = message.address;
        frame.truncate(length);
        if let Some([high, low]) = tag
            && length >= TAG_OFFSET
        {
            // Put the 802.1Q tag back after the two MACs.
            frame.splice(TAG_OFFSET..TAG_OFFSET, [0x81, 0, high, low]);
        }
        Ok(address.map(|address| CapturedFrame {
            interface_index: address.ifindex(),
            is_outgoing: address.pkttype() == libc::PACKET_OUTGOING,
            bytes: frame,
        }))
    }
}

/// Extracts the VLAN TCI from a `tpacket_auxdata`, in network byte order.
fn vlan_tci(data: &[u8]) -> Option<[u8; 2]> {
    let status = u32::from_ne_bytes(*data.first_chunk()?);
    let tci = u16::from_ne_bytes(*data.get(TCI_OFFSET..)?.first_chunk()?);
    if status & HAS_TAG != 0 {
        Some(tci.to_be_bytes())
    } else {
        None
    }
}
