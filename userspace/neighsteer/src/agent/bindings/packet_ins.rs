//! Packet-ins of ARP and NDP: relays replies to the followers that wait for them, and passes their requests and the
//! announcements of neighbours on to the driver. [`relay`](crate::relay) decides who gets a frame.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use neighsteer_common::{Act, Bytes, Recognised, backoff::Backoff};
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};

use crate::{
    agent::{clock::Clock, errors::chain, tasks::pass_on_panic},
    ids::{Mac, OfPort},
    openflow::{FrameCopy, FrameWatch, Port, Switch, SwitchError},
    plan::{CONTROLLER_ID, INGRESS_CONTROLLER_ID},
    relay::{Frame, Relay},
    time::Millis,
};

/// Addresses that one port can request until the driver takes them, which is within milliseconds.
const MAX_REQUESTS: usize = 64;
/// Announcements that wait for the driver.
const MAX_CLAIMS: usize = 1_024;
/// Frames of the driver that wait to be sent on one bridge.
const MAX_ORDERS: usize = 256;
/// A bridge that accepts no connection for so long is reported. A restart of ovs-vswitchd is shorter.
const OUTAGE: Duration = Duration::from_secs(15);
/// How long a bridge may take to accept a connection.
const TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Backoff = Backoff {
    first: Duration::from_millis(20),
    longest: Duration::from_secs(1),
};

/// A gateway router's question for a neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Question {
    /// The neighbour.
    pub ip: IpAddr,
    /// Whether the router knows the neighbour, and asks only whether it is still there.
    pub is_probe: bool,
}

/// What each port has asked for.
pub type Asked = BTreeMap<OfPort, BTreeSet<Question>>;

/// An answer to a router that has asked.
#[derive(Debug)]
pub struct Answer {
    /// The router's port.
    pub to: OfPort,
    /// The neighbour.
    pub ip: IpAddr,
    /// The ARP reply or NA.
    pub frame: Vec<u8>,
}

/// The last frame from outside that names a MAC for an address, and that is no unicast reply.
pub type Claims = BTreeMap<IpAddr, (Mac, Frame)>;

/// A frame that the driver has for followers.
#[derive(Debug)]
enum Order {
    /// A reply made from an older row of the source. The real one is better, unless a flood keeps it away.
    Known(IpAddr, Frame),
    /// A reply made from a row that the source has just learnt, for followers that have missed the real one.
    Resolved(IpAddr, Frame),
    /// A frame from outside that corrects the rows of these followers.
    Forward(Vec<OfPort>, Frame),
}

/// What a bridge has to tell.
#[derive(Debug)]
pub enum News {
    /// Routers have asked.
    Asked(Arc<str>, Asked),
    /// Neighbours have named their MACs.
    Claimed(Arc<str>, Claims),
    /// Questions are heard, or not any more.
    Heard(Arc<str>, bool),
}

/// Listens on bridges.
#[derive(Debug)]
pub struct Questions {
    switch: Switch,
    listeners: BTreeMap<Arc<str>, (AbortHandle, mpsc::Sender<Order>)>,
    tasks: JoinSet<()>,
    sender: mpsc::Sender<News>,
    news: mpsc::Receiver<News>,
    /// Bridges that do not tell.
    silent: BTreeSet<Arc<str>>,
}

impl Questions {
    /// Listens to nothing yet.
    #[must_use]
    pub fn new(switch: &Switch) -> Self {
        let (sender, news) = mpsc::channel(1);
        Self {
            switch: switch.clone().with_timeout(TIMEOUT),
            listeners: BTreeMap::new(),
            tasks: JoinSet::new(),
            sender,
            news,
            silent: BTreeSet::new(),
        }
    }

    /// Listens on these bridges and no others.
    pub fn listen(&mut self, bridges: &BTreeSet<Arc<str>>) {
        for (_, (listener, _)) in self.listeners.extract_if(.., |it, _| !bridges.contains(it)) {
            listener.abort();
        }
        self.silent.retain(|bridge| bridges.contains(bridge));
        for bridge in bridges {
            self.listeners.entry(Arc::clone(bridge)).or_insert_with(|| {
                let (sender, orders) = mpsc::channel(MAX_ORDERS);
                let listener = Listener {
                    switch: self.switch.clone(),
                    bridge: Arc::clone(bridge),
                    news: self.sender.clone(),
                    orders,
                };
                (self.tasks.spawn(listener.run()), sender)
            });
        }
    }

    /// Offers a reply made from the source's row. It is sent only during a flood of replies, in which the packet-in of
    /// the real one may be dropped.
    pub fn answer(&self, bridge: &str, answer: Answer) {
        self.order(bridge, Order::Known(answer.ip, answer.frame.into()));
    }

    /// Offers a reply made from a row that the source has just learnt, for followers that still wait.
    pub(crate) fn resolved(&self, bridge: &str, ip: IpAddr, frame: Frame) {
        self.order(bridge, Order::Resolved(ip, frame));
    }

    /// Sends a frame from outside to followers.
    pub(crate) fn forward(&self, bridge: &str, ports: Vec<OfPort>, frame: Frame) {
        self.order(bridge, Order::Forward(ports, frame));
    }

    /// Drops the order if too many wait: routers and neighbours repeat themselves.
    fn order(&self, bridge: &str, order: Order) {
        if let Some((_, orders)) = self.listeners.get(bridge) {
            drop(orders.try_send(order));
        }
    }

    /// Whether the questions of a bridge's routers are heard. One that has just come is given time.
    #[must_use]
    pub fn are_heard(&self, bridge: &str) -> bool {
        !self.silent.contains(bridge)
    }

    /// The next news. Cancel-safe.
    pub async fn next(&mut self) -> News {
        loop {
            tokio::select! {
                Some(news) = self.news.recv() => {
                    match &news {
                        News::Heard(bridge, true) => drop(self.silent.remove(bridge)),
                        News::Heard(bridge, false) => drop(self.silent.insert(Arc::clone(bridge))),
                        News::Asked(..) | News::Claimed(..) => {}
                    }
                    return news;
                }
                Some(Err(error)) = self.tasks.join_next() => pass_on_panic(error),
            }
        }
    }
}

/// Listens on one bridge.
struct Listener {
    switch: Switch,
    bridge: Arc<str>,
    news: mpsc::Sender<News>,
    orders: mpsc::Receiver<Order>,
}

impl Listener {
    /// Connects again whenever the connection ends. Ends itself when no news are wanted any more.
    async fn run(mut self) {
        let bridge = Arc::clone(&self.bridge);
        let mut failures = 0;
        let mut heard = Instant::now();
        let mut is_silent = false;
        while !self.news.is_closed() {
            match self.connect().await {
                Ok((requests, ingress)) => {
                    if std::mem::take(&mut is_silent) {
                        tracing::info!(%bridge, "the OpenFlow connection for packet-ins is up again");
                        self.tell(true).await;
                    }
                    failures = 0;
                    let Err(error) = self.listen(requests, ingress).await;
                    tracing::debug!(%bridge, error = %chain(&error), "the OpenFlow connection for packet-ins has ended");
                    heard = Instant::now();
                }
                Err(error) if heard.elapsed() >= OUTAGE && !is_silent => {
                    is_silent = true;
                    tracing::warn!(%bridge, error = %chain(&error), "no OpenFlow connection for packet-ins: replies are not relayed to followers");
                    self.tell(false).await;
                }
                Err(_) => {}
            }
            failures += 1;
            sleep(RETRY.wait(failures, fastrand::f64())).await;
        }
    }

    /// One connection for the followers' requests, one for frames from outside.
    async fn connect(&self) -> Result<(FrameWatch, FrameWatch), SwitchError> {
        let watch = |id| self.switch.watch_frames(&self.bridge, id);
        Ok((
            watch(CONTROLLER_ID).await?,
            watch(INGRESS_CONTROLLER_ID).await?,
        ))
    }

    async fn tell(&self, is_heard: bool) {
        let news = News::Heard(Arc::clone(&self.bridge), is_heard);
        // Without a receiver the task ends.
        let _ = self.news.send(news).await;
    }

    /// Reads on while the driver is busy, so that Open vSwitch drops nothing.
    async fn listen(
        &mut self,
        mut requests: FrameWatch,
        mut ingress: FrameWatch,
    ) -> Result<Infallible, SwitchError> {
        let clock = Clock::start();
        let mut inbox = Inbox::default();
        loop {
            let has_news = !inbox.asked.is_empty() || !inbox.claims.is_empty();
            let outputs = tokio::select! {
                frame = requests.next() => inbox.request(&frame?, clock.now().at),
                frame = ingress.next() => inbox.ingress(frame?, clock.now().at),
                Some(order) = self.orders.recv() => inbox.carry_out(order, clock.now().at),
                permit = self.news.reserve(), if has_news => {
                    let Ok(permit) = permit else {
                        return std::future::pending().await;
                    };
                    let bridge = Arc::clone(&self.bridge);
                    permit.send(match inbox.asked.is_empty() {
                        true => News::Claimed(bridge, std::mem::take(&mut inbox.claims)),
                        false => News::Asked(bridge, std::mem::take(&mut inbox.asked)),
                    });
                    None
                }
            };
            if let Some((ports, frame)) = outputs {
                for to in ports {
                    requests.output(to, &frame)?;
                    tracing::trace!(bridge = %self.bridge, %to, "frame relayed");
                }
            }
        }
    }
}

/// A frame, and the ports that are to get it.
type Outputs = Option<(Vec<OfPort>, Frame)>;

/// What has come by one connection.
#[derive(Debug, Default)]
struct Inbox {
    relay: Relay,
    asked: Asked,
    claims: Claims,
}

impl Inbox {
    /// Takes a follower's ARP request or NS.
    fn request(&mut self, copy: &FrameCopy, now: Millis) -> Outputs {
        let Port::Number(port) = copy.in_port else {
            return None;
        };
        let bytes = Bytes::from(&*copy.bytes);
        let ip = Recognised::in_frame(&bytes).target(&bytes)?;
        let by_port = self.asked.entry(port).or_default();
        if by_port.len() < MAX_REQUESTS {
            let is_probe = is_unicast(copy);
            by_port.insert(Question { ip, is_probe });
        }
        Some((vec![port], self.relay.request(port, ip, now)?))
    }

    /// Takes a frame from outside.
    fn ingress(&mut self, copy: FrameCopy, now: Millis) -> Outputs {
        if is_unicast(&copy) {
            self.relay.count_unicast(now);
        }
        let bytes = Bytes::from(&*copy.bytes);
        let sender = Recognised::in_frame(&bytes).sender(&bytes)?;
        let ip = Ipv6Addr::from(sender.address).to_canonical();
        let frame = Frame::from(copy.bytes);
        if sender.act != Act::Answers && self.claims.len() < MAX_CLAIMS {
            self.claims
                .insert(ip, (Mac(sender.mac), Arc::clone(&frame)));
        }
        (sender.act != Act::Asks).then(|| (self.relay.reply(ip, &frame, now), frame))
    }

    fn carry_out(&mut self, order: Order, now: Millis) -> Outputs {
        match order {
            Order::Known(..) if !self.relay.is_flooded(now) => None,
            Order::Known(ip, frame) | Order::Resolved(ip, frame) => {
                Some((self.relay.substitute(ip, &frame, now), frame))
            }
            Order::Forward(mut ports, frame) => {
                ports.retain(|_| self.relay.may_forward(now));
                Some((ports, frame))
            }
        }
    }
}

fn is_unicast(copy: &FrameCopy) -> bool {
    copy.bytes.first().is_some_and(|first| first & 1 == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bridge_that_hands_nothing_over_is_given_time_and_then_named() {
        let nowhere = tempfile::tempdir().unwrap();
        let mut questions = Questions::new(&Switch::new(nowhere.path()));
        let bridges = BTreeSet::from(["br-ex".into()]);
        questions.listen(&bridges);
        assert!(questions.are_heard("br-ex"));
        let start = Instant::now();
        let news = questions.next().await;
        assert!(matches!(news, News::Heard(_, false)), "{news:?}");
        assert!(start.elapsed() >= OUTAGE);
        assert!(!questions.are_heard("br-ex"));
        // A new bridge of the same name is given time again.
        questions.listen(&BTreeSet::new());
        questions.listen(&bridges);
        assert!(questions.are_heard("br-ex"));
    }

    #[test]
    fn a_port_that_asks_for_everything_leaves_room_for_the_others() {
        let mut inbox = Inbox::default();
        let mut ask = |port, host: u16| {
            let [high, low] = host.to_be_bytes();
            let head = [[0xff; 6], [2, 0x42, 0xac, 0x12, 0, 3]].concat();
            let body = [
                0, 1, 8, 0, 6, 4, 0, 1, 2, 0x42, 0xac, 0x12, 0, 3, 172, 18, 0, 3,
            ];
            let target = [0, 0, 0, 0, 0, 0, 172, 18, high, low];
            let frame = FrameCopy {
                in_port: Port::Number(OfPort::from_column(Some(port)).unwrap()),
                bytes: [&head[..], &[8, 6], &body, &target].concat(),
            };
            inbox.request(&frame, Millis(0));
        };
        for host in 0..10_000 {
            ask(1, host);
        }
        ask(2, 9);
        let asked = inbox.asked;
        let sizes: Vec<usize> = asked.values().map(BTreeSet::len).collect();
        assert_eq!(sizes, [MAX_REQUESTS, 1]);
        let last = Question {
            ip: [172, 18, 0, 9].into(),
            is_probe: false,
        };
        assert!(asked.values().last().unwrap().contains(&last));
    }
}
