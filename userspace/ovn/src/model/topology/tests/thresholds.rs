//! Tests `mac_binding_age_threshold` parsing and the prefix matching it relies on.

use std::{net::IpAddr, sync::Arc, time::Duration};

use crate::model::{prefix::Prefix, topology::AgeThreshold};

fn threshold_secs(option: &str, address: &str) -> Option<u64> {
    let option: Arc<str> = option.into();
    let address: IpAddr = address.parse().unwrap();
    let threshold = AgeThreshold::from_option(Some(&option));
    assert_eq!(serde_json::to_value(&threshold).unwrap(), *option);
    threshold
        .for_address(address)
        .map(|age: Duration| age.as_secs())
}

#[test]
fn single_value_applies_to_all_addresses() {
    assert_eq!(threshold_secs("300", "172.18.0.1"), Some(300));
    assert_eq!(threshold_secs("300", "fd00::1"), Some(300));
    assert_eq!(threshold_secs("0", "172.18.0.1"), None);
}

#[test]
fn longest_prefix_wins_with_fallback_to_default() {
    let option = "192.168.0.0/16:300;192.168.10.0/24:0;fe80::/10:600;1200";
    assert_eq!(threshold_secs(option, "192.168.1.1"), Some(300));
    assert_eq!(threshold_secs(option, "192.168.10.1"), None);
    assert_eq!(threshold_secs(option, "fe80::1"), Some(600));
    assert_eq!(threshold_secs(option, "fd00::1"), Some(1200));
    assert_eq!(threshold_secs("10.0.0.1:5", "10.0.0.1"), Some(5));
    assert_eq!(threshold_secs("10.0.0.1:5", "10.0.0.2"), None);
    assert_eq!(threshold_secs("::/0:7", "fd00::1"), Some(7));
}

#[test]
fn missing_or_invalid_option_disables_expiry() {
    let address_v4: IpAddr = [172, 18, 0, 1].into();
    assert_eq!(
        AgeThreshold::from_option(None).for_address(address_v4),
        None
    );
    for option in [
        "",
        "abc",
        "300;abc",
        "10.0.0.0/33:5;300",
        "-1",
        "4294967296",
    ] {
        assert_eq!(threshold_secs(option, "172.18.0.1"), None, "{option}");
    }
}

#[test]
fn prefix_only_matches_same_ip_family() {
    let prefix = |text: &str| text.parse::<Prefix>().unwrap();
    let address = |text: &str| text.parse::<IpAddr>().unwrap();
    assert!(prefix("172.18.0.3/16").contains(address("172.18.255.255")));
    assert!(!prefix("172.18.0.3/16").contains(address("172.19.0.0")));
    assert!(prefix("0.0.0.0/0").contains(address("255.255.255.255")));
    assert!(!prefix("0.0.0.0/0").contains(address("::")));
    assert!(prefix("::/0").contains(address("ffff::")));
    assert!(prefix("fd00::3/128").is_host() && !prefix("fd00::3/64").is_host());
    for text in [
        "",
        "172.18.0.3/33",
        "fd00::/129",
        "172.18.0.3/",
        "x/8",
        "1.2.3.4/-1",
    ] {
        assert!(text.parse::<Prefix>().is_err(), "{text}");
    }
}
