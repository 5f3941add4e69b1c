//! The verifier's reasons. The suite `kubectl` has whole connections, and compares them with a real kubectl.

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

type Change = fn(&mut CertificateParams);

const HOST: &str = "10.0.0.1";
const CA: Change = |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
const LEAF: Change = |params| params.is_ca = IsCa::ExplicitNoCa;
const EXPIRED: Change = |params| {
    CA(params);
    params.not_after = date_time_ymd(2001, 1, 1);
};

/// Certificates, each signed by the one before it.
fn chain(changes: &[Change]) -> Vec<Vec<u8>> {
    let mut issuer = None;
    let certificates = changes.iter().enumerate().map(|(level, change)| {
        let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
        params
            .distinguished_name
            .push(DnType::CommonName, level.to_string());
        change(&mut params);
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

/// Why the last certificate is refused for `host`, if the first is trusted.
fn refusal(chain: &[Vec<u8>], host: &str) -> Option<CertificateError> {
    let verifier = Verifier {
        roots: Some(chain[..1].to_vec()),
        algorithms: default_provider().signature_verification_algorithms,
    };
    let mut sent: Vec<_> = chain.iter().cloned().map(CertificateDer::from).collect();
    let server = sent.pop().unwrap();
    let host = host.try_into().unwrap();
    match verifier
        .verify_server_cert(&server, &sent, &host, &[], UnixTime::now())
        .err()?
    {
        Error::InvalidCertificate(reason) => Some(reason),
        other => panic!("{other}"),
    }
}

#[test]
fn an_expired_certificate_is_refused_in_each_place() {
    for changes in [
        &[EXPIRED][..],
        &[EXPIRED, LEAF],
        &[CA, EXPIRED],
        &[CA, EXPIRED, LEAF],
    ] {
        let reason = refusal(&chain(changes), HOST);
        assert!(
            matches!(reason, Some(CertificateError::ExpiredContext { .. })),
            "{reason:?}"
        );
    }
}

#[test]
fn a_wrong_name_is_refused() {
    for changes in [&[CA][..], &[CA, LEAF], &[CA, CA, CA]] {
        assert_eq!(refusal(&chain(changes), HOST), None);
        for host in ["10.0.0.2", "api.invalid"] {
            let reason = refusal(&chain(changes), host);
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
fn an_unknown_authority_is_refused_even_with_the_name_of_a_trusted_one() {
    let other = chain(&[CA, CA, CA]);
    let served = chain(&[CA, LEAF]);
    let trusting = |level: usize| refusal(&[&other[level..=level], &served].concat(), HOST);
    assert_eq!(trusting(2), Some(CertificateError::UnknownIssuer));
    assert_eq!(trusting(0), Some(CertificateError::BadSignature));
}

#[test]
fn a_chain_through_an_ordinary_leaf_is_refused() {
    assert_eq!(refusal(&chain(&[CA, CA, LEAF]), HOST), None);
    for leaf in [LEAF, |_| {}] {
        assert!(refusal(&chain(&[CA, leaf, LEAF]), HOST).is_some());
        assert!(refusal(&chain(&[leaf, LEAF]), HOST).is_some());
    }
}

#[test]
fn a_refusal_is_explained_in_a_sentence() {
    let sentence = |error: Error| {
        let wrapped = io::Error::other(io::Error::other(error));
        TlsRefusal::of(&wrapped).unwrap().to_string()
    };
    let last_ca: Change = |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let unrelated = [&chain(&[CA, CA, CA])[2..], &chain(&[LEAF])].concat();
    for (chain, reason) in [
        (
            chain(&[CA, LEAF, LEAF]),
            "an issuer in its chain lacks CA:TRUE",
        ),
        (chain(&[CA, last_ca, CA, LEAF]), "its chain is longer than"),
        (
            chain(&[LEAF, LEAF]),
            "the certificate authority lacks CA:TRUE",
        ),
        (chain(&[CA, EXPIRED]), "certificate expired"),
        (unrelated, "no trusted certificate authority"),
    ] {
        let sentence = sentence(refusal(&chain, HOST).unwrap().into());
        let start = format!("the server's certificate is refused: {reason}");
        assert!(sentence.starts_with(&start), "{sentence}");
    }
    assert_eq!(
        sentence(Error::AlertReceived(AlertDescription::CertificateRequired)),
        "the server refuses the TLS connection: it requires a client certificate"
    );
    assert_eq!(
        TlsRefusal::of(&io::Error::other("invalid peer certificate")),
        None
    );
}

#[test]
fn every_byte_is_signed_even_if_the_copy_lacks_it() {
    let whole = chain(&[CA, CA, CA]);
    assert_eq!(refusal(&whole, HOST), None);
    for level in [1, 2] {
        for index in 0..whole[level].len() {
            let mut changed = whole.clone();
            changed[level][index] ^= 1;
            assert!(refusal(&changed, HOST).is_some(), "{level}, {index}");
        }
    }
}

#[test]
fn a_validity_may_begin_in_the_year_1_and_end_in_9999() {
    let always: Change = |params| {
        CA(params);
        params.not_before = date_time_ymd(1, 1, 1);
        params.not_after = date_time_ymd(9999, 12, 31);
    };
    assert_eq!(refusal(&chain(&[always; 3]), HOST), None);
}

#[test]
fn a_mapped_ipv4_address_names_the_host_and_does_not_escape_a_constraint() {
    let mapped: Change = |params| {
        params.subject_alt_names = vec![SanType::IpAddress("::ffff:10.0.0.1".parse().unwrap())];
    };
    let excluding: Change = |params| {
        CA(params);
        let network = CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: Vec::new(),
            excluded_subtrees: vec![GeneralSubtree::IpAddress(network)],
        });
    };
    assert_eq!(refusal(&chain(&[CA, mapped]), HOST), None);
    assert!(refusal(&chain(&[excluding, mapped]), HOST).is_some());
}
