use super::{Answer, Cost, Load, Meter};

const USUAL: Meter = Meter::Packets { rate: 25, burst: 0 };

fn traced(routers: usize, meter: Meter) -> Load {
    Load {
        is_steered: Some(false),
        is_estimate: false,
        ..Load::estimated(routers, meter)
    }
}

#[test]
fn the_usual_meter_is_the_first_limit() {
    for (routers, answer, room) in [
        (6, Answer::No, 19),
        (21, Answer::Soon, 4),
        (25, Answer::Soon, 0),
        (26, Answer::Yes, 0),
        (101, Answer::Yes, 0),
    ] {
        let need = traced(routers, USUAL).need();
        assert_eq!((need.answer, need.room), (answer, Some(room)), "{need}");
        assert_eq!(need.routers_within_meter, Some(routers.min(25)));
    }
    let text = traced(46, USUAL).need().to_string();
    assert!(text.contains("only 25 of 46") && text.contains("pods of 21 networks"));
}

#[test]
fn a_burst_size_replaces_the_rate() {
    let meter = |burst| Meter::Packets { rate: 25, burst };
    assert_eq!(traced(26, meter(100)).need().answer, Answer::No);
    assert_eq!(traced(11, meter(10)).need().answer, Answer::Yes);
}

#[test]
fn a_request_over_the_limit_explains_the_log_and_is_no_loss() {
    let need = traced(46, Meter::Unlimited).need();
    assert_eq!((need.answer, need.room), (Answer::Soon, Some(0)));
    assert!(need.to_string().contains("over 4096 resubmit actions"));
    assert_eq!(traced(101, Meter::Unlimited).need().answer, Answer::Yes);
}

#[test]
fn a_limit_that_was_not_checked_never_gives_no() {
    let untraced = |routers| Load {
        frames: None,
        node_request: None,
        ..traced(routers, USUAL)
    };
    assert_eq!(traced(6, Meter::NotRead).need().answer, Answer::Unknown);
    assert_eq!(untraced(6).need().answer, Answer::Unknown);
    assert_eq!(untraced(26).need().answer, Answer::Yes);
}

#[test]
fn steering_is_not_advised_for_a_localnet_flood() {
    let load = Load {
        frames: Some(Cost {
            resubmits: 4_096,
            room: Some(0),
        }),
        localnet_advice: Some("move pods".to_owned()),
        ..traced(3, USUAL)
    };
    assert_eq!(load.need().answer, Answer::NoCure);
    assert!(load.need().to_string().contains("move pods"));
}

#[test]
fn an_estimate_is_marked_and_allows_for_steering() {
    let text = Load::estimated(101, USUAL).need().to_string();
    assert!(text.starts_with("needs steering, unless it is steered already"));
    assert!(text.contains("(an estimate)"));
}
