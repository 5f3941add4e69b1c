//! Compares TLS verification in the plugin and the agent with a real kubectl. All three must accept
//! the same valid certificates and reject invalid ones.
//!
//! A chain is written root first, with a list of properties for each certificate. For example,
//! `&[&[CA, EXPIRED], &[PLAIN]]` is an expired root that signs an ordinary server certificate.

use std::{process::Command, sync::Arc};

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};
use tokio_rustls::rustls::{
    ALL_VERSIONS, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

use self::Outcome::{Accepted, Rejected};
use crate::network::{MockNetwork, NO_ENV, NO_REQUESTS, TOKEN_ACCEPTED, plugin};

/// How a client should treat a server's certificate chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Accepted,
    Rejected,
}

/// Adds no extra fields to the cluster in the kubeconfig.
const NO_SETTINGS: &str = "";

/// Gives a certificate one property before it is signed.
type Property<'a> = &'a dyn Fn(&mut CertificateParams);

pub const PLAIN: Property<'_> = &|_| {};
pub const CA: Property<'_> = &|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
const NOT_CA: Property<'_> = &|params| params.is_ca = IsCa::ExplicitNoCa;
const EXPIRED: Property<'_> = &|params| params.not_after = date_time_ymd(2001, 1, 1);
const NOT_YET_VALID: Property<'_> = &|params| params.not_before = date_time_ymd(3000, 1, 1);
/// Keeps only `api.invalid`, so the certificate does not cover 127.0.0.1.
const OTHER_NAME: Property<'_> = &|params| params.subject_alt_names.truncate(1);
const FOR_CLIENTS: Property<'_> =
    &|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
const FOR_ANYTHING: Property<'_> =
    &|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
const CANNOT_SIGN_CERTS: Property<'_> =
    &|params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
const PATH_LEN_0: Property<'_> =
    &|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
const UNKNOWN_CRITICAL: Property<'_> = &|params| {
    // 32473 is the enterprise number reserved for examples. The value is a DER NULL.
    let mut extension = CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 32473], vec![5, 0]);
    extension.set_criticality(true);
    params.custom_extensions.push(extension);
};
const OTHER_DOMAIN: Property<'_> = &|params| {
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("other.invalid".to_owned())],
        excluded_subtrees: Vec::new(),
    });
};

/// A certificate chain, ordered from the root to the server certificate.
pub struct Chain {
    certificates: Vec<rcgen::Certificate>,
    /// The server's private key, in DER.
    key: Vec<u8>,
    /// Certificates that the server sends after its chain.
    pub unrelated: Vec<CertificateDer<'static>>,
}

impl Chain {
    /// Builds a root CA and an ordinary server certificate that it has signed.
    pub fn signed_by_ca() -> Self {
        Self::new(&[&[CA], &[PLAIN]])
    }

    /// Builds a server certificate that is its own CA.
    pub fn self_signed() -> Self {
        Self::new(&[&[CA]])
    }

    pub fn new(properties: &[&[Property<'_>]]) -> Self {
        let mut certificates = Vec::new();
        let mut issuer = None;
        let mut last_key = Vec::new();
        for (position, properties) in properties.iter().enumerate() {
            let names = ["api.invalid", "127.0.0.1", "0.0.0.0"].map(str::to_owned);
            let mut params = CertificateParams::new(names).unwrap();
            params
                .distinguished_name
                .push(DnType::CommonName, format!("level {position}"));
            for apply_property in *properties {
                apply_property(&mut params);
            }
            let key = KeyPair::generate().unwrap();
            certificates.push(match &issuer {
                Some(issuer) => params.signed_by(&key, issuer).unwrap(),
                None => params.self_signed(&key).unwrap(),
            });
            last_key = key.serialize_der();
            issuer = Some(Issuer::new(params, key));
        }
        Self {
            certificates,
            key: last_key,
            unrelated: Vec::new(),
        }
    }

    pub fn single(certificate: rcgen::Certificate, key: &KeyPair) -> Self {
        Self {
            certificates: vec![certificate],
            key: key.serialize_der(),
            unrelated: Vec::new(),
        }
    }

    pub fn root_pem(&self) -> String {
        self.certificates[0].pem()
    }

    fn pem(&self, position: usize) -> String {
        self.certificates[position].pem()
    }

    fn der_chain_and_key(&self) -> (Vec<CertificateDer<'static>>, PrivatePkcs8KeyDer<'static>) {
        let chain = self
            .certificates
            .iter()
            .rev()
            .map(|certificate| certificate.der().clone())
            .chain(self.unrelated.iter().cloned());
        (chain.collect(), self.key.clone().into())
    }

    /// Builds a server config, bypassing rustls's certificate check so that tests can serve invalid
    /// certificates.
    pub fn tls(&self) -> ServerConfig {
        use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
        let builder = ServerConfig::builder();
        let (chain, key) = self.der_chain_and_key();
        let key = builder
            .crypto_provider()
            .key_provider
            .load_private_key(key.into());
        let identity = SingleCertAndKey::from(CertifiedKey::new(chain, key.unwrap()));
        builder
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(identity))
    }
}

/// Starts a server with this chain, and writes a kubeconfig with the `trusted` certificates and
/// cluster `settings`.
pub fn serve(chain: &Chain, trusted: &str, settings: &str) -> MockNetwork {
    let mut network = MockNetwork::new();
    let port = network.start_server(Some(chain.tls()));
    network.write("ca.crt", trusted);
    let cluster = format!("server: 'https://127.0.0.1:{port}', certificate-authority: ca.crt");
    network.write_config(&format!("{cluster}, {settings}"), "");
    network
}

/// Asserts that kubectl, the plugin and the agent all accept or all reject `chain`, given the
/// `trusted` roots.
#[track_caller]
pub fn assert_outcome(chain: &Chain, trusted: &str, settings: &str, outcome: Outcome) {
    let network = serve(chain, trusted, settings);
    let expected_requests: &[&str] = match outcome {
        Accepted => &[TOKEN_ACCEPTED],
        Rejected => NO_REQUESTS,
    };
    network.expect_from_all_clients(NO_ENV, expected_requests);
}

/// Builds a chain and calls [`assert_outcome`] with its root as the trusted certificate.
#[track_caller]
pub fn assert_chain_outcome(properties: &[&[Property<'_>]], outcome: Outcome) {
    let chain = Chain::new(properties);
    assert_outcome(&chain, &chain.root_pem(), NO_SETTINGS, outcome);
}

#[test]
fn pinned_certificate_only_needs_valid_dates_name_and_usage() {
    for kind in [CA, NOT_CA] {
        assert_chain_outcome(&[&[kind]], Accepted);
    }
    for fault in [
        EXPIRED,
        NOT_YET_VALID,
        OTHER_NAME,
        FOR_CLIENTS,
        UNKNOWN_CRITICAL,
    ] {
        assert_chain_outcome(&[&[CA, fault]], Rejected);
    }
    let chain = Chain::new(&[&[CA], &[PLAIN]]);
    let server_pem = chain.pem(1);
    assert_outcome(&chain, &server_pem, NO_SETTINGS, Accepted);
    // The trusted certificate has the same names but a different key.
    assert_outcome(
        &Chain::new(&[&[CA]]),
        &Chain::new(&[&[CA]]).root_pem(),
        NO_SETTINGS,
        Rejected,
    );
}

#[test]
fn certificate_error_includes_reason() {
    let chain = Chain::new(&[&[CA], &[NOT_CA], &[PLAIN]]);
    let network = serve(&chain, &chain.root_pem(), NO_SETTINGS);
    for client in [plugin(), network.agent(&["--kubeconfig=config"])] {
        let errors = network.run(client, NO_ENV, NO_REQUESTS);
        let reason = "an issuer in its chain lacks CA:TRUE";
        assert!(errors.contains(reason), "{errors}");
    }
}

#[test]
fn leaf_with_ca_flag_is_allowed_but_still_verified() {
    assert_chain_outcome(&[&[CA], &[CA]], Accepted);
    assert_chain_outcome(
        &[&[CA], &[PATH_LEN_0], &[PATH_LEN_0, FOR_ANYTHING]],
        Accepted,
    );
    for fault in [EXPIRED, OTHER_NAME, FOR_CLIENTS] {
        assert_chain_outcome(&[&[CA], &[CA, fault]], Rejected);
    }
    assert_chain_outcome(&[&[CA, OTHER_DOMAIN], &[CA]], Rejected);
    let forged = Chain::new(&[&[CA], &[CA]]);
    assert_outcome(
        &forged,
        &Chain::new(&[&[CA]]).root_pem(),
        NO_SETTINGS,
        Rejected,
    );
}

#[test]
fn every_issuer_must_be_a_valid_ca() {
    assert_chain_outcome(&[&[CA], &[CA], &[PLAIN]], Accepted);
    assert_chain_outcome(&[&[PLAIN], &[PLAIN]], Rejected);
    assert_chain_outcome(&[&[CA], &[PLAIN], &[PLAIN]], Rejected);
    assert_chain_outcome(&[&[CA], &[PATH_LEN_0], &[CA], &[PLAIN]], Rejected);
    for fault in [NOT_CA, EXPIRED, FOR_CLIENTS, CANNOT_SIGN_CERTS] {
        assert_chain_outcome(&[&[CA, fault], &[PLAIN]], Rejected);
    }
    assert_chain_outcome(&[&[CA], &[CA, CANNOT_SIGN_CERTS], &[PLAIN]], Rejected);
}

#[test]
fn kubeconfig_sets_server_name_and_trusted_roots() {
    let chain = Chain::new(&[&[CA], &[OTHER_NAME]]);
    let trusted = chain.root_pem();
    let name = "tls-server-name: api.invalid";
    assert_outcome(&chain, &trusted, name, Accepted);
    assert_outcome(&chain, &trusted, "tls-server-name: other.invalid", Rejected);
    assert_outcome(&chain, "no certificate", name, Rejected);
    let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let truncated = "-----BEGIN CERTIFICATE-----\nAAAA\n";
    assert_outcome(&chain, &format!("{truncated}{trusted}"), name, Accepted);
    assert_outcome(&chain, &format!("# {trusted}"), name, Rejected);
    assert_outcome(&chain, &(trusted + damaged), name, Accepted);
}

#[test]
fn system_roots_are_default_unless_verification_is_skipped() {
    let mut network = MockNetwork::new();
    let chain = Chain::new(&[&[CA]]);
    let server = format!(
        "server: 'https://127.0.0.1:{}'",
        network.start_server(Some(chain.tls()))
    );
    network.write("own.crt", &chain.root_pem());
    network.write("other.crt", &Chain::new(&[&[CA]]).root_pem());
    network.write_config(&format!("{server}, certificate-authority-data: ''"), "");
    network.expect_from_all_clients(&[("SSL_CERT_FILE", "own.crt")], &[TOKEN_ACCEPTED]);
    network.expect_from_all_clients(&[("SSL_CERT_FILE", "other.crt")], NO_REQUESTS);
    for value in ["true", "yes"] {
        network.write_config(&format!("{server}, insecure-skip-tls-verify: {value}"), "");
        network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
    }
}

#[test]
fn server_with_wrong_private_key_is_rejected() {
    let mut chain = Chain::new(&[&[CA], &[PLAIN]]);
    let with_version = |chain: &Chain, version| {
        let tls = ServerConfig::builder_with_protocol_versions(&[version]).with_no_client_auth();
        tls.with_cert_resolver(chain.tls().cert_resolver)
    };
    // The first round uses the certificate's key, and the second an unrelated one.
    for expected in [&[TOKEN_ACCEPTED][..], NO_REQUESTS] {
        for version in ALL_VERSIONS {
            let mut network = MockNetwork::new();
            let port = network.start_server(Some(with_version(&chain, *version)));
            network.write("ca.crt", &chain.root_pem());
            let cluster =
                format!("server: 'https://127.0.0.1:{port}', certificate-authority: ca.crt");
            network.write_config(&cluster, "");
            network.expect_from_all_clients(NO_ENV, expected);
        }
        chain.key = KeyPair::generate().unwrap().serialize_der();
    }
}

#[test]
fn empty_path_is_ignored_when_inline_data_is_set() {
    let mut network = MockNetwork::new();
    let chain = Chain::new(&[&[CA]]);
    let port = network.start_server(Some(chain.tls()));
    let key = KeyPair::try_from(&*chain.key).unwrap().serialize_pem();
    let encode = |name: &str, pem: &str| {
        network.write(name, pem);
        let output = Command::new("base64")
            .arg("-w0")
            .arg(network.folder().join(name))
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let certificate = encode("ca.crt", &chain.root_pem());
    let key = encode("user.key", &key);
    let cluster =
        format!("server: 'https://127.0.0.1:{port}', certificate-authority-data: {certificate}");
    let user = format!("client-certificate-data: {certificate}, client-key-data: {key}");
    network.write_config(
        &format!("{cluster}, certificate-authority: ''"),
        &format!("{user}, client-key: ''"),
    );
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
}

#[test]
fn x509_v1_root_is_trusted() {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "old");
    let issuer_key = KeyPair::generate().unwrap();
    let key = KeyPair::generate().unwrap();
    let server = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let server = server.signed_by(&key, &Issuer::from_params(&params, &issuer_key));
    // Start with an empty ca.crt. OpenSSL writes the root certificate to it below.
    let network = serve(&Chain::single(server.unwrap(), &key), "", NO_SETTINGS);
    network.write("ca.key", &issuer_key.serialize_pem());
    openssl(
        &network,
        "req -new -config /dev/null -key ca.key -subj /CN=old -out ca.csr",
    );

    // OpenSSL 3.2 and later need `-x509v1` to produce a version 1 certificate.
    let help = Command::new("openssl")
        .args(["req", "-help"])
        .output()
        .unwrap();
    let has_flag = String::from_utf8_lossy(&help.stderr).contains("-x509v1");
    let sign = if has_flag {
        "req -x509v1 -config /dev/null -key"
    } else {
        "x509 -req -signkey"
    };
    openssl(&network, &format!("{sign} ca.key -in ca.csr -out ca.crt"));
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
}

fn openssl(network: &MockNetwork, line: &str) {
    let output = Command::new("openssl")
        .args(line.split(' '))
        .current_dir(network.folder())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Requires a client certificate but does not verify it, because webpki cannot parse X.509 v1.
#[derive(Debug)]
struct AnyClient;

impl ClientCertVerifier for AnyClient {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

#[test]
fn openssl_generated_client_certificate_is_presented() {
    let mut network = MockNetwork::new();
    let chain = Chain::new(&[&[CA], &[PLAIN]]);
    let (certificates, key) = chain.der_chain_and_key();
    let tls = ServerConfig::builder().with_client_cert_verifier(Arc::new(AnyClient));
    let port = network.start_server(Some(
        tls.with_single_cert(certificates, key.into()).unwrap(),
    ));
    network.write("ca.crt", &chain.root_pem());
    for line in [
        "ecparam -genkey -name prime256v1 -out user.key",
        "req -new -config /dev/null -key user.key -subj /CN=user -out user.csr",
        "x509 -req -in user.csr -signkey user.key -out user.crt",
    ] {
        openssl(&network, line);
    }
    let cluster = format!("server: 'https://127.0.0.1:{port}', certificate-authority: ca.crt");
    network.write_config(
        &cluster,
        "client-certificate: user.crt, client-key: user.key",
    );
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
    network.write_config(&cluster, "");
    network.expect_from_all_clients(NO_ENV, NO_REQUESTS);
}
