//! Tests for converting OVSDB values to and from JSON.

use proptest::prelude::*;

use super::*;

fn decode(json: &str) -> Result<Datum, serde_json::Error> {
    serde_json::from_str(json)
}

#[test]
fn decodes_rfc_7047_values() {
    let uuid = "550e8400-e29b-41d4-a716-446655440000";
    let row: Uuid = uuid.parse().unwrap();
    for (json, expected) in [
        ("7", Datum::from(7)),
        ("-9223372036854775808", Datum::from(i64::MIN)),
        ("0.5", Datum::from(0.5)),
        ("true", Datum::from(true)),
        (r#""a\n\u00e4""#, Datum::from("a\nä")),
        (&format!(r#"["uuid","{uuid}"]"#), Datum::from(row)),
        (r#"["set",[]]"#, Datum::Set(vec![])),
        (r#"["set",[2,1,2]]"#, Datum::set([1, 2])),
        (
            r#"["map",[["k","v"],["a","b"]]]"#,
            Datum::map([("a", "b"), ("k", "v")]),
        ),
        (
            &format!(r#"["map",[[1,["uuid","{uuid}"]]]]"#),
            Datum::map([(1, row)]),
        ),
    ] {
        assert_eq!(decode(json).unwrap(), expected, "{json}");
    }
}

#[test]
fn invalid_values_are_rejected() {
    for json in [
        "",
        "null",
        "{}",
        "[]",
        "[1]",
        r#"["set"]"#,
        r#"["set",[1],2]"#,
        r#"["set",1]"#,
        r#"["set",[["set",[]]]]"#,
        r#"["map",[[1]]]"#,
        r#"["map",[[1,2,3]]]"#,
        r#"["uuid","x"]"#,
        r#"["uuid",1]"#,
        r#"["named-uuid","x"]"#,
        "9223372036854775808",
        "\"a",
    ] {
        assert!(decode(json).is_err(), "{json}");
    }
}

fn atom() -> impl Strategy<Value = Atom> {
    prop_oneof![
        any::<i64>().prop_map(Atom::Integer),
        any::<f64>()
            .prop_filter("JSON has only finite numbers", |real| real.is_finite())
            .prop_map(Atom::Real),
        any::<bool>().prop_map(Atom::Boolean),
        ".*".prop_map(Atom::from),
        any::<u128>().prop_map(|bits| Atom::Uuid(Uuid(uuid::Uuid::from_u128(bits)))),
    ]
}

fn datum() -> impl Strategy<Value = Datum> {
    prop_oneof![
        atom().prop_map(Datum::Scalar),
        proptest::collection::vec(atom(), 0..6).prop_map(Datum::set),
        proptest::collection::vec((atom(), atom()), 0..6).prop_map(Datum::map),
    ]
}

proptest! {
    #[test]
    fn values_round_trip_through_json(datum in datum()) {
        let json = serde_json::to_string(&datum).unwrap();
        prop_assert_eq!(decode(&json).unwrap(), datum, "{}", json);
    }

    #[test]
    fn arbitrary_text_never_panics(json in r#"[\[\]{}:,"a-z0-9.\\ ]{0,60}"#) {
        let _ = decode(&json);
    }

    #[test]
    fn atoms_are_totally_ordered(mut atoms in proptest::collection::vec(atom(), 0..20)) {
        // Without a total order, `sort` panics or leaves the atoms unsorted.
        atoms.sort();
        prop_assert!(atoms.is_sorted());
    }
}
