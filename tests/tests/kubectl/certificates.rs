//! The plugin and the agent accept the certificates that a real kubectl accepts, and refuse those that prove nothing.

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

use crate::network::{Network, SERVED, plugin};

type Change<'a> = &'a dyn Fn(&mut CertificateParams);

pub const PLAIN: Change<'_> = &|_| {};
pub const CA: Change<'_> = &|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
const NO_CA: Change<'_> = &|params| params.is_ca = IsCa::ExplicitNoCa;
const EXPIRED: Change<'_> = &|params| params.not_after = date_time_ymd(2001, 1, 1);
const FUTURE: Change<'_> = &|params| params.not_before = date_time_ymd(3000, 1, 1);
const OTHER_NAME: Change<'_> = &|params| params.subject_alt_names.truncate(1);
const FOR_CLIENTS: Change<'_> =
    &|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
const FOR_ANYTHING: Change<'_> =
    &|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
const NOT_FOR_SIGNING: Change<'_> =
    &|params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
const LAST_CA: Change<'_> = &|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
const UNKNOWN_CRITICAL: Change<'_> = &|params| {
    let mut extension = CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 32473], vec![5, 0]);
    extension.set_criticality(true);
    params.custom_extensions.push(extension);
};
const OTHER_DOMAIN: Change<'_> = &|params| {
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("other.invalid".to_owned())],
        excluded_subtrees: Vec::new(),
    });
};

/// Certificates, each signed by the one before it. The last is a server's.
pub struct Chain {
    certificates: Vec<rcgen::Certificate>,
    key: Vec<u8>,
    /// Certificates that the server sends after its chain.
    pub unrelated: Vec<CertificateDer<'static>>,
}

impl Chain {
    pub fn new(changes: &[&[Change<'_>]]) -> Self {
        let mut certificates = Vec::new();
        let mut issuer = None;
        let mut last_key = Vec::new();
        for (position, changes) in changes.iter().enumerate() {
            let names = ["api.invalid", "127.0.0.1", "0.0.0.0"].map(str::to_owned);
            let mut params = CertificateParams::new(names).unwrap();
            params
                .distinguished_name
                .push(DnType::CommonName, format!("level {position}"));
            for change in *changes {
                change(&mut params);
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

    pub fn of_one(certificate: rcgen::Certificate, key: &KeyPair) -> Self {
        Self {
            certificates: vec![certificate],
            key: key.serialize_der(),
            unrelated: Vec::new(),
        }
    }

    pub fn pem(&self, position: usize) -> String {
        self.certificates[position].pem()
    }

    fn parts(&self) -> (Vec<CertificateDer<'static>>, PrivatePkcs8KeyDer<'static>) {
        let chain = self
            .certificates
            .iter()
            .rev()
            .map(|certificate| certificate.der().clone())
            .chain(self.unrelated.iter().cloned());
        (chain.collect(), self.key.clone().into())
    }

    /// Builds a server configuration without rustls's check of the certificate, which may be invalid on purpose.
    pub fn tls(&self) -> ServerConfig {
        use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
        let builder = ServerConfig::builder();
        let (chain, key) = self.parts();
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

/// Starts a server with this chain, and writes a kubeconfig with the `trusted` certificates and cluster `settings`.
pub fn serve(chain: &Chain, trusted: &str, settings: &str) -> Network {
    let mut network = Network::new();
    let port = network.server(Some(chain.tls()));
    network.write("ca.crt", trusted);
    let cluster = format!("server: 'https://127.0.0.1:{port}', certificate-authority: ca.crt");
    network.write_config(&format!("{cluster}, {settings}"), "");
    network
}

/// Asserts that all three clients accept, or all reject, this chain when they trust `trusted`.
#[track_caller]
pub fn compare(chain: &Chain, trusted: &str, settings: &str, is_accepted: bool) {
    let network = serve(chain, trusted, settings);
    network.expect(&[], if is_accepted { &[SERVED] } else { &[] });
}

/// Builds a chain and calls [`compare`] with its root as the trusted certificate.
#[track_caller]
pub fn compare_chain(changes: &[&[Change<'_>]], is_accepted: bool) {
    let chain = Chain::new(changes);
    compare(&chain, &chain.pem(0), "", is_accepted);
}

#[test]
fn a_certificate_that_is_trusted_itself_needs_only_its_time_name_and_purpose() {
    for kind in [CA, NO_CA] {
        compare_chain(&[&[kind]], true);
    }
    for fault in [EXPIRED, FUTURE, OTHER_NAME, FOR_CLIENTS, UNKNOWN_CRITICAL] {
        compare_chain(&[&[CA, fault]], false);
    }
    let chain = Chain::new(&[&[CA], &[PLAIN]]);
    compare(&chain, &chain.pem(1), "", true);
    // The trusted certificate has the same names but a different key.
    compare(
        &Chain::new(&[&[CA]]),
        &Chain::new(&[&[CA]]).pem(0),
        "",
        false,
    );
}

#[test]
fn the_plugin_and_the_agent_say_why_they_refuse_a_certificate() {
    let chain = Chain::new(&[&[CA], &[NO_CA], &[PLAIN]]);
    let network = serve(&chain, &chain.pem(0), "");
    for client in [plugin(), network.agent(&["--kubeconfig=config"])] {
        let errors = network.run(client, &[], &[]);
        let reason = "an issuer in its chain lacks CA:TRUE";
        assert!(errors.contains(reason), "{errors}");
    }
}

#[test]
fn a_server_certificate_with_the_ca_flag_is_allowed_and_still_verified() {
    compare_chain(&[&[CA], &[CA]], true);
    compare_chain(&[&[CA], &[LAST_CA], &[LAST_CA, FOR_ANYTHING]], true);
    for fault in [EXPIRED, OTHER_NAME, FOR_CLIENTS] {
        compare_chain(&[&[CA], &[CA, fault]], false);
    }
    compare_chain(&[&[CA, OTHER_DOMAIN], &[CA]], false);
    let forged = Chain::new(&[&[CA], &[CA]]);
    compare(&forged, &Chain::new(&[&[CA]]).pem(0), "", false);
}

#[test]
fn every_issuer_must_be_a_valid_authority() {
    compare_chain(&[&[CA], &[CA], &[PLAIN]], true);
    compare_chain(&[&[PLAIN], &[PLAIN]], false);
    compare_chain(&[&[CA], &[PLAIN], &[PLAIN]], false);
    compare_chain(&[&[CA], &[LAST_CA], &[CA], &[PLAIN]], false);
    for fault in [NO_CA, EXPIRED, FOR_CLIENTS, NOT_FOR_SIGNING] {
        compare_chain(&[&[CA, fault], &[PLAIN]], false);
    }
    compare_chain(&[&[CA], &[CA, NOT_FOR_SIGNING], &[PLAIN]], false);
}

#[test]
fn the_settings_of_the_cluster_choose_the_name_and_the_authorities() {
    let chain = Chain::new(&[&[CA], &[OTHER_NAME]]);
    let trusted = chain.pem(0);
    let name = "tls-server-name: api.invalid";
    compare(&chain, &trusted, name, true);
    compare(&chain, &trusted, "tls-server-name: other.invalid", false);
    compare(&chain, "no certificate", name, false);
    let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let cut_off = "-----BEGIN CERTIFICATE-----\nAAAA\n";
    compare(&chain, &format!("{cut_off}{trusted}"), name, true);
    compare(&chain, &format!("# {trusted}"), name, false);
    compare(&chain, &(trusted + damaged), name, true);
}

#[test]
fn without_an_authority_those_of_the_system_count_unless_nothing_is_verified() {
    let mut network = Network::new();
    let chain = Chain::new(&[&[CA]]);
    let server = format!(
        "server: 'https://127.0.0.1:{}'",
        network.server(Some(chain.tls()))
    );
    network.write("own.crt", &chain.pem(0));
    network.write("other.crt", &Chain::new(&[&[CA]]).pem(0));
    network.write_config(&format!("{server}, certificate-authority-data: ''"), "");
    network.expect(&[("SSL_CERT_FILE", "own.crt")], &[SERVED]);
    network.expect(&[("SSL_CERT_FILE", "other.crt")], &[]);
    for value in ["true", "yes"] {
        network.write_config(&format!("{server}, insecure-skip-tls-verify: {value}"), "");
        network.expect(&[], &[SERVED]);
    }
}

#[test]
fn a_server_without_the_key_of_its_certificate_is_refused() {
    let mut chain = Chain::new(&[&[CA], &[PLAIN]]);
    let with_version = |chain: &Chain, version| {
        let tls = ServerConfig::builder_with_protocol_versions(&[version]).with_no_client_auth();
        tls.with_cert_resolver(chain.tls().cert_resolver)
    };
    for expected in [&[SERVED][..], &[]] {
        for version in ALL_VERSIONS {
            let mut network = Network::new();
            let port = network.server(Some(with_version(&chain, *version)));
            network.write("ca.crt", &chain.pem(0));
            let cluster =
                format!("server: 'https://127.0.0.1:{port}', certificate-authority: ca.crt");
            network.write_config(&cluster, "");
            network.expect(&[], expected);
        }
        chain.key = KeyPair::generate().unwrap().serialize_der();
    }
}

#[test]
fn an_empty_file_name_beside_the_data_is_ignored() {
    let mut network = Network::new();
    let chain = Chain::new(&[&[CA]]);
    let port = network.server(Some(chain.tls()));
    let key = KeyPair::try_from(&*chain.key).unwrap().serialize_pem();
    let encode = |name: &str, pem: &str| {
        network.write(name, pem);
        let mut base64 = Command::new("base64");
        let output = base64.arg("-w0").arg(network.folder().join(name)).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let certificate = encode("ca.crt", &chain.pem(0));
    let key = encode("user.key", &key);
    let cluster =
        format!("server: 'https://127.0.0.1:{port}', certificate-authority-data: {certificate}");
    let user = format!("client-certificate-data: {certificate}, client-key-data: {key}");
    network.write_config(
        &format!("{cluster}, certificate-authority: ''"),
        &format!("{user}, client-key: ''"),
    );
    network.expect(&[], &[SERVED]);
}

#[test]
fn an_authority_of_version_1_is_trusted() {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "old");
    let issuer_key = KeyPair::generate().unwrap();
    let key = KeyPair::generate().unwrap();
    let server = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let server = server.signed_by(&key, &Issuer::from_params(&params, &issuer_key));
    let network = serve(&Chain::of_one(server.unwrap(), &key), "", "");
    network.write("ca.key", &issuer_key.serialize_pem());
    openssl(
        &network,
        "req -new -config /dev/null -key ca.key -subj /CN=old -out ca.csr",
    );

    // From OpenSSL 3.2 on, only this flag gives version 1.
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
    network.expect(&[], &[SERVED]);
}

fn openssl(network: &Network, line: &str) {
    let mut openssl = Command::new("openssl");
    let output = openssl
        .args(line.split(' '))
        .current_dir(network.folder())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Demands a certificate of any kind. webpki cannot read one of version 1.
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
fn a_users_certificate_as_openssl_makes_it_is_presented() {
    let mut network = Network::new();
    let chain = Chain::new(&[&[CA], &[PLAIN]]);
    let (certificates, key) = chain.parts();
    let tls = ServerConfig::builder().with_client_cert_verifier(Arc::new(AnyClient));
    let port = network.server(Some(
        tls.with_single_cert(certificates, key.into()).unwrap(),
    ));
    network.write("ca.crt", &chain.pem(0));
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
    network.expect(&[], &[SERVED]);
    network.write_config(&cluster, "");
    network.expect(&[], &[]);
}
