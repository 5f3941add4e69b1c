//! Tests `--host-representor` parsing and the handling of renamed interfaces.

use std::sync::Arc;

use super::*;

#[test]
fn configured_interface_is_tracked_across_renames() {
    let mut representors = Representors::new(["rep0-0".parse().unwrap()].into_iter().collect());
    let old: Arc<str> = "rep0-0".into();
    let new: Arc<str> = "host0".into();
    representors.rename(&old, &new);
    assert_eq!(
        representors.choose_host_port("br-ex", true, &["host0", "p0"]),
        Ok("host0")
    );
    assert!(representors.faces_host("host0") && !representors.faces_host("rep0-0"));
    representors.rename(&old, &old);
    assert_eq!(
        representors.choose_host_port("br-ex", true, &["p0", "rep0-0"]),
        Ok("rep0-0")
    );
}

#[test]
fn bridge_prefix_is_optional() {
    let parse = |text: &str| text.parse::<HostRepresentor>();
    let representor = |bridge: Option<&str>, name: &str| {
        Ok(HostRepresentor {
            bridge: bridge.map(Arc::from),
            name: name.into(),
        })
    };
    assert_eq!(parse("br-up=pf1vf0"), representor(Some("br-up"), "pf1vf0"));
    assert_eq!(parse("pf0hpf"), representor(None, "pf0hpf"));
    for text in ["", "=", "br-ex=", "=pf0hpf", "a=b=c", "a b", "a/b", "a,b"] {
        assert!(parse(text).is_err(), "{text:?}");
    }
}
