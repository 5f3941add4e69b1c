//! Hosts that go or move without a frame, and those that only filter.

use super::*;

const HOST: &str = "172.18.0.9";
const GATEWAY: &str = "172.18.0.1";
const REMOTE: &str = "192.0.2.1";

impl Segment {
    /// Five attempts in the next four seconds get no answer. Returns what is open then.
    fn attempt(&mut self, address: &str, change: impl Fn(&mut Attempts)) -> Vec<(Cause, String)> {
        let first = self.now.at;
        self.pass(1);
        let mut attempts = Attempts {
            address: ip(address),
            mac: A,
            count: 5,
            first,
            last: first.after(2 * PERIOD),
            has_answered: true,
            silent_since: Some(first),
        };
        change(&mut attempts);
        self.attempts = vec![attempts];
        self.pass(1);
        let open = self.open().into_iter();
        open.map(|(cause, it, _)| (cause, it.to_owned())).collect()
    }

    fn with_resolved(address: &str) -> Self {
        let mut segment = Self::new();
        let subnet = "172.18.0.3/16".parse().unwrap();
        segment.group.on_link = Arc::new(OnLink::new([subnet], [ip(GATEWAY)]));
        segment.request(ip(address), 1);
        segment.answer(address, A, 1);
        segment.learn(address, A, 2);
        segment.pass(1);
        segment
    }
}

#[test]
fn a_host_that_has_answered_and_is_silent_now_is_named_with_its_routers() {
    let mut segment = Segment::with_resolved(HOST);
    let open = segment.attempt(HOST, |_| {});
    assert_eq!(open, [(Cause::SilentHost, HOST.to_owned())]);
    assert_eq!(
        segment.open()[0].2,
        "nothing comes from 172.18.0.9 at 52:00:00:00:00:0a, its MAC on 2 gateway routers: \
         this node has sent 5 TCP SYNs or echo requests to 172.18.0.9 in 4 s"
    );
    segment.pass(10);
    assert_eq!(segment.open(), []);
}

#[test]
fn a_host_that_replies_to_arp_and_filters_the_rest_is_no_incident() {
    let never = |it: &mut Attempts| it.has_answered = false;
    assert_eq!(Segment::with_resolved(HOST).attempt(HOST, never), []);
    // It has begun to filter, and has replied to a probe since.
    let earlier = |it: &mut Attempts| it.first = Millis(it.first.0 - 2 * PERIOD);
    assert_eq!(Segment::with_resolved(HOST).attempt(HOST, earlier), []);
}

#[test]
fn a_last_frame_hides_a_dead_host_only_until_the_next_probe() {
    let mut segment = Segment::with_resolved(HOST);
    segment.request(ip(HOST), 1);
    let earlier = |it: &mut Attempts| it.first = Millis(it.first.0 - 2 * PERIOD);
    let open = segment.attempt(HOST, earlier);
    assert_eq!(open, [(Cause::SilentHost, HOST.to_owned())]);
}

#[test]
fn a_few_lost_packets_are_no_incident() {
    let few = |it: &mut Attempts| it.count = 2;
    assert_eq!(Segment::with_resolved(HOST).attempt(HOST, few), []);
    let burst = |it: &mut Attempts| it.first = it.last;
    assert_eq!(Segment::with_resolved(HOST).attempt(HOST, burst), []);
}

#[test]
fn a_next_hop_is_named_only_if_it_forwards_nothing_any_more() {
    let attempt =
        |change: fn(&mut Attempts)| Segment::with_resolved(GATEWAY).attempt(REMOTE, change);
    assert_eq!(attempt(|_| {}), [(Cause::SilentHost, GATEWAY.to_owned())]);
    assert_eq!(attempt(|it| it.silent_since = Some(it.last)), []);
    assert_eq!(attempt(|it| it.silent_since = None), []);
    assert_eq!(attempt(|it| it.mac = B), []);
}
