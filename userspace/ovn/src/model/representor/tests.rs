use std::sync::Arc;

use super::*;

#[test]
fn a_named_interface_is_followed_to_its_next_name_and_back() {
    let mut representors = Representors::new(["rep0-0".parse().unwrap()].into_iter().collect());
    let old: Arc<str> = "rep0-0".into();
    let new: Arc<str> = "host0".into();
    representors.rename(&old, &new);
    assert_eq!(
        representors.host_of("br-ex", true, &["host0", "p0"]),
        Ok("host0")
    );
    assert!(representors.faces_host("host0") && !representors.faces_host("rep0-0"));
    representors.rename(&old, &old);
    assert_eq!(
        representors.host_of("br-ex", true, &["p0", "rep0-0"]),
        Ok("rep0-0")
    );
}

#[test]
fn names_are_parsed_with_or_without_a_bridge() {
    let parse = |text: &str| text.parse::<HostRepresentor>();
    let named = |bridge: Option<&str>, name: &str| {
        Ok(HostRepresentor {
            bridge: bridge.map(Arc::from),
            name: name.into(),
        })
    };
    assert_eq!(parse("br-up=pf1vf0"), named(Some("br-up"), "pf1vf0"));
    assert_eq!(parse("pf0hpf"), named(None, "pf0hpf"));
    for text in ["", "=", "br-ex=", "=pf0hpf", "a=b=c", "a b", "a/b", "a,b"] {
        assert!(parse(text).is_err(), "{text:?}");
    }
}
