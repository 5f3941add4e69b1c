//! Tests which certificate chains the verifier rejects, and why. The `kubectl` suite covers full
//! connections and compares the results with a real kubectl.

use std::io;

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, GeneralSubtree, IsCa, Issuer, KeyPair,
    NameConstraints, SanType, date_time_ymd,
};
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, Error,
    client::danger::ServerCertVerifier as _,
    crypto::ring::default_provider,
    pki_types::{CertificateDer, UnixTime},
};

use super::{TlsRefusal, Verifier};

/// Adjusts the parameters of one certificate in a chain.
type Profile = fn(&mut CertificateParams);

const HOST: &str = "10.0.0.1";
const CA: Profile = |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
const LEAF: Profile = |params| params.is_ca = IsCa::ExplicitNoCa;
const EXPIRED: Profile = |params| {
    CA(params);
    params.not_after = date_time_ymd(2001, 1, 1);
};

/// Builds a chain in which each certificate is signed by the previous one.
fn chain(profiles: &[Profile]) -> Vec<Vec<u8>> {
    let mut issuer = None;
    let certificates = profiles.iter().enumerate().map(|(level, apply_profile)| {
        let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
        params
            .distinguished_name
            .push(DnType::CommonName, level.to_string());
        apply_profile(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = match &issuer {
            Some(issuer) => params.signed_by(&key, issuer),
            None => params.self_signed(&key),
        };
        issuer = Some(Issuer::new(params, key));
        certificate.unwrap().der().to_vec()
    });
    certificates.collect()
}

/// Verifies the last certificate for `host`, trusting only the first. Returns the error, if any.
fn verify_error(chain: &[Vec<u8>], host: &str) -> Option<CertificateError> {
    let verifier = Verifier {
        roots: Some(chain[..1].to_vec()),
        algorithms: default_provider().signature_verification_algorithms,
    };
    let mut sent: Vec<_> = chain.iter().cloned().map(CertificateDer::from).collect();
    let server = sent.pop().unwrap();
    let host = host.try_into().unwrap();
    match verifier.verify_server_cert(&server, &sent, &host, &[], UnixTime::now()) {
        Ok(_) => None,
        Err(Error::InvalidCertificate(reason)) => Some(reason),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn expired_certificate_is_rejected_anywhere_in_chain() {
    for profiles in [
        &[EXPIRED][..],
        &[EXPIRED, LEAF],
        &[CA, EXPIRED],
        &[CA, EXPIRED, LEAF],
    ] {
        let reason = verify_error(&chain(profiles), HOST);
        assert!(
            matches!(reason, Some(CertificateError::ExpiredContext { .. })),
            "{reason:?}"
        );
    }
}

#[test]
fn name_mismatch_is_rejected() {
    for profiles in [&[CA][..], &[CA, LEAF], &[CA, CA, CA]] {
        assert_eq!(verify_error(&chain(profiles), HOST), None);
        for host in ["10.0.0.2", "api.invalid"] {
            let reason = verify_error(&chain(profiles), host);
            assert!(
                matches!(
                    reason,
                    Some(CertificateError::NotValidForNameContext { .. })
                ),
                "{reason:?}"
            );
        }
    }
}

#[test]
fn unknown_ca_is_rejected_even_with_trusted_name() {
    let other = chain(&[CA, CA, CA]);
    let server_chain = chain(&[CA, LEAF]);
    let verify_with_root =
        |level: usize| verify_error(&[&other[level..=level], &server_chain].concat(), HOST);
    // Certificates are named after their level, so only level 0 has the real issuer's name.
    assert_eq!(verify_with_root(2), Some(CertificateError::UnknownIssuer));
    assert_eq!(verify_with_root(0), Some(CertificateError::BadSignature));
}

#[test]
fn leaf_certificate_cannot_act_as_issuer() {
    assert_eq!(verify_error(&chain(&[CA, CA, LEAF]), HOST), None);
    let no_basic_constraints: Profile = |_| {};
    for leaf in [LEAF, no_basic_constraints] {
        assert!(verify_error(&chain(&[CA, leaf, LEAF]), HOST).is_some());
        assert!(verify_error(&chain(&[leaf, LEAF]), HOST).is_some());
    }
}

#[test]
fn handshake_errors_have_readable_messages() {
    let message = |error: Error| {
        let wrapped = io::Error::other(io::Error::other(error));
        TlsRefusal::from_error(&wrapped).unwrap().to_string()
    };
    let pathlen_zero_ca: Profile =
        |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    // The trusted certificate comes from a different chain than the server's.
    let unrelated = [&chain(&[CA, CA, CA])[2..], &chain(&[LEAF])].concat();
    for (chain, reason) in [
        (
            chain(&[CA, LEAF, LEAF]),
            "an issuer in its chain lacks CA:TRUE",
        ),
        (
            chain(&[CA, pathlen_zero_ca, CA, LEAF]),
            "its chain is longer than",
        ),
        (
            chain(&[LEAF, LEAF]),
            "the certificate authority lacks CA:TRUE",
        ),
        (chain(&[CA, EXPIRED]), "certificate expired"),
        (unrelated, "no trusted certificate authority"),
    ] {
        let message = message(verify_error(&chain, HOST).unwrap().into());
        let start = format!("the server's certificate is refused: {reason}");
        assert!(message.starts_with(&start), "{message}");
    }
    assert_eq!(
        message(Error::AlertReceived(AlertDescription::CertificateRequired)),
        "the server refuses the TLS connection: it requires a client certificate"
    );
    assert_eq!(
        TlsRefusal::from_error(&io::Error::other("invalid peer certificate")),
        None
    );
}

#[test]
fn tampering_is_detected_even_in_stripped_fields() {
    let original = chain(&[CA, CA, CA]);
    assert_eq!(verify_error(&original, HOST), None);
    // Level 0 is the trusted root, so tamper only with the intermediate and the server.
    for level in [1, 2] {
        for index in 0..original[level].len() {
            let mut tampered_chain = original.clone();
            tampered_chain[level][index] ^= 1;
            assert!(
                verify_error(&tampered_chain, HOST).is_some(),
                "a change to byte {index} of certificate {level} was not detected"
            );
        }
    }
}

#[test]
fn validity_may_span_years_1_to_9999() {
    let max_validity: Profile = |params| {
        CA(params);
        params.not_before = date_time_ymd(1, 1, 1);
        params.not_after = date_time_ymd(9999, 12, 31);
    };
    assert_eq!(verify_error(&chain(&[max_validity; 3]), HOST), None);
}

#[test]
fn ipv4_mapped_san_matches_host_and_obeys_constraints() {
    let mapped: Profile = |params| {
        params.subject_alt_names = vec![SanType::IpAddress("::ffff:10.0.0.1".parse().unwrap())];
    };
    let constrained_ca: Profile = |params| {
        CA(params);
        let network = CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: Vec::new(),
            excluded_subtrees: vec![GeneralSubtree::IpAddress(network)],
        });
    };
    assert_eq!(verify_error(&chain(&[CA, mapped]), HOST), None);
    assert!(verify_error(&chain(&[constrained_ca, mapped]), HOST).is_some());
}
