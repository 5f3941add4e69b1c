//! Property tests for the `fdb/show` output parser.

use proptest::{collection::vec, option, prelude::*};

use super::*;

const HEADING: &str = " port  VLAN  MAC                Age\n";

/// One line of `fdb/show` output.
#[derive(Debug)]
struct Row {
    /// `None` for the LOCAL port.
    port: Option<u16>,
    vlan: u16,
    mac: [u8; 6],
    /// `None` for a static entry.
    age: Option<u32>,
}

prop_compose! {
    fn any_row()(
        port in option::of(1..=OfPort::MAX),
        vlan in 0..4096_u16,
        mac in any::<[u8; 6]>(),
        age in option::of(0..100_000_u32),
    ) -> Row {
        Row { port, vlan, mac, age }
    }
}

proptest! {
    #[test]
    fn parses_every_entry_in_ovs_output(
        rows in vec(any_row(), 0..8),
    ) {
        let mut text = HEADING.to_owned();
        let mut entries = Vec::new();
        for Row { port, vlan, mac, age } in rows {
            let name = port.map_or("LOCAL".to_owned(), |port| port.to_string());
            let age_column = age.map_or("static".to_owned(), |age| age.to_string());
            text += &format!("{name:>5}  {vlan:>4}  {}  {age_column:>3}\n", Mac(mac));
            let port = OfPort::from_column(port.map(i64::from)).map_or(Port::Local, Port::Number);
            entries.push(FdbEntry { port: Some(port), vlan, mac: Mac(mac), is_static: age.is_none() });
        }
        prop_assert_eq!(parse_fdb(&text), Ok(entries));
    }

    #[test]
    fn every_line_is_parsed_or_reported_as_error(
        // Valid entries, nearly valid entries and junk.
        lines in vec("(LOCAL|-?[0-9]{1,6}|é) +[0-9]{1,6} +([0-9a-f]{2}:){5}[0-9a-g]{2}( static| [0-9])?|x\\PC{0,12}", 0..4),
    ) {
        match parse_fdb(&format!("{HEADING}{}", lines.join("\n"))) {
            Ok(entries) => prop_assert_eq!(entries.len(), lines.len()),
            Err(line) => prop_assert!(lines.contains(&line)),
        }
    }
}
