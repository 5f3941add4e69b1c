//! Tests for parsing frames into OpenFlow fields. `lab_openflow` also checks the results against
//! Open vSwitch.

use crate::audit::Fields;

fn fields(hex: &str) -> Fields {
    let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
    let frame: Vec<u8> = digits
        .chunks(2)
        .map(|pair| str::from_utf8(pair).unwrap())
        .map(|pair| u8::from_str_radix(pair, 16).unwrap())
        .collect();
    Fields::from_frame(&frame)
}

fn unparsed(hex: &str) -> Vec<String> {
    fields(hex).unparsed_parts.to_vec()
}

const ETHERNET: &str = "0242ac120003 0242ac120001";
const ARP: &str = "0806 0001 0800 06 04 0002 0242ac120001 ac120001 0242ac120003 ac120003";

#[test]
fn arp_reply_is_fully_parsed() {
    let reply = fields(&format!("{ETHERNET} {ARP}"));
    assert_eq!(
        reply.text,
        ",dl_dst=02:42:ac:12:00:03,dl_src=02:42:ac:12:00:01,dl_type=0x0806,arp_op=2,\
         arp_spa=172.18.0.1,arp_tpa=172.18.0.3,arp_sha=02:42:ac:12:00:01,arp_tha=02:42:ac:12:00:03"
    );
    assert_eq!(reply.unparsed_parts, Vec::<String>::new());
}

#[test]
fn unparsed_parts_are_listed() {
    let padded = format!("{ETHERNET} {ARP} 000000");
    assert_eq!(unparsed(&padded), ["3 bytes after the headers"]);

    let two_tags = format!("{ETHERNET} 8100 0005 8100 0007 {ARP}");
    let inner = "the inner VLAN tag, which flows see once the outer one is removed";
    assert_eq!(unparsed(&two_tags), [inner]);

    let join = "01005e010203 0242ac120001 0800 46000020 00000000 01020000 0a000001 ef010203 \
                94040000 1600f8fa ef010203";
    let igmp = "the IGMP message, which multicast snooping reads";
    assert_eq!(unparsed(join), ["IPv4 options", igmp]);

    let echo = format!(
        "{ETHERNET} 86dd 60000000 0012 00ff {} {} 3a00010400000000 8000 0000 0001 0001 abcd",
        "00".repeat(16),
        "00".repeat(16)
    );
    let expected = ["IPv6 extension headers", "2 bytes after the headers"];
    assert_eq!(unparsed(&echo), expected);
    assert_eq!(unparsed("0242ac120003"), ["6 bytes after the headers"]);
}
