//! Helpers for testing redirects. They simulate MAC failovers while ovn-controller is suspended, so
//! any change in a packet's destination must be caused by a redirect.
//!
//! A *redirect* is a temporary flow with which the agent sends packets to a neighbour's new MAC
//! until OVN has applied the updated binding.

use std::{
    cell::Cell,
    io::Read as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    process::{Child, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use neighsteer::agent::db::locks::lock_name;
use neighsteer_common::ids::Mac;
use neighsteer_ovn::steering::redirect::COOKIE;
use nix::sys::signal::Signal;

use crate::{
    frames::{BROADCAST, arp::Arp, arp_announcement, unsolicited_advertisement},
    lab::{BRIDGE, Capture, Daemon, Lab, Namespace, Network, wait_until},
};

const DISCARD_PORT: u16 = 9;
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a datagram before sending another.
const RESEND_INTERVAL: Duration = Duration::from_millis(500);
/// Addresses behind the lab's gateway.
pub const REMOTE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 7)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 7)),
];

/// Announces MAC changes on a lab's external network and captures the datagrams that the node sends
/// there.
pub struct Failovers<'a> {
    lab: &'a Lab,
    vlan: Option<u8>,
    capture: Capture,
    datagrams_sent: AtomicU64,
    /// The `ovsdb-client` process that holds the mirror's lock while ovn-controller is suspended.
    lock_holder: Cell<Option<Child>>,
}

impl<'a> Failovers<'a> {
    /// Inserts `bindings` for every router and starts capturing. Call this before starting an
    /// agent, which would otherwise insert some of the same rows.
    ///
    /// # Errors
    /// If a lab operation fails.
    pub fn start(lab: &'a Lab, vlan: Option<u8>, bindings: &[(IpAddr, Mac)]) -> Result<Self> {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
        for network in lab.networks() {
            for (ip, mac) in bindings {
                let ip = ip.to_string();
                let mac = mac.to_string();
                lab.insert_mac_binding(network, &ip, &mac, now_ms.try_into()?)?;
            }
        }
        lab.sync()?;
        Ok(Self {
            lab,
            vlan,
            capture: lab.capture_outside()?,
            datagrams_sent: AtomicU64::new(0),
            lock_holder: Cell::new(None),
        })
    }

    /// Suspends ovn-controller until `self` is dropped, and steals the mirror's lock so that the
    /// agent cannot update `MAC_Binding` rows either.
    ///
    /// Pods must already have resolved their routers, and the agent must be running with
    /// [`crate::rig::LONG_MIRROR_GRACE_FLAG`].
    ///
    /// # Errors
    /// If ovn-controller is not running.
    pub fn stop_controller(&self) -> Result<()> {
        let mut client = self.lab.tool("ovsdb-client");
        client.args(["steal", &self.lab.southbound_remote()]);
        client.arg(lock_name("mirror", &self.lab.chassis()));
        // `ovsdb-client` holds the lock until it exits.
        let mut holder = client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = holder
            .stdout
            .as_mut()
            .context("the stdout of ovsdb-client is not piped")?;
        // The first byte of output shows that the server has replied.
        let lock_result = output.read_exact(&mut [0]);
        // Store the process before returning an error, so that it is still killed on drop.
        self.lock_holder.set(Some(holder));
        lock_result?;
        Ok(self
            .lab
            .signal_daemon(Daemon::Controller, Signal::SIGSTOP)?)
    }

    /// Releases the lock and resumes ovn-controller.
    ///
    /// # Errors
    /// If ovn-controller is not running.
    pub fn resume_controller(&self) -> Result<()> {
        if let Some(mut holder) = self.lock_holder.take() {
            holder.kill()?;
            holder.wait()?;
        }
        Ok(self
            .lab
            .signal_daemon(Daemon::Controller, Signal::SIGCONT)?)
    }

    /// Announces each address with an unsolicited NA, or with a gratuitous ARP request and reply.
    ///
    /// The agent must see repeated announcements to keep the redirect from expiring. The eBPF
    /// program reports only the first request from a MAC, but replies arrive as packet-ins.
    ///
    /// # Errors
    /// If a lab operation fails.
    pub fn announce(&self, announcements: &[(IpAddr, Mac)]) -> Result<()> {
        let mut frames: Vec<_> = announcements
            .iter()
            .flat_map(|&(ip, mac)| match ip {
                IpAddr::V4(ip) => {
                    let reply = Arp::reply(mac, ip, BROADCAST, ip).frame(BROADCAST);
                    vec![arp_announcement(mac, ip), reply.to_bytes()]
                }
                IpAddr::V6(ip) => vec![unsolicited_advertisement(mac, ip)],
            })
            .collect();
        if let Some(vlan) = self.vlan {
            for frame in &mut frames {
                // The 802.1Q tag follows the two MACs.
                frame.splice(12..12, [0x81, 0, 0, vlan]);
            }
        }
        Ok(self.lab.send_from_outside(&frames, Duration::ZERO)?)
    }

    /// Sends a datagram and returns the frame captured as it leaves the node.
    ///
    /// # Errors
    /// If the frame is not captured in time.
    pub fn frame(&self, from: &Namespace, to: IpAddr) -> Result<Vec<u8>> {
        let serial_number = self.datagrams_sent.fetch_add(1, Ordering::Relaxed);
        let payload = format!("datagram {serial_number:020}");
        let bind_address = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        from.enter(|| {
            UdpSocket::bind(bind_address)?.send_to(payload.as_bytes(), (to, DISCARD_PORT))
        })??;
        Ok(wait_until(RESEND_INTERVAL, "the datagram", || {
            self.capture
                .frames()
                .into_iter()
                .find(|frame| frame.ends_with(payload.as_bytes()))
                .context("datagram not captured yet")
        })?)
    }

    /// Sends a datagram from the pod to each address in `expected`, retrying until they all have
    /// the expected destination MAC in a single pass.
    ///
    /// Re-announces `announcements` before each datagram, so that redirects do not expire if the
    /// machine stalls.
    ///
    /// # Errors
    /// If no pass succeeds before the timeout.
    pub fn announce_and_check(
        &self,
        announcements: &[(IpAddr, Mac)],
        from: Network,
        expected: &[(IpAddr, Mac)],
    ) -> Result<()> {
        let pod = self.lab.pod_netns(from);
        Ok(wait_until(
            TIMEOUT,
            format_args!("datagrams from {from:?} to {expected:?}"),
            || {
                for (ip, mac) in expected {
                    self.announce(announcements)?;
                    let frame = self.frame(&pod, *ip)?;
                    let actual_mac = Mac(*frame.first_chunk().context("the frame is too short")?);
                    ensure!(
                        actual_mac == *mac,
                        "the datagram for {ip} went to {actual_mac}: {:#?}",
                        flows(self.lab)
                    );
                }
                Ok(())
            },
        )?)
    }

    /// Waits for all redirect flows to be removed from the bridge.
    ///
    /// # Errors
    /// If a flow remains after the timeout.
    pub fn expect_no_flows(&self) -> Result<()> {
        Ok(wait_until(TIMEOUT, "all redirects to be removed", || {
            let flows = flows(self.lab)?;
            ensure!(flows.is_empty(), "{flows:#?}");
            Ok(())
        })?)
    }
}

impl Drop for Failovers<'_> {
    fn drop(&mut self) {
        let _ = self.resume_controller();
    }
}

/// Returns the redirect flows on the lab's bridge.
///
/// # Errors
/// If the bridge does not respond.
pub fn flows(lab: &Lab) -> Result<Vec<String>> {
    let mut flows = lab.flows(BRIDGE)?;
    flows.retain(|flow| flow.contains(&COOKIE.to_string()));
    Ok(flows)
}
