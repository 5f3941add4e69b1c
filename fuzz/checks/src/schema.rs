//! Fuzzes the parser that turns a `get_schema` reply into table layouts.

use neighsteer_ovsdb::wire::schema::layouts;

use super::rows::request;

pub(super) fn run(data: &[u8]) {
    match layouts(data, "fuzzed", &request()) {
        Ok(layouts) => {
            for layout in layouts {
                assert_eq!(layout.columns.len(), layout.types.len());
                for kind in layout.types {
                    let default = kind.default_datum();
                    assert_eq!(kind.conform(default.clone()), Ok(default));
                }
            }
        }
        Err(error) => {
            let _ = error.to_string();
        }
    }
}
