//! The values of the Helm chart.

use serde_json::Value;

use crate::fixtures::{self, lost};

#[test]
fn each_value_of_a_released_chart_is_still_one() {
    let read = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap();
    let present = read(include_str!("../../../deploy/helm/neighsteer/values.yaml"));
    for former in fixtures::read("values.yaml") {
        assert_eq!(lost(&read(&former), &present, |_| false), [""; 0]);
    }
}

#[test]
fn the_schema_has_each_released_key_with_its_types_and_choices() {
    let read = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let present = read(include_str!(
        "../../../deploy/helm/neighsteer/values.schema.json"
    ));
    let is_choice = |path: &str| {
        [".enum[]", ".type", ".type[]"]
            .iter()
            .any(|it| path.ends_with(it))
    };
    for former in fixtures::read("values.schema.json") {
        assert_eq!(lost(&read(&former), &present, is_choice), [""; 0]);
    }
}
