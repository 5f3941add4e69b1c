//! Hears what gateway routers ask for: bridges hand over copies of their ARP requests and NS.
//!
//! From a question on, the switch knows who is to get the reply. But where the neighbour has answered another router just
//! before, the datapath hands the first reply to that one. So a router gets the answer from here where the neighbour is
//! known, and otherwise the question goes out a second time.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    convert::Infallible,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use neighsteer_common::{Bytes, Recognised, backoff::Backoff};
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, sleep_until},
};

use super::{chain, if_any};
use crate::{
    ids::OfPort,
    openflow::{FrameCopy, FrameWatch, Port, Switch, SwitchError},
    plan::CONTROLLER_ID,
};

/// How many neighbours one port can ask for until the driver looks. It looks within milliseconds.
const MOST_AT_ONCE: usize = 64;
/// After so long a question goes out again: the datapath has new flows by then.
const REPEAT_AFTER: Duration = Duration::from_millis(20);
/// How many questions of one port wait to go out again.
const MOST_REPEATS: usize = 16;
/// How many answers of one bridge wait to be handed over.
const MOST_ANSWERS: usize = 64;
/// A bridge that hands nothing over for so long has no questions to tell. A restart of ovs-vswitchd is
/// shorter.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long a bridge may take to accept a connection.
const TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Backoff = Backoff {
    first: Duration::from_millis(20),
    longest: Duration::from_secs(5),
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

/// What a bridge has to tell.
#[derive(Debug)]
pub enum News {
    /// Routers have asked.
    Asked(Arc<str>, Asked),
    /// Questions are heard, or not any more.
    Heard(Arc<str>, bool),
}

/// Listens on bridges.
#[derive(Debug)]
pub struct Questions {
    switch: Switch,
    listeners: BTreeMap<Arc<str>, (AbortHandle, mpsc::Sender<Answer>)>,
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
                let (sender, answers) = mpsc::channel(MOST_ANSWERS);
                let listener = Listener {
                    switch: self.switch.clone(),
                    bridge: Arc::clone(bridge),
                    news: self.sender.clone(),
                    answers,
                };
                (self.tasks.spawn(listener.run()), sender)
            });
        }
    }

    /// Answers a router of a bridge. Where too much waits, its question goes out a second time instead.
    pub fn answer(&self, bridge: &str, answer: Answer) {
        if let Some((_, answers)) = self.listeners.get(bridge) {
            drop(answers.try_send(answer));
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
                        News::Asked(..) => {}
                    }
                    return news;
                }
                Some(Err(error)) = self.tasks.join_next() => super::pass_on_panic(error),
            }
        }
    }
}

/// Listens on one bridge.
struct Listener {
    switch: Switch,
    bridge: Arc<str>,
    news: mpsc::Sender<News>,
    answers: mpsc::Receiver<Answer>,
}

impl Listener {
    /// Connects again whenever the connection ends. Ends itself when no news are wanted any more.
    async fn run(mut self) {
        let bridge = Arc::clone(&self.bridge);
        let mut failures = 0;
        let mut heard = Instant::now();
        let mut is_silent = false;
        while !self.news.is_closed() {
            match self.switch.watch_frames(&bridge, CONTROLLER_ID).await {
                Ok(watch) => {
                    if std::mem::take(&mut is_silent) {
                        tracing::info!(%bridge, "routers' questions are heard again");
                        self.tell(true).await;
                    }
                    failures = 0;
                    let Err(error) = self.listen(watch).await;
                    tracing::debug!(%bridge, error = %chain(&error), "routers' questions are not heard");
                    heard = Instant::now();
                }
                Err(error) if heard.elapsed() >= PATIENCE && !is_silent => {
                    is_silent = true;
                    tracing::warn!(%bridge, error = %chain(&error), "routers' questions are not heard: mirrored rows do not make way for them");
                    self.tell(false).await;
                }
                Err(_) => {}
            }
            failures += 1;
            sleep(RETRY.wait(failures, fastrand::f64())).await;
        }
    }

    async fn tell(&self, is_heard: bool) {
        let news = News::Heard(Arc::clone(&self.bridge), is_heard);
        // Without a receiver the task ends.
        let _ = self.news.send(news).await;
    }

    /// Reads on while the driver is busy, so that Open vSwitch drops nothing.
    async fn listen(&mut self, mut watch: FrameWatch) -> Result<Infallible, SwitchError> {
        let mut asked = Asked::new();
        let mut repeats = Repeats::new();
        loop {
            let repeat_at = repeats.front().map(|repeat| repeat.due);
            tokio::select! {
                frame = watch.next() => note(&mut asked, &mut repeats, frame?),
                () = if_any(repeat_at.map(sleep_until)) => {
                    if let Some(Repeat { from, frame, .. }) = repeats.pop_front() {
                        watch.switch(from, &frame)?;
                    }
                }
                Some(Answer { to, ip, frame }) = self.answers.recv() => {
                    watch.output(to, &frame)?;
                    let at = repeats.iter().position(|repeat| (repeat.from, repeat.ip) == (to, ip));
                    if let Some(Repeat { due, .. }) = at.and_then(|at| repeats.remove(at)) {
                        let micros = (due - REPEAT_AFTER).elapsed().as_micros();
                        tracing::debug!(bridge = %self.bridge, %to, %ip, micros, "question answered");
                    }
                }
                permit = self.news.reserve(), if !asked.is_empty() => match permit {
                    Ok(permit) => {
                        let asked = std::mem::take(&mut asked);
                        permit.send(News::Asked(Arc::clone(&self.bridge), asked));
                    }
                    Err(_) => std::future::pending().await,
                },
            }
        }
    }
}

/// A question that goes out again.
struct Repeat {
    due: Instant,
    from: OfPort,
    ip: IpAddr,
    frame: Box<[u8]>,
}

type Repeats = VecDeque<Repeat>;

/// Takes a frame for a question if it is one. A port that asks for more than the driver can take now is heard
/// later.
fn note(asked: &mut Asked, repeats: &mut Repeats, frame: FrameCopy) {
    let Port::Number(port) = frame.in_port else {
        return;
    };
    let bytes = Bytes::from(&*frame.bytes);
    if let Some(ip) = Recognised::in_frame(&bytes).asks_for(&bytes) {
        let by_port = asked.entry(port).or_default();
        if by_port.len() < MOST_AT_ONCE {
            let is_probe = frame.bytes.first().is_some_and(|first| first & 1 == 0);
            by_port.insert(Question { ip, is_probe });
            let waiting = repeats.iter().filter(|repeat| repeat.from == port);
            let is_new = !waiting.clone().any(|repeat| repeat.ip == ip);
            if !is_probe && is_new && waiting.count() < MOST_REPEATS {
                repeats.push_back(Repeat {
                    due: Instant::now() + REPEAT_AFTER,
                    from: port,
                    ip,
                    frame: frame.bytes.into(),
                });
            }
        }
    }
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
        assert!(start.elapsed() >= PATIENCE);
        assert!(!questions.are_heard("br-ex"));
        // A new bridge of the same name is given time again.
        questions.listen(&BTreeSet::new());
        questions.listen(&bridges);
        assert!(questions.are_heard("br-ex"));
    }

    #[test]
    fn a_port_that_asks_for_everything_leaves_room_for_the_others() {
        let (mut asked, mut repeats) = (Asked::new(), Repeats::new());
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
            note(&mut asked, &mut repeats, frame);
        };
        for host in 0..10_000 {
            ask(1, host);
        }
        ask(2, 9);
        let sizes: Vec<usize> = asked.values().map(BTreeSet::len).collect();
        assert_eq!(sizes, [MOST_AT_ONCE, 1]);
        assert_eq!(repeats.len(), MOST_REPEATS + 1);
        let last = Question {
            ip: [172, 18, 0, 9].into(),
            is_probe: false,
        };
        assert!(asked.values().last().unwrap().contains(&last));
    }
}
