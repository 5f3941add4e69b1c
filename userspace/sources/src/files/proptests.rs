//! Property tests for the manifest parser, covering document layouts, text encodings and corrupted
//! input.

use proptest::{collection::vec, prelude::*, sample::Index};
use serde_json::json;

use super::parse::parse;

const EXAMPLE: &str = include_str!("../../../../docs/reference/node-manifests.yaml");

#[derive(Clone, Copy, Debug)]
enum Layout {
    JsonArray,
    JsonList,
    JsonLines,
    YamlDocuments,
    YamlSequence,
    YamlFlowStyle,
}

const LAYOUTS: &[Layout] = &[
    Layout::JsonArray,
    Layout::JsonList,
    Layout::JsonLines,
    Layout::YamlDocuments,
    Layout::YamlSequence,
    Layout::YamlFlowStyle,
];

#[derive(Clone, Copy, Debug)]
enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

const ENCODINGS: &[Encoding] = &[Encoding::Utf8, Encoding::Utf16Le, Encoding::Utf16Be];

/// Renders a manifest that has one Node for each name.
fn manifest_text(names: &[String], layout: Layout) -> String {
    let node = |name| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
    let items: Vec<_> = names.iter().map(node).collect();
    let render_nodes = |template: &str| {
        names
            .iter()
            .map(|name| template.replace("NAME", name))
            .collect()
    };
    match layout {
        Layout::JsonArray => format!("{:#}", json!(items)),
        Layout::JsonList => format!(
            "{:#}",
            json!({"apiVersion": "v1", "kind": "List", "items": items})
        ),
        Layout::JsonLines => items.iter().map(|item| format!("{item}\n")).collect(),
        Layout::YamlDocuments => {
            render_nodes("---\n# née\napiVersion: v1\nkind: Node\nmetadata:\n  name: NAME\n")
        }
        Layout::YamlSequence => {
            render_nodes("- apiVersion: v1\n  kind: Node\n  metadata: {name: NAME}\n")
        }
        Layout::YamlFlowStyle => {
            render_nodes("{apiVersion: v1, kind: Node, metadata: {name: NAME}}\n---\n")
        }
    }
}

proptest! {
    #[test]
    fn all_layouts_and_accepted_encodings_parse_to_same_nodes(
        names in vec("n[a-z0-9]{0,8}x", 1..5),
        layout in prop::sample::select(LAYOUTS),
        line_end in prop::sample::select(vec!["\n", "\r\n", "\r"]),
        bom in prop::sample::select(vec!["", "\u{feff}"]),
        encoding in prop::sample::select(ENCODINGS),
    ) {
        let text = manifest_text(&names, layout);
        let text = format!("{bom}{}", text.replace('\n', line_end));
        let bytes = match encoding {
            Encoding::Utf8 => text.into_bytes(),
            Encoding::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Encoding::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        };
        if bom.is_empty() && !matches!(encoding, Encoding::Utf8) {
            prop_assert!(parse(&bytes).unwrap_err().ends_with("save it as UTF-8"));
            return Ok(());
        }
        let nodes = parse(&bytes).unwrap().nodes;
        let parsed_names: Vec<_> = nodes.iter().map(|(name, _)| name.to_string()).collect();
        prop_assert_eq!(parsed_names, names);
    }

    #[test]
    fn corrupt_file_yields_objects_or_single_line_error(
        // Favour whitespace and punctuation, which change the YAML structure.
        changes in vec(
            (any::<Index>(), prop_oneof![any::<u8>(), b'\t'..=b'\n', b' '..=b'?']),
            1..6,
        ),
        end in any::<Index>(),
        is_truncated: bool,
    ) {
        let mut bytes = EXAMPLE.as_bytes().to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        if is_truncated {
            bytes.truncate(end.index(bytes.len()));
        }
        match parse(&bytes) {
            Ok(parsed) => {
                let valid_count = parsed.nodes.len() + parsed.uplinks.len();
                let invalid_count = parsed.bad.len();
                let other_kind_count = parsed.others;
                prop_assert!(valid_count + invalid_count + other_kind_count > 0);
            }
            Err(error) => prop_assert!(!error.is_empty() && !error.contains('\n'), "{}", error),
        }
    }
}
