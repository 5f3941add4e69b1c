//! Checks that the plugin and the agent treat unusual certificate fields the same way as kubectl.
//! Stock webpki would reject many of these certificates.
//!
//! A chain is written root first, with a list of properties for each certificate. For example,
//! `&[&[CA], &[PLAIN]]` is a root CA that signs an ordinary server certificate.

use rcgen::{CertificateParams, CustomExtension, KeyPair};

use super::{
    certificates::{
        CA, Chain,
        Outcome::{self, Accepted, Rejected},
        PLAIN, assert_chain_outcome, assert_outcome, serve,
    },
    network::{NO_ENV, TOKEN_ACCEPTED},
};

// DER tags for the GeneralName types and the two NameConstraints lists (RFC 5280).
const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const IP: u8 = 0x87;
const REGISTERED_ID: u8 = 0x88;
const DIRECTORY: u8 = 0xa4;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;

// Other DER tags and values.
const OBJECT_IDENTIFIER: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const REQUIRE_EXPLICIT_POLICY: u8 = 0x80;
const NULL: &[u8] = b"\x05\x00";

// Extension IDs under the OID 2.5.29.
const SUBJECT_ALT_NAME: u64 = 17;
const NAME_CONSTRAINTS: u64 = 30;
const CERTIFICATE_POLICIES: u64 = 32;
const POLICY_CONSTRAINTS: u64 = 36;
const UNKNOWN_EXTENSION: u64 = 99;

// Values for the `critical` flag of an extension.
const CRITICAL: bool = true;
const NON_CRITICAL: bool = false;

/// Encodes a DER element with fewer than 128 bytes.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, content.len().try_into().unwrap()], content].concat()
}

fn sequence(content: &[u8]) -> Vec<u8> {
    der(SEQUENCE, content)
}

/// Adds the extension 2.5.29.`id`.
fn with_extension(
    id: u64,
    is_critical: bool,
    value: &[u8],
) -> impl Fn(&mut CertificateParams) + use<> {
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, id], value.to_vec());
    extension.set_criticality(is_critical);
    move |params| params.custom_extensions.push(extension.clone())
}

/// Sets two subject alternative names: the server's address and `name`.
fn with_alt_name(tag: u8, name: &[u8]) -> impl Fn(&mut CertificateParams) + use<> {
    let names = [der(IP, &[127, 0, 0, 1]), der(tag, name)].concat();
    let add_extension = with_extension(SUBJECT_ALT_NAME, NON_CRITICAL, &sequence(&names));
    move |params| {
        params.subject_alt_names.clear();
        add_extension(params);
    }
}

/// Adds a nameConstraints extension with one subtree in `list`, which is `PERMITTED` or `EXCLUDED`.
/// `tag` is the GeneralName type of the subtree, and `base` is its value.
fn with_name_constraint(
    list: u8,
    tag: u8,
    base: &[u8],
    is_critical: bool,
) -> impl Fn(&mut CertificateParams) + use<> {
    with_extension(
        NAME_CONSTRAINTS,
        is_critical,
        &sequence(&der(list, &sequence(&der(tag, base)))),
    )
}

#[test]
fn unknown_extensions_and_critical_policies_are_accepted() {
    let unknown = with_extension(UNKNOWN_EXTENSION, NON_CRITICAL, NULL);
    assert_chain_outcome(&[&[CA, &unknown], &[CA, &unknown], &[&unknown]], Accepted);

    // `[42, 1]` encodes the arbitrary policy OID 1.2.1.
    let policy = with_extension(
        CERTIFICATE_POLICIES,
        CRITICAL,
        &sequence(&sequence(&der(OBJECT_IDENTIFIER, &[42, 1]))),
    );
    let requires_policy = with_extension(
        POLICY_CONSTRAINTS,
        NON_CRITICAL,
        &sequence(&der(REQUIRE_EXPLICIT_POLICY, &[0])),
    );
    assert_chain_outcome(
        &[&[CA], &[CA, &requires_policy, &policy], &[&policy]],
        Accepted,
    );
}

#[test]
fn non_hostname_alt_names_are_ignored() {
    for (tag, name) in [
        (DNS, "a..invalid"),
        (URI, "spiffe://user@a.invalid:1/%20?%#x"),
        (URI, "urn:uuid:1"),
        (URI, "http://[::1]:80"),
    ] {
        assert_chain_outcome(&[&[CA], &[&with_alt_name(tag, name.as_bytes())]], Accepted);
    }
}

#[test]
fn unknown_name_constraint_is_ignored_unless_critical() {
    for (tag, base) in [(DIRECTORY, sequence(b"")), (REGISTERED_ID, vec![42, 3])] {
        let unknown = with_name_constraint(PERMITTED, tag, &base, NON_CRITICAL);
        assert_chain_outcome(&[&[CA, &unknown], &[PLAIN]], Accepted);
        assert_chain_outcome(&[&[CA], &[CA, &unknown], &[PLAIN]], Accepted);
    }
    let critical = with_name_constraint(PERMITTED, DIRECTORY, &sequence(b""), CRITICAL);
    assert_chain_outcome(&[&[CA, &critical], &[PLAIN]], Rejected);
}

#[test]
fn name_constraints_apply_to_all_hostnames_and_addresses() {
    // A GeneralName, as its DER tag and its content.
    type Name = (u8, &'static [u8]);
    // 127.0.0.0/9, as an address followed by a mask.
    let loopback: Name = (IP, b"\x7f\0\0\0\xff\x80\0\0");
    // Each case is (list, constraint, alternative name, whether the chain is accepted).
    let cases: [(u8, Name, Name, Outcome); 10] = [
        (
            PERMITTED,
            (DNS, b"a.invalid"),
            (DNS, b"x.A.invalid"),
            Accepted,
        ),
        (
            PERMITTED,
            (DNS, b"a.invalid"),
            (DNS, b"xa.invalid"),
            Rejected,
        ),
        (
            PERMITTED,
            (DNS, b".a.invalid"),
            (DNS, b"a.invalid"),
            Rejected,
        ),
        (PERMITTED, (DNS, b"a.invalid"), (URI, b"urn:a"), Accepted),
        (EXCLUDED, (DNS, b""), (DNS, b"a.invalid"), Rejected),
        (
            PERMITTED,
            (EMAIL, b"a.invalid"),
            (EMAIL, b"u@a.invalid"),
            Accepted,
        ),
        (
            PERMITTED,
            (URI, b"a.invalid"),
            (URI, b"x://a.invalid:1/"),
            Accepted,
        ),
        // IP constraints apply to 127.0.0.1, which every server certificate here includes.
        (PERMITTED, loopback, (DNS, b"a"), Accepted),
        (EXCLUDED, loopback, (DNS, b"a"), Rejected),
        // ::/0 permits only IPv6 addresses.
        (PERMITTED, (IP, &[0; 32]), (DNS, b"a"), Rejected),
    ];

    // Go 1.19 also checks a CA's own names against its constraints, so the CA gets no names.
    let without_names = |params: &mut CertificateParams| params.subject_alt_names.clear();
    for case @ (list, (subtree_tag, subtree), (name_tag, name), outcome) in cases {
        eprintln!("{case:?}");
        let constrained = with_name_constraint(list, subtree_tag, subtree, CRITICAL);
        assert_chain_outcome(
            &[
                &[CA, &without_names, &constrained],
                &[&with_alt_name(name_tag, name)],
            ],
            outcome,
        );
    }
}

#[test]
fn wildcard_matches_exactly_one_label() {
    let chain = Chain::new(&[&[CA], &[&with_alt_name(DNS, b"*.invalid")]]);
    for (name, outcome) in [
        ("API.invalid", Accepted),
        ("api.invalid.", Accepted),
        ("a.b.invalid", Rejected),
        ("invalid", Rejected),
    ] {
        let settings = format!("tls-server-name: {name}");
        assert_outcome(&chain, &chain.root_pem(), &settings, outcome);
    }
}

#[test]
fn self_signed_certificate_reissued_with_same_key_is_trusted() {
    let key = KeyPair::generate().unwrap();
    let issue = |serial: u64, names: &[&str]| {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.serial_number = Some(serial.into());
        let mark_as_ca = CA;
        mark_as_ca(&mut params);
        params.self_signed(&key).unwrap()
    };
    let trusted = issue(1, &["127.0.0.1"]).pem();
    let chain = Chain::single(issue(2, &["127.0.0.1", "a.invalid"]), &key);
    assert_outcome(&chain, &trusted, "", Accepted);
}

#[test]
fn unused_malformed_certificate_is_ignored() {
    let mut chain = Chain::new(&[&[CA], &[PLAIN]]);
    chain.unrelated.push(sequence(NULL).into());
    serve(&chain, &chain.root_pem(), "").expect_from_plugin_and_agent(NO_ENV, &[TOKEN_ACCEPTED]);
}
