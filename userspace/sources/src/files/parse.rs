//! Parses the Kubernetes objects in a JSON or YAML manifest file.

use neighsteer_common::plain_file::text;
use neighsteer_ovn::model::nodes::manifest::Manifest;
use serde_json::Value;

use crate::error::with_causes;

const HOW_TO_SAVE: &str = "; save Nodes with `kubectl get nodes -o yaml`, and not with `describe`";

/// Parses a sequence of JSON or YAML documents.
///
/// # Errors
/// Rejects the whole file if it is malformed or empty, or if any document is not a Kubernetes
/// object.
pub(super) fn parse(bytes: &[u8]) -> Result<Manifest, String> {
    let text = text::decode(bytes).map_err(|error| error.to_string())?;
    let manifest = if text.trim_start().starts_with(['{', '[']) {
        // Flow-style YAML also starts with a bracket, so fall back to the YAML parser.
        parse_json(&text).or_else(|json_error| parse_yaml(&text).map_err(|_| json_error))?
    } else {
        parse_yaml(&text)?
    };
    let non_object_documents = manifest.not_objects;
    match non_object_documents {
        // Treat an empty file as an error, since an editor may have just truncated it before
        // writing.
        0 if manifest == Manifest::default() => Err("it contains no objects".to_owned()),
        0 => Ok(manifest),
        1 => Err(format!(
            "1 of its documents lacks apiVersion or kind{HOW_TO_SAVE}"
        )),
        count => Err(format!(
            "{count} of its documents lack apiVersion or kind{HOW_TO_SAVE}"
        )),
    }
}

fn parse_json(text: &str) -> Result<Manifest, String> {
    let mut manifest = Manifest::default();
    for document in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        manifest.add(&document.map_err(|error| format!("it is not valid JSON: {error}"))?);
    }
    Ok(manifest)
}

fn parse_yaml(text: &str) -> Result<Manifest, String> {
    let documents = serde_saphyr::from_slice_multiple_with_options(text.as_bytes(), yaml_options());
    let documents: Vec<Value> = documents.map_err(|error| {
        let error = with_causes(&error).replace('\n', " ");
        format!("it is not valid YAML: {error}{HOW_TO_SAVE}")
    })?;
    let mut manifest = Manifest::default();
    for document in &documents {
        manifest.add(document);
    }
    Ok(manifest)
}

/// Returns the YAML parser's limits, sized for whole clusters: one Node takes a few thousand parser
/// events.
fn yaml_options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        with_snippet: false,
        // As in kubectl, `on` is a string.
        strict_booleans: true,
        budget: serde_saphyr::budget! {
            max_events: 20_000_000,
            max_nodes: 20_000_000,
            max_documents: 100_000,
        },
        // Deeply nested aliases can expand a small file enormously, and manifests don't need them.
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: 100_000,
            max_replay_stack_depth: 3,
            max_alias_expansions_per_anchor: 1_000,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        let manifest = parse(text.as_bytes()).unwrap();
        manifest
            .nodes
            .iter()
            .map(|(name, _)| name.to_string())
            .collect()
    }

    #[test]
    fn parses_multi_document_yaml() {
        let text = "---\n# nothing\n---\napiVersion: v1\nkind: Node\nmetadata:\n  name: a\n\
            ---\napiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: Node\n  \
            metadata:\n    name: b\n    annotations:\n      k8s.ovn.org/l3-gateway-config: \
            '{\"default\":{\"mode\":\"shared\",\"mac-address\":\"02:00:00:00:00:01\",\"ip-address\":\"10.0.0.2/24\"}}'\n";
        assert_eq!(names(text), ["a", "b"]);
        let manifest = parse(text.as_bytes()).unwrap();
        let (_, node_b) = &manifest.nodes[1];
        let mac = node_b.gateway.as_ref().unwrap().mac;
        assert_eq!(mac.to_string(), "02:00:00:00:00:01");
    }

    #[test]
    fn documented_example_manifests_are_complete() {
        let example = include_str!("../../../../docs/reference/node-manifests.yaml");
        let manifest = parse(example.as_bytes()).unwrap();
        let [(name, node)] = &manifest.nodes[..] else {
            panic!("{:?}", manifest.nodes);
        };
        assert_eq!(&**name, "worker-2");
        assert!(node.problems.is_empty(), "{:?}", node.problems);
        assert_eq!(node.internal_ips.len(), 2);
        let mac = node.gateway.as_ref().unwrap().mac;
        assert_eq!(mac.to_string(), "02:42:ac:12:00:04");
        let [(_, state)] = &manifest.uplinks[..] else {
            panic!("{:?}", manifest.uplinks);
        };
        assert!(state.problems.is_empty(), "{:?}", state.problems);
        assert_eq!(state.addresses.len(), 1);
    }

    #[test]
    fn deeply_nested_aliases_are_rejected() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..=11 {
            let below = format!("*a{}", level - 1);
            text += &format!("a{level}: &a{level} [{}]\n", vec![below; 10].join(", "));
        }
        assert!(parse(text.as_bytes()).is_err());
    }

    #[test]
    fn parses_concatenated_json() {
        let node = |name: &str| {
            format!(
                "{{\"apiVersion\":\"v1\",\"kind\":\"Node\",\"metadata\":{{\"name\":\"{name}\"}}}}"
            )
        };
        assert_eq!(
            names(&format!("\u{feff}{}\n{}\n", node("a"), node("b"))),
            ["a", "b"]
        );
    }

    #[test]
    fn truncated_or_malformed_file_is_rejected() {
        let valid_json = "{\"apiVersion\":\"v1\",\"kind\":\"Node\",\"metadata\":{\"name\":\"a\"}}";
        assert!(parse(valid_json.as_bytes()).is_ok());
        for end in 1..valid_json.len() {
            let error = parse(&valid_json.as_bytes()[..end]).unwrap_err();
            assert!(error.starts_with("it is not valid JSON"), "{error}");
        }
        for empty in ["", "\n", "---\n", "# nothing\n", "---\n---\n", "[]"] {
            let error = parse(empty.as_bytes()).unwrap_err();
            assert_eq!(error, "it contains no objects", "{empty:?}");
        }
        for text in ["a: [", "a: 1\na: 2\n", "a:\n\tb: 1"] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(
                error.starts_with("it is not valid YAML"),
                "{text:?}: {error}"
            );
        }
        for text in [
            "7",
            "no manifest",
            "apiVersion: v1\nmetadata: {name: a}\n",
            "[7]",
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert_eq!(
                error,
                format!("1 of its documents lacks apiVersion or kind{HOW_TO_SAVE}")
            );
        }
        assert_eq!(parse(b"a: \0").unwrap_err(), text::NotText.to_string());
    }

    #[test]
    fn parses_500_nodes_with_long_annotations() {
        let images = "    - names: [registry/a, registry/b]\n      sizeBytes: 100\n".repeat(50);
        let nodes: String = (0..500)
            .map(|node| {
                let annotation = "x".repeat(4000);
                format!(
                    "- apiVersion: v1\n  kind: Node\n  metadata:\n    name: n{node}\n    \
                     annotations:\n      long: \"{annotation}\"\n  status:\n    images:\n{images}"
                )
            })
            .collect();
        assert_eq!(
            names(&format!("apiVersion: v1\nkind: List\nitems:\n{nodes}")).len(),
            500
        );
    }

    #[test]
    fn output_of_describe_is_refused_with_the_right_command() {
        let labels = "Labels:  kubernetes.io/arch=amd64\n         k8s.ovn.org/zone-name: a\n";
        for text in ["Name:  a\nRoles:  worker\n", &format!("Name:  a\n{labels}")] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains("-o yaml"), "{error}");
        }
    }
}
