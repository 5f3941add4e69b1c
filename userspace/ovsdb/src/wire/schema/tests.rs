//! Tests for schema parsing, column defaults and value conversion.

use std::ops::RangeInclusive;

use super::*;
use crate::wire::monitor::TableRequest;

fn parse_layouts(
    columns: serde_json::Value,
    request: TableRequest,
) -> Result<Vec<Layout>, SchemaError> {
    let schema = serde_json::json!({
        "name": "D",
        "version": "1.2.3",
        "tables": {
            "T": {"columns": columns, "isRoot": true, "indexes": [["a"]]},
            "Other": {"columns": {"odd": {"type": "colour"}}},
        },
    });
    let request = MonitorRequest::new().table(request);
    layouts(schema.to_string().as_bytes(), "D", &request)
}

#[test]
fn parses_all_rfc_7047_types() {
    let unlimited = u64::MAX;
    for (type_json, expected) in [
        (
            serde_json::json!("integer"),
            ColumnType {
                key: AtomicType::Integer,
                value: None,
                min: 1,
                max: 1,
            },
        ),
        (
            serde_json::json!({"key": "real"}),
            ColumnType {
                key: AtomicType::Real,
                value: None,
                min: 1,
                max: 1,
            },
        ),
        (
            serde_json::json!({"key": {"type": "boolean"}, "min": 0}),
            ColumnType {
                key: AtomicType::Boolean,
                value: None,
                min: 0,
                max: 1,
            },
        ),
        (
            serde_json::json!({"key": {"type": "uuid", "refTable": "T", "refType": "weak"},
                "min": 0, "max": "unlimited"}),
            ColumnType {
                key: AtomicType::Uuid,
                value: None,
                min: 0,
                max: unlimited,
            },
        ),
        (
            serde_json::json!({"key": {"type": "string", "enum": ["set", ["a", "b"]]}, "max": 2}),
            ColumnType {
                key: AtomicType::String,
                value: None,
                min: 1,
                max: 2,
            },
        ),
        (
            serde_json::json!({"key": "string", "value": {"type": "integer", "minInteger": 1},
                "min": 0, "max": "unlimited"}),
            ColumnType {
                key: AtomicType::String,
                value: Some(AtomicType::Integer),
                min: 0,
                max: unlimited,
            },
        ),
    ] {
        let columns = serde_json::json!({"a": {"type": type_json, "ephemeral": true}});
        let layouts = parse_layouts(columns, TableRequest::new("T", ["a"])).unwrap();

        assert_eq!(layouts[0].types, [expected]);
    }
}

#[test]
fn unknown_types_are_rejected_only_in_requested_columns() {
    let columns = serde_json::json!({
        "a": {"type": "string"},
        "b": {"type": {"key": "string", "max": "many"}},
        "c": {"type": {"value": "string"}},
        "d": {"type": {"key": {"type": "date"}}},
    });
    assert!(parse_layouts(columns.clone(), TableRequest::new("T", ["a"])).is_ok());
    for (column, type_json) in [
        ("b", r#"{"key":"string","max":"many"}"#),
        ("c", r#"{"value":"string"}"#),
        ("d", r#"{"key":{"type":"date"}}"#),
    ] {
        let error = parse_layouts(columns.clone(), TableRequest::new("T", [column])).unwrap_err();
        let SchemaError::UnknownType { kind, .. } = error else {
            panic!("{error:?}");
        };
        assert_eq!(kind, type_json);
    }
}

#[test]
fn missing_optional_column_is_skipped() {
    let columns = serde_json::json!({"a": {"type": "string"}});
    let request = TableRequest::new("T", ["a"]).optional_column("b");
    let layouts = parse_layouts(columns, request).unwrap();
    assert_eq!(layouts[0].columns.len(), 1);
}

#[test]
fn invalid_schema_is_reported_as_malformed() {
    for text in ["", "[]", "{}", "{\"tables\":[]}", "{\"tables\":{\"T\":1}}"] {
        let request = MonitorRequest::new().table(TableRequest::new("T", []));
        let error = layouts(text.as_bytes(), "D", &request).unwrap_err();
        assert!(
            matches!(error, SchemaError::Malformed { .. }),
            "{text}: {error:?}"
        );
    }
}

/// Returns the type of a column that holds `count` integers.
fn integer_column(count: RangeInclusive<u64>) -> ColumnType {
    let (min, max) = count.into_inner();
    ColumnType {
        key: AtomicType::Integer,
        value: None,
        min,
        max,
    }
}

/// Returns the type of a column that holds `count` pairs of integers.
fn integer_map_column(count: RangeInclusive<u64>) -> ColumnType {
    ColumnType {
        value: Some(AtomicType::Integer),
        ..integer_column(count)
    }
}

#[test]
fn values_are_converted_to_column_type() {
    let scalar = integer_column(1..=1);
    let optional = integer_column(0..=1);
    let set = integer_column(0..=u64::MAX);
    let map = integer_map_column(0..=u64::MAX);
    let one = || Datum::from(1);
    assert_eq!(scalar.conform(one()), Ok(one()));
    assert_eq!(scalar.conform(Datum::set([1])), Ok(one()));
    assert_eq!(optional.conform(one()), Ok(Datum::set([1])));
    assert_eq!(set.conform(Datum::set([2, 1])), Ok(Datum::set([1, 2])));
    assert_eq!(map.conform(Datum::map([(1, 2)])), Ok(Datum::map([(1, 2)])));
    for (kind, value) in [
        (scalar, Datum::set([1, 2])),
        (scalar, Datum::from("1")),
        (scalar, Datum::from(1.5)),
        (scalar, Datum::map([(1, 2)])),
        (set, Datum::map([(1, 2)])),
        (set, Datum::set(["1"])),
        (map, one()),
        (map, Datum::set([1])),
        (map, Datum::map([(1, true)])),
    ] {
        assert!(kind.conform(value.clone()).is_err(), "{kind:?} {value:?}");
    }
}

#[test]
fn integer_in_real_column_is_converted() {
    let real = ColumnType {
        key: AtomicType::Real,
        ..integer_column(1..=1)
    };
    assert_eq!(real.conform(Datum::from(5)), Ok(Datum::from(5.0)));
}

#[test]
fn default_is_empty_if_optional_and_zero_if_required() {
    assert_eq!(integer_column(1..=1).default_datum(), Datum::from(0));
    assert_eq!(integer_column(0..=1).default_datum(), Datum::Set(vec![]));
    assert_eq!(integer_column(1..=9).default_datum(), Datum::set([0]));
    assert_eq!(
        integer_map_column(0..=9).default_datum(),
        Datum::Map(vec![])
    );
    assert_eq!(
        integer_map_column(1..=9).default_datum(),
        Datum::map([(0, 0)])
    );
}
