use super::*;
use crate::fixtures::{Network, Node};

const A: Mac = Mac([0x52, 0, 0, 0, 0, 0xa]);
const B: Mac = Mac([0x52, 0, 0, 0, 0, 0xb]);

/// Changes the facts of a neighbour with which nothing is wrong. Returns the steps.
fn followed(change: impl FnOnce(&mut Facts<'_>)) -> Vec<Step> {
    let networks = [Network::default_network(), Network::user_defined("blue", 6)];
    let topology = Node::new(&networks).topology();
    let group = topology.group("breth0").unwrap();
    let mut facts = Facts {
        group,
        router: Arc::clone(&group.followers[0].name),
        neighbour: "172.18.0.9".parse().unwrap(),
        wire: Wire {
            is_asked: true,
            macs: vec![A],
        },
        static_mac: None,
        learnt_mac: Some(A),
        source_mac: Some(A),
        port: Some((A, Arc::clone(&group.uplink.name))),
        leaves: true,
        answer: Answer {
            router: false,
            source: true,
            is_over_limit: false,
        },
    };
    change(&mut facts);
    follow(&facts)
}

#[test]
fn a_neighbour_with_which_nothing_is_wrong_is_followed_to_the_end() {
    let steps = followed(|_| {});
    assert!(steps.iter().all(|step| step.is_right), "{steps:?}");
    assert_eq!(steps.len(), 5);
    let unknown = followed(|facts| {
        (facts.wire, facts.learnt_mac, facts.port) = (Wire::default(), None, None);
    });
    assert_eq!(unknown.iter().filter(|step| step.is_right).count(), 5);
}

#[test]
fn the_first_thing_that_is_wrong_ends_the_way() {
    type Change = fn(&mut Facts<'_>);
    let cases: [(Part, &str, Change); 8] = [
        (Part::Wire, "no host answers", |it| it.wire.macs.clear()),
        (Part::Wire, "2 hosts answer", |it| it.wire.macs.push(B)),
        (Part::Binding, "52:00:00:00:00:0b (MAC_Binding)", |it| {
            it.learnt_mac = Some(B)
        }),
        (Part::Binding, "(Static_MAC_Binding)", |it| {
            it.static_mac = Some(B)
        }),
        (Part::Forwarding, "on pod7", |it| {
            it.port = Some((A, "pod7".into()))
        }),
        (Part::Flows, "do not leave", |it| it.leaves = false),
        (Part::Answer, "do not reach", |it| it.answer.source = false),
        (Part::Answer, "4,096", |it| it.answer.is_over_limit = true),
    ];
    for (part, found, change) in cases {
        let steps = followed(change);
        let (last, before) = steps.split_last().unwrap();
        assert!(before.iter().all(|step| step.is_right), "{steps:?}");
        assert_eq!((last.part, last.is_right), (part, false));
        assert!(
            last.found.contains(found) && last.advice.is_some(),
            "{last:?}"
        );
    }
}
