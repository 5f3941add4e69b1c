//! Provides the input frames for `neighsteer trace`, either by reading hex or a capture, or by
//! building a frame from command-line flags.

use std::{
    io::{self, Read},
    net::{IpAddr, Ipv6Addr},
    path::PathBuf,
    str::FromStr,
};

use anyhow::{Context as _, bail, ensure};
use neighsteer_common::ids::Mac;
use neighsteer_ovn::model::{
    frames::{Message, NeighbourMessage},
    topology::BridgeGroup,
};

use crate::cli::{
    capture::read::{self, Capture},
    output::terminal::print_to_stderr,
};

/// Ethernet header length in bytes. Shorter frames have no fields to trace.
const ETHERNET_HEADER_LEN: usize = 14;
/// The link-local all-nodes multicast address.
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// The flags of `trace` that supply or describe the frame.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "The frame [default: hex on the standard input]")]
pub(super) struct FrameArgs {
    /// The frame in hex, starting with the destination MAC
    #[arg(long, value_name = "HEX", group = "frame")]
    pub(super) hex: Option<String>,
    /// The first frame of a pcap, a pcapng or hex text. `-` is the standard input
    #[arg(long, value_name = "FILE", group = "frame")]
    pub(super) pcap: Option<PathBuf>,
    /// Trace every frame of the input, not only the first
    #[arg(long)]
    pub(super) each: bool,
    /// An ARP reply to the node
    #[arg(long, group = "frame", requires = "from")]
    pub(super) arp_reply: bool,
    /// A broadcast ARP request for the node's address, or for --to
    #[arg(long, group = "frame", requires = "from")]
    pub(super) arp_request: bool,
    /// A Neighbor Advertisement to the node, or to --to
    #[arg(long, group = "frame", requires = "from")]
    pub(super) na: bool,
    /// A Neighbor Solicitation for the node's address, or for --to
    #[arg(long, group = "frame", requires = "from")]
    pub(super) ns: bool,
    /// A Router Advertisement to all nodes, or to --to
    #[arg(long, group = "frame", requires = "from")]
    pub(super) ra: bool,
    /// The sender of the message
    #[arg(long, value_name = "IP/MAC")]
    pub(super) from: Option<Sender>,
    /// The receiver of the message, or the target of a request
    #[arg(long, value_name = "IP", requires = "from")]
    pub(super) to: Option<IpAddr>,
    /// The VLAN of the message [default: the gateway VLAN, if the bridge has one]
    #[arg(
        long,
        value_name = "ID",
        requires = "from",
        value_parser = clap::value_parser!(u16).range(1..=4094)
    )]
    pub(super) vlan: Option<u16>,
}

/// The value of `--from`: the IP and MAC address of a message's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sender {
    ip: IpAddr,
    mac: Mac,
}

impl FromStr for Sender {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (ip, mac) = text
            .split_once('/')
            .ok_or("expected IP/MAC, such as 172.18.0.1/02:42:ac:12:00:01")?;
        Ok(Self {
            ip: ip
                .parse()
                .map_err(|_| format!("{ip:?} is not an IP address"))?,
            mac: mac.parse().map_err(|error| format!("{error}"))?,
        })
    }
}

impl FrameArgs {
    fn message(&self) -> Option<Message> {
        let messages = [
            (self.arp_reply, Message::ArpReply),
            (self.arp_request, Message::ArpRequest),
            (self.na, Message::NeighborAdvertisement),
            (self.ns, Message::NeighborSolicitation),
            (self.ra, Message::RouterAdvertisement),
        ];
        messages
            .into_iter()
            .find(|(is_chosen, _)| *is_chosen)
            .map(|(_, message)| message)
    }

    /// Reads the first input frame, or all of them with `--each`. Returns `None` if a flag such as
    /// `--arp-reply` specifies the frame instead.
    pub(super) fn read(&self) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
        if self.message().is_some() {
            return Ok(None);
        }
        let input: Box<dyn Read> = match &self.hex {
            Some(hex) => {
                // Check only the first character. The capture parser reports any later error.
                let starts_with_hex_or_is_empty = hex
                    .trim_start()
                    .chars()
                    .next()
                    .is_none_or(|first| first.is_ascii_hexdigit());
                ensure!(starts_with_hex_or_is_empty, "--hex is not a frame in hex");
                Box::new(io::Cursor::new(hex.clone()))
            }
            None => read::open(self.pcap.as_deref())?,
        };
        let unreadable = |error| {
            let error = anyhow::Error::new(error).context("cannot read the frame");
            read::name_file(error, self.pcap.as_deref())
        };
        let mut capture = Capture::new(input).map_err(unreadable)?;
        let mut frames = Vec::new();
        while let Some(frame) = capture.next_frame().map_err(unreadable)? {
            let index = frames.len() + 1;
            let length = frame.bytes.len();
            ensure!(
                length >= ETHERNET_HEADER_LEN,
                "frame {index} has {length} bytes, fewer than the {ETHERNET_HEADER_LEN} of an Ethernet header"
            );
            ensure!(
                !frame.is_cooked,
                "frame {index} has no destination MAC, since it was captured on `any`: capture \
                 on the uplink instead"
            );
            if frame.is_cut {
                print_to_stderr(&format!(
                    "warning: the capture has only the first {length} bytes of frame {index}, \
                     and only these are traced"
                ));
            }
            frames.push(frame.bytes);
            if !self.each {
                break;
            }
        }
        ensure!(
            !frames.is_empty(),
            "there is no frame: use --hex, --pcap, a message such as --arp-reply, or hex on the \
             standard input"
        );
        Ok(Some(frames))
    }

    /// Builds the frame described by the flags. `group` supplies the destination MAC, as well as
    /// the default destination IP and VLAN.
    pub(super) fn build_frame(&self, group: &BridgeGroup) -> anyhow::Result<Vec<u8>> {
        let (Some(message), Some(from)) = (self.message(), self.from) else {
            bail!("building a frame requires --from and a message flag such as --arp-reply");
        };
        let is_ipv4 = matches!(message, Message::ArpReply | Message::ArpRequest);
        let mut addresses = group.node_addresses.iter().copied();
        let destination_ip = match self.to {
            None if message == Message::RouterAdvertisement => Some(IpAddr::V6(ALL_NODES)),
            None => addresses.find(|address| address.is_ipv4() == is_ipv4),
            Some(ip) => Some(ip),
        };
        let frame = NeighbourMessage {
            message,
            mac: from.mac,
            ip: from.ip,
            node_mac: group.bridge_mac,
            to: destination_ip.with_context(|| {
                let family = if is_ipv4 { "IPv4" } else { "IPv6" };
                let bridge = &group.bridge;
                format!("the node has no {family} address on bridge {bridge}: use --to")
            })?,
            vlan: self.vlan.or(group.gateway_vlan),
        };
        Ok(frame.to_frame()?)
    }
}
