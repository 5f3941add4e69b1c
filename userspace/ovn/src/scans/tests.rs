use super::*;

const THERE: [u8; 4] = [10, 0, 0, 1];
const ABSENT: [u8; 4] = [10, 0, 0, 2];

/// Each router asks so often a second for an address. Returns those that are limited in the end.
fn after(scanners: &mut Scanners, seconds: u32, asked: &[(&str, usize, [u8; 4])]) -> Vec<String> {
    let mut limited = Routers::new();
    for _ in 0..seconds {
        for (router, times, ip) in asked {
            (0..*times).for_each(|_| scanners.ask(&(*router).into(), (*ip).into()));
        }
        limited = scanners.tick(|ip| ip == IpAddr::from(THERE));
    }
    limited.iter().map(ToString::to_string).collect()
}

#[test]
fn only_the_router_that_keeps_asking_in_vain_is_limited() {
    let scanners = &mut Scanners::default();
    let asked = [("a", 21, ABSENT), ("b", 4, ABSENT), ("c", 50, THERE)];
    assert!(after(scanners, 2, &asked).is_empty());
    assert!(after(scanners, 10, &[]).is_empty());
    assert!(after(scanners, 2, &asked).is_empty());
    // A short pause does not hide it.
    assert!(after(scanners, 9, &[]).is_empty());
    assert_eq!(after(scanners, 1, &asked), ["a"]);
}

#[test]
fn routers_that_share_a_scan_are_limited_and_one_that_leaves_room_is_not() {
    let scanners = &mut Scanners::default();
    assert!(after(scanners, 60, &[("a", 12, ABSENT)]).is_empty());
    let both = [("a", 12, ABSENT), ("b", 13, ABSENT)];
    assert_eq!(after(scanners, 3, &both), ["a", "b"]);
}

#[test]
fn a_limit_lasts_while_it_is_used_up_and_five_minutes_more() {
    let scanners = &mut Scanners::default();
    after(scanners, 3, &[("a", 25, ABSENT)]);
    assert_eq!(after(scanners, 1_000, &[("a", 5, ABSENT)]), ["a"]);
    assert_eq!(after(scanners, 295, &[("a", 1, ABSENT)]), ["a"]);
    assert!(after(scanners, 5, &[("a", 1, ABSENT)]).is_empty());
}

#[test]
fn few_routers_are_limited_where_all_ask_in_vain() {
    let names: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    let asked: Vec<_> = names.iter().map(|name| (&**name, 2, ABSENT)).collect();
    let limited = after(&mut Scanners::default(), 10, &asked);
    assert_eq!(limited.len(), MOST_ROUTERS);
}
