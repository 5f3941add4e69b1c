//! Failovers on a lab whose ovn-controller is stopped, so that only a redirect can change where packets go.

use std::{
    cell::Cell,
    io::Read as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    process::{Child, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use neighsteer::{agent::database_locks::lock_name, redirect::COOKIE};
use nix::sys::signal::Signal;

use crate::{
    frames::{Arp, BROADCAST, Mac, arp_announcement, unsolicited_advertisement},
    lab::{BRIDGE, Capture, Daemon, Lab, Namespace, Network, wait_until},
};

const TIMEOUT: Duration = Duration::from_secs(60);
/// For how long one datagram is awaited before the next is sent.
const RESEND: Duration = Duration::from_millis(500);
/// Addresses behind the lab's gateway.
pub const REMOTE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 7)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 7)),
];

/// A lab's external network, on which neighbours announce MACs and datagrams arrive.
pub struct Failovers<'a> {
    lab: &'a Lab,
    vlan: Option<u8>,
    capture: Capture,
    datagrams: AtomicU64,
    lock_holder: Cell<Option<Child>>,
}

impl<'a> Failovers<'a> {
    /// Gives every router these bindings. Call it before an agent starts, which would insert some of them.
    ///
    /// # Errors
    /// If the lab fails.
    pub fn start(lab: &'a Lab, vlan: Option<u8>, bindings: &[(IpAddr, Mac)]) -> Result<Self> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
        for network in lab.networks() {
            for (ip, mac) in bindings {
                let ip = ip.to_string();
                let mac = mac.to_string();
                lab.insert_mac_binding(network, &ip, &mac, now.try_into()?)?;
            }
        }
        lab.sync()?;
        Ok(Self {
            lab,
            vlan,
            capture: lab.capture_outside()?,
            datagrams: AtomicU64::new(0),
            lock_holder: Cell::new(None),
        })
    }

    /// Stops ovn-controller until this value is dropped, and takes the mirror's lock so that the rows keep their MACs too.
    /// A pod must have resolved its router before, and the agent needs [`crate::rig::LONG_GRACE`].
    ///
    /// # Errors
    /// If ovn-controller is not running.
    pub fn stop_controller(&self) -> Result<()> {
        let mut client = self.lab.tool("ovsdb-client");
        client.args(["steal", &self.lab.southbound_remote()]);
        client.arg(lock_name("mirror", &self.lab.chassis()));
        // The client holds the lock until it ends.
        let mut holder = client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = holder
            .stdout
            .as_mut()
            .context("ovsdb-client has no output")?;
        let granted = output.read_exact(&mut [0]);
        self.lock_holder.set(Some(holder));
        granted?;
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

    /// Sends an unsolicited NA, or a gratuitous ARP request and reply, for each address. The eBPF program reports only the
    /// first request with a MAC; the reply's packet-in keeps a redirect from timing out.
    ///
    /// # Errors
    /// If the lab fails.
    pub fn announce(&self, owners: &[(IpAddr, Mac)]) -> Result<()> {
        let frames = owners.iter().flat_map(|&(ip, mac)| match ip {
            IpAddr::V4(ip) => {
                let reply = Arp::reply(mac, ip, BROADCAST, ip).frame(BROADCAST);
                vec![arp_announcement(mac, ip), reply.to_bytes()]
            }
            IpAddr::V6(ip) => vec![unsolicited_advertisement(mac, ip)],
        });
        let mut frames: Vec<_> = frames.collect();
        if let Some(vlan) = self.vlan {
            for frame in &mut frames {
                // The 802.1Q tag follows the two MACs.
                frame.splice(12..12, [0x81, 0, 0, vlan]);
            }
        }
        Ok(self.lab.send_from_outside(&frames, Duration::ZERO)?)
    }

    /// Sends one datagram, and returns the frame in which it leaves the node.
    ///
    /// # Errors
    /// If none arrives soon.
    pub fn frame(&self, from: &Namespace, to: IpAddr) -> Result<Vec<u8>> {
        let number = self.datagrams.fetch_add(1, Ordering::Relaxed);
        let payload = format!("datagram {number:020}");
        let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        from.enter(|| UdpSocket::bind(any)?.send_to(payload.as_bytes(), (to, 9)))??;
        Ok(wait_until(RESEND, "the datagram", || {
            let mut frames = self.capture.frames().into_iter();
            let frame = frames.find(|frame| frame.ends_with(payload.as_bytes()));
            frame.context("it has not left the node")
        })?)
    }

    /// Waits until a datagram from a network's pod to each address of `expected` leaves for its MAC, all in one round.
    /// Each datagram follows the announcements of `owners`, so that no stall lets a redirect time out.
    ///
    /// # Errors
    /// If there is no such round.
    pub fn expect(
        &self,
        owners: &[(IpAddr, Mac)],
        from: Network,
        expected: &[(IpAddr, Mac)],
    ) -> Result<()> {
        let pod = self.lab.pod_netns(from);
        Ok(wait_until(
            TIMEOUT,
            format_args!("datagrams of {from:?} for {expected:?}"),
            || {
                for (ip, mac) in expected {
                    self.announce(owners)?;
                    let frame = self.frame(&pod, *ip)?;
                    let found = Mac(*frame.first_chunk().context("the frame is empty")?);
                    ensure!(
                        found == *mac,
                        "the datagram for {ip} went to {found}: {:#?}",
                        flows(self.lab)
                    );
                }
                Ok(())
            },
        )?)
    }

    /// Waits until the bridge has no flow of a redirect.
    ///
    /// # Errors
    /// If a flow remains after the timeout.
    pub fn expect_no_flows(&self) -> Result<()> {
        Ok(wait_until(TIMEOUT, "the end of all redirects", || {
            let flows = flows(self.lab)?;
            ensure!(flows.is_empty(), "{flows:#?}");
            Ok(())
        })?)
    }
}

impl Drop for Failovers<'_> {
    fn drop(&mut self) {
        drop(self.resume_controller());
    }
}

/// The flows of redirects on the lab's bridge.
///
/// # Errors
/// If the bridge does not answer.
pub fn flows(lab: &Lab) -> Result<Vec<String>> {
    let mut flows = lab.flows(BRIDGE)?;
    flows.retain(|flow| flow.contains(&COOKIE.to_string()));
    Ok(flows)
}
