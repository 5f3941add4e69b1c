//! Certificates with odd or malformed fields: the plugin and the agent refuse exactly those that a real kubectl refuses.

use rcgen::{CertificateParams, CustomExtension, DnType, KeyPair};

use super::{
    certificates::{CA, Chain, PLAIN, compare, compare_chain, serve},
    network::SERVED,
};

const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const IP: u8 = 0x87;
const REGISTERED_ID: u8 = 0x88;
const DIRECTORY: u8 = 0xa4;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const NULL: &[u8] = b"\x05\x00";

/// An element of DER with fewer than 128 bytes.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, content.len().try_into().unwrap()], content].concat()
}

fn sequence(content: &[u8]) -> Vec<u8> {
    der(0x30, content)
}

/// Adds the extension 2.5.29.`id`.
fn extension(id: u64, is_critical: bool, value: &[u8]) -> impl Fn(&mut CertificateParams) + use<> {
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, id], value.to_vec());
    extension.set_criticality(is_critical);
    move |params| params.custom_extensions.push(extension.clone())
}

/// Leaves two alternative names: the server's address, and this one.
fn also_named(tag: u8, name: &[u8]) -> impl Fn(&mut CertificateParams) + use<> {
    let names = [der(IP, &[127, 0, 0, 1]), der(tag, name)].concat();
    let add = extension(17, false, &sequence(&names));
    move |params| {
        params.subject_alt_names.clear();
        add(params);
    }
}

fn constraint(
    list: u8,
    tag: u8,
    base: &[u8],
    is_critical: bool,
) -> impl Fn(&mut CertificateParams) + use<> {
    extension(
        30,
        is_critical,
        &sequence(&der(list, &sequence(&der(tag, base)))),
    )
}

/// Only newer releases of kubectl refuse this chain, and that of the tests may be older.
#[track_caller]
fn is_refused_as_by_a_new_kubectl(chain: &Chain) {
    serve(chain, &chain.pem(0), "").expect_without_kubectl(&[], &[]);
}

#[test]
fn a_duplicate_extension_is_refused_in_every_certificate() {
    let unknown = extension(99, false, NULL);
    compare_chain(&[&[CA, &unknown], &[CA, &unknown], &[&unknown]], true);
    compare_chain(&[&[CA, &unknown, &unknown], &[PLAIN]], false);
    compare_chain(&[&[CA], &[CA, &unknown, &unknown], &[PLAIN]], false);
    compare_chain(&[&[CA], &[&unknown, &unknown]], false);
    compare_chain(&[&[&unknown, &unknown]], false);
}

#[test]
fn a_malformed_extension_is_refused_even_if_nothing_needs_it() {
    for id in [14, 15, 30, 31, 32, 35, 37] {
        compare_chain(&[&[CA], &[&extension(id, false, NULL)]], false);
    }
    compare_chain(&[&[CA], &[&extension(30, false, &sequence(b""))]], false);
}

#[test]
fn every_alternative_name_must_parse() {
    for (tag, name, is_accepted) in [
        (DNS, "a..invalid", true),
        (DNS, "ü.invalid", false),
        (EMAIL, "ü@a.invalid", false),
        (IP, "12345", false),
        (URI, "spiffe://user@a.invalid:1/%20?%#x", true),
        (URI, "urn:uuid:1", true),
        (URI, "http://[::1]:80", true),
        (URI, "http://a b/", false),
        (URI, "http://a..invalid/", false),
        (URI, "http://a.invalid:x/", false),
        (URI, "http://a.invalid/%zz", false),
        (URI, "1:a", false),
    ] {
        eprintln!("{name}");
        compare_chain(&[&[CA], &[&also_named(tag, name.as_bytes())]], is_accepted);
    }
}

#[test]
fn a_name_constraint_of_an_unknown_kind_is_ignored_unless_it_is_critical() {
    for (tag, base) in [(DIRECTORY, sequence(b"")), (REGISTERED_ID, vec![42, 3])] {
        for is_critical in [false, true] {
            let unknown = constraint(PERMITTED, tag, &base, is_critical);
            compare_chain(&[&[CA, &unknown], &[PLAIN]], !is_critical);
            compare_chain(&[&[CA], &[CA, &unknown], &[PLAIN]], !is_critical);
        }
    }
}

#[test]
fn name_constraints_hold_for_all_names_of_the_server() {
    type Name = (u8, &'static [u8]);
    let cases: [(u8, Name, Name, bool); 17] = [
        (PERMITTED, (DNS, b"a.invalid"), (DNS, b"x.A.invalid"), true),
        (PERMITTED, (DNS, b"a.invalid"), (DNS, b"xa.invalid"), false),
        (PERMITTED, (DNS, b".a.invalid"), (DNS, b"a.invalid"), false),
        (PERMITTED, (DNS, b"a..invalid"), (URI, b"urn:a"), false),
        (PERMITTED, (DNS, b"a.invalid"), (URI, b"urn:a"), true),
        (PERMITTED, (DNS, b"a.invalid"), (EMAIL, b"nobody"), false),
        (EXCLUDED, (DNS, b""), (DNS, b"a.invalid"), false),
        (EXCLUDED, (DNS, b"b.invalid"), (DNS, b"a..invalid"), false),
        (
            PERMITTED,
            (EMAIL, b"a.invalid"),
            (EMAIL, b"u@a.invalid"),
            true,
        ),
        (
            PERMITTED,
            (EMAIL, b"v@a.invalid"),
            (EMAIL, b"u@a.invalid"),
            false,
        ),
        (
            PERMITTED,
            (URI, b"a.invalid"),
            (URI, b"x://a.invalid:1/"),
            true,
        ),
        (
            EXCLUDED,
            (URI, b"a.invalid"),
            (URI, b"x://b.a.invalid"),
            false,
        ),
        (EXCLUDED, (URI, b"a.invalid"), (URI, b"urn:a"), false),
        (
            PERMITTED,
            (IP, b"\x7f\0\0\0\xff\x80\0\0"),
            (DNS, b"a"),
            true,
        ),
        (
            EXCLUDED,
            (IP, b"\x7f\0\0\0\xff\x80\0\0"),
            (DNS, b"a"),
            false,
        ),
        (
            PERMITTED,
            (IP, b"\x7f\0\0\0\xff\0\xff\0"),
            (DNS, b"a"),
            false,
        ),
        (PERMITTED, (IP, &[0; 32]), (DNS, b"a"), false),
    ];
    // Go 1.19 compares an authority's own names with its constraints too.
    let without_names = |params: &mut CertificateParams| params.subject_alt_names.clear();
    for case @ (list, (kind, base), (tag, name), is_accepted) in cases {
        eprintln!("{case:?}");
        let constraint = constraint(list, kind, base, true);
        compare_chain(
            &[
                &[CA, &without_names, &constraint],
                &[&also_named(tag, name)],
            ],
            is_accepted,
        );
    }
}

#[test]
fn a_wildcard_stands_for_one_label() {
    let chain = Chain::new(&[&[CA], &[&also_named(DNS, b"*.invalid")]]);
    for (name, is_accepted) in [
        ("API.invalid", true),
        ("a.b.invalid", false),
        ("invalid", false),
    ] {
        let settings = format!("tls-server-name: {name}");
        compare(&chain, &chain.pem(0), &settings, is_accepted);
    }
}

#[test]
fn a_self_signed_certificate_that_was_issued_again_with_its_key_is_not_trusted() {
    let key = KeyPair::generate().unwrap();
    let issue = |serial: u64, names: &[&str]| {
        let names = Vec::from_iter(names.iter().map(ToString::to_string));
        let mut params = CertificateParams::new(names).unwrap();
        params.serial_number = Some(serial.into());
        CA(&mut params);
        params.self_signed(&key).unwrap()
    };
    let trusted = issue(1, &["127.0.0.1"]).pem();
    // With other names, it counts as a certificate that the trusted one has issued.
    for (names, is_accepted) in [
        (&["127.0.0.1"][..], false),
        (&["127.0.0.1", "a.invalid"], true),
    ] {
        let chain = Chain::of_one(issue(2, names), &key);
        compare(&chain, &trusted, "", is_accepted);
    }
}

/// A chain whose server also sends an unrelated certificate, in which `from` is replaced with `to`.
fn with_unrelated(from: &[u8], to: &[u8]) -> Chain {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "a_b");
    params.serial_number = Some(0x1234_u64.into());
    let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
    let mut bytes = certificate.der().to_vec();
    let start = bytes.windows(from.len()).position(|window| window == from);
    bytes[start.unwrap()..][..to.len()].copy_from_slice(to);
    let mut chain = Chain::new(&[&[CA], &[PLAIN]]);
    chain.unrelated.push(bytes.into());
    chain
}

#[test]
fn a_malformed_certificate_that_no_chain_needs_is_refused_also_if_nothing_is_verified() {
    let cases: [(&[u8], &[u8], bool); 8] = [
        (b"\x0c\x03a_b", b"\x13\x03a*b", true),
        (b"\x0c\x03a_b", b"\x13\x03a_b", false),
        (b"\x0c\x03a_b", b"\x0c\x03a\xffb", false),
        (b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x04", false),
        (b"\x02\x02\x12\x34", b"\x02\x02\x00\x34", false),
        (b"\x17\x0d750101", b"\x17\x0d751301", false),
        // ecdsa-with-SHA256 becomes SHA384 in the signed part only, and a point becomes a compressed one.
        (b"\x3d\x04\x03\x02", b"\x3d\x04\x03\x03", false),
        (b"\x03\x42\x00\x04", b"\x03\x42\x00\x02", false),
    ];
    for (from, to, is_accepted) in cases {
        eprintln!("{to:x?}");
        let chain = with_unrelated(from, to);
        let network = serve(&chain, &chain.pem(0), "");
        let expected: &[&str] = if is_accepted { &[SERVED] } else { &[] };
        network.expect(&[], expected);
        network.expect_of_plugin("--insecure-skip-tls-verify", &[], expected);
    }
}

#[test]
fn what_only_newer_releases_of_kubectl_refuse_is_refused() {
    is_refused_as_by_a_new_kubectl(&with_unrelated(b"\x02\x02\x12\x34", b"\x02\x02\x92\x34"));
    let policy = |last: u8| extension(32, true, &sequence(&sequence(&der(6, &[42, last]))));
    let required = extension(36, false, &sequence(&der(0x80, &[0])));
    compare_chain(&[&[CA], &[CA, &required, &policy(1)], &[&policy(1)]], true);
    let excluded = constraint(EXCLUDED, DNS, b"x.invalid", true);
    for chain in [
        Chain::new(&[&[CA], &[CA, &required, &policy(1)], &[&policy(2)]]),
        Chain::new(&[&[CA], &[&extension(14, true, &der(4, b"id"))]]),
        Chain::new(&[&[CA, &excluded], &[&also_named(DNS, b"*.invalid")]]),
        Chain::new(&[
            &[CA, &excluded],
            &[CA, &also_named(DNS, b"x.invalid")],
            &[PLAIN],
        ]),
    ] {
        is_refused_as_by_a_new_kubectl(&chain);
    }
}
