//! Fuzzes verification of the API server's certificate chain. Replacing a signed certificate with
//! any other bytes must make verification fail.

use std::time::Duration;

use neighsteer_kubeclient::tls::Verifier;
use tokio_rustls::rustls::{
    client::danger::ServerCertVerifier as _, crypto::ring::default_provider, pki_types::UnixTime,
};

// These use Ed25519, so each signature has exactly one valid encoding.
const ROOT: &[u8] = include_bytes!("../../corpus/certificate/root");
const INTERMEDIATE: &[u8] = include_bytes!("../../corpus/certificate/intermediate");
const SERVER: &[u8] = include_bytes!("../../corpus/certificate/server");

pub(crate) fn run(data: &[u8]) {
    assert_eq!(is_accepted(ROOT, INTERMEDIATE, data), data == SERVER);
    assert_eq!(is_accepted(ROOT, data, SERVER), data == INTERMEDIATE);
    // Trusted roots need no signature, so either result is fine. Just check for panics.
    is_accepted(data, INTERMEDIATE, SERVER);
    is_accepted(data, INTERMEDIATE, data);
}

fn is_accepted(root: &[u8], intermediate: &[u8], server: &[u8]) -> bool {
    let verifier = Verifier {
        roots: Some(vec![root.to_vec()]),
        algorithms: default_provider().signature_verification_algorithms,
    };
    let name = "api.invalid".try_into().unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));
    verifier
        .verify_server_cert(&server.into(), &[intermediate.into()], &name, &[], now)
        .is_ok()
}
