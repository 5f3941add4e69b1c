//! Properties of a manifest file's bytes.

use proptest::{collection::vec, prelude::*, sample::Index};
use serde_json::json;

use super::parse::parse;

const EXAMPLE: &str = include_str!("../../../../docs/reference/node-manifests.yaml");

proptest! {
    #[test]
    fn every_layout_and_encoding_gives_the_same_nodes(
        names in vec("n[a-z0-9]{0,8}x", 1..5),
        layout in 0..6,
        line_end in prop::sample::select(vec!["\n", "\r\n", "\r"]),
        mark in prop::sample::select(vec!["", "\u{feff}"]),
        encoding in 0..3,
    ) {
        let node = |name| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
        let items: Vec<_> = names.iter().map(node).collect();
        let each = |text: &str| names.iter().map(|name| text.replace("NAME", name)).collect();
        let text: String = match layout {
            0 => format!("{:#}", json!(items)),
            1 => format!("{:#}", json!({"apiVersion": "v1", "kind": "List", "items": items})),
            2 => items.iter().map(|item| format!("{item}\n")).collect(),
            3 => each("---\n# née\napiVersion: v1\nkind: Node\nmetadata:\n  name: NAME\n"),
            4 => each("- apiVersion: v1\n  kind: Node\n  metadata: {name: NAME}\n"),
            _ => each("{apiVersion: v1, kind: Node, metadata: {name: NAME}}\n---\n"),
        };
        let text = format!("{mark}{}", text.replace('\n', line_end));
        let bytes = match encoding {
            0 => text.into_bytes(),
            1 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            _ => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        };
        let nodes = parse(&bytes).unwrap().nodes;
        prop_assert_eq!(nodes.iter().map(|(name, _)| name.to_string()).collect::<Vec<_>>(), names);
    }

    #[test]
    fn a_damaged_file_gives_objects_or_an_error_of_one_line(
        changes in vec((any::<Index>(), prop_oneof![any::<u8>(), 9..=10_u8, 32..=63_u8]), 1..6),
        end in any::<Index>(),
        is_cut: bool,
    ) {
        let mut bytes = EXAMPLE.as_bytes().to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        if is_cut {
            bytes.truncate(end.index(bytes.len()));
        }
        match parse(&bytes) {
            Ok(parsed) => prop_assert!(parsed.nodes.len() + parsed.uplinks.len() + parsed.bad.len() + parsed.others > 0),
            Err(error) => prop_assert!(!error.is_empty() && !error.contains('\n'), "{}", error),
        }
    }
}
