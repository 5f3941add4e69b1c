//! Tests TLS connections to ovsdb-server, including key formats, certificate verification and error
//! messages.

use std::{fs, process::Command};

use neighsteer_ovsdb::{
    error::SessionError,
    options::Options,
    remote::{ConnectError, Remote},
    tls::{TlsError, TlsFiles},
    wire::operation::Operation,
};
use neighsteer_tests::{
    certificates::{Authority, Key, Validity},
    database::DatabaseServer,
};

use crate::{
    peer::{Peer, southbound_options},
    writer::{self, Writer},
};

const LOCALHOST_ALT_NAMES: &str = "DNS:localhost,IP:127.0.0.1";

/// Issues a valid certificate, using `name` as both its file name and its common name.
fn issue_valid(authority: &Authority, name: &str) -> TlsFiles {
    authority
        .issue(
            name,
            name,
            Some(LOCALHOST_ALT_NAMES),
            Key::EcPkcs8,
            Validity::Valid,
        )
        .unwrap()
}

fn start_tls_server(files: &TlsFiles) -> DatabaseServer {
    DatabaseServer::builder(DatabaseServer::SOUTHBOUND)
        .tls(files.clone())
        .start()
        .unwrap()
}

fn options(server: &DatabaseServer, files: &TlsFiles) -> Options {
    Options {
        remotes: vec![server.tcp_remote()],
        tls: Some(files.clone()),
        ..southbound_options(server)
    }
}

/// Returns the server's remote with a host name instead of an IP address.
fn remote_by_host_name(server: &DatabaseServer) -> Remote {
    server
        .tcp_remote()
        .to_string()
        .replace("127.0.0.1", "localhost")
        .parse()
        .unwrap()
}

/// Connects, expecting a TLS failure. Returns the error and its full message.
async fn first_error(options: Options) -> (TlsError, String) {
    let mut peer = Peer::connect(options);
    peer.wait_until(|peer| !peer.errors.is_empty()).await;
    assert_eq!(peer.sync_count, 0);
    // Stop the client, so that the error is no longer shared and can be moved out of its `Arc`.
    peer.driver.abort();
    let _aborted = (&mut peer.driver).await;
    let error = peer.errors.remove(0);
    drop(peer);
    let message = neighsteer::agent::errors::format_error_chain(&*error);
    match std::sync::Arc::try_unwrap(error) {
        Ok(SessionError::Connect(ConnectError::Tls { source, .. }) | SessionError::Tls(source)) => {
            (*source, message)
        }
        other => panic!("{other:?}"),
    }
}

/// A name verification test case: the names in the server's certificate, and whether it should be
/// accepted when connecting by IP address or by host name.
struct NameCase {
    common_name: &'static str,
    alt_names: Option<&'static str>,
    accepted_by: AcceptedBy,
}

#[derive(Clone, Copy, PartialEq)]
enum AcceptedBy {
    Address,
    HostName,
    Both,
    Neither,
}

#[tokio::test]
async fn all_key_formats_are_supported() {
    let authority = Authority::new("authority").unwrap();
    for key in [Key::EcPkcs8, Key::EcSec1, Key::RsaPkcs8, Key::RsaPkcs1] {
        let issue = |name| {
            authority
                .issue(name, name, Some(LOCALHOST_ALT_NAMES), key, Validity::Valid)
                .unwrap()
        };
        let client_files = issue("client");
        let server_files = issue("server");
        let server = start_tls_server(&server_files);
        let mut peer = Peer::connect_and_sync(Options {
            dedicated_writer: true,
            ..options(&server, &client_files)
        })
        .await;
        let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
        writer.wait_for_commits().await;
        let outcomes = writer.stop().await;
        writer::assert_consistent(&mut peer, &outcomes, options(&server, &client_files)).await;
        assert_eq!(peer.errors.len(), 0, "{key:?}: {:?}", peer.errors);
    }
}

#[tokio::test]
async fn server_name_is_verified_against_names_of_same_kind() {
    let authority = Authority::new("authority").unwrap();
    let client_files = issue_valid(&authority, "client");

    let name_case = |common_name, alt_names, accepted_by| NameCase {
        common_name,
        alt_names,
        accepted_by,
    };

    for case in [
        name_case("ovnsb", Some(LOCALHOST_ALT_NAMES), AcceptedBy::Both),
        // Without a usable name, the CA's signature is enough, as in Open vSwitch.
        name_case("ovnsb", None, AcceptedBy::Both),
        name_case("ovnsb id:1234", None, AcceptedBy::Both),
        name_case("ovnsb id:1234", Some("DNS:ovnsb id:1234"), AcceptedBy::Both),
        name_case("ovnsb", Some("DNS:ovnsb"), AcceptedBy::Address),
        name_case(
            "x",
            Some("DNS:central.example,DNS:localhost"),
            AcceptedBy::Both,
        ),
        name_case("x", Some("DNS:central.example"), AcceptedBy::Address),
        name_case("x", Some("IP:10.9.9.9"), AcceptedBy::HostName),
        name_case("127.0.0.1", Some("IP:10.9.9.9"), AcceptedBy::HostName),
        name_case("127.0.0.1", None, AcceptedBy::Address),
        name_case("10.9.9.9", None, AcceptedBy::Neither),
        name_case("central.example", None, AcceptedBy::Neither),
    ] {
        let server_files = authority
            .issue(
                "server",
                case.common_name,
                case.alt_names,
                Key::EcPkcs8,
                Validity::Valid,
            )
            .unwrap();
        let server = start_tls_server(&server_files);
        for (remote, remote_kind) in [
            (server.tcp_remote(), AcceptedBy::Address),
            (remote_by_host_name(&server), AcceptedBy::HostName),
        ] {
            let context = format!("{} {:?} at {remote}", case.common_name, case.alt_names);
            let options = Options {
                remotes: vec![remote],
                ..options(&server, &client_files)
            };
            if case.accepted_by == remote_kind || case.accepted_by == AcceptedBy::Both {
                let peer = Peer::connect_and_sync(options).await;
                assert_eq!(peer.errors.len(), 0, "{context}: {:?}", peer.errors);
            } else {
                let (error, message) = first_error(options).await;
                assert!(
                    matches!(error, TlsError::WrongName { .. }),
                    "{context}: {message}"
                );
            }
        }
    }
}

#[tokio::test]
async fn untrusted_peer_error_includes_reason() {
    let authority = Authority::new("authority").unwrap();
    let differently_named_ca = Authority::new("stranger").unwrap();
    let identically_named_ca = Authority::new("authority").unwrap();
    let client_files = issue_valid(&authority, "client");
    let server_files = issue_valid(&authority, "server");
    let server = start_tls_server(&server_files);

    for untrusted_ca in [&differently_named_ca, &identically_named_ca] {
        // The server's certificate is signed by a CA that the client does not trust.
        let (error, message) = first_error(options(
            &server,
            &TlsFiles {
                ca_cert: untrusted_ca.certificate(),
                ..client_files.clone()
            },
        ))
        .await;
        assert!(
            matches!(error, TlsError::UnknownAuthority { .. }),
            "{message}"
        );
        assert!(message.contains("authority.pem"), "{message}");
        // The client's certificate is signed by a CA that the server does not trust.
        let (error, message) = first_error(options(
            &server,
            &TlsFiles {
                ca_cert: authority.certificate(),
                ..issue_valid(untrusted_ca, "client")
            },
        ))
        .await;
        assert!(is_refused(&error), "{message}");
    }

    // Both sides reject a certificate outside its validity period.
    for (validity, expected) in [
        (Validity::Expired, "has expired"),
        (Validity::NotYet, "not valid yet"),
    ] {
        let bad = authority
            .issue(
                "bad",
                "bad",
                Some(LOCALHOST_ALT_NAMES),
                Key::EcPkcs8,
                validity,
            )
            .unwrap();
        let (error, message) = first_error(options(&start_tls_server(&bad), &client_files)).await;
        assert!(
            matches!(error, TlsError::Expired(_) | TlsError::NotYetValid(_)),
            "{message}"
        );
        assert!(message.contains(expected), "{message}");
        let (error, message) = first_error(options(&server, &bad)).await;
        assert!(is_refused(&error), "{message}");
    }
}

/// Returns `true` if the server rejected the client. The TLS alert may be lost if the server closes
/// the connection before reading our first request.
fn is_refused(error: &TlsError) -> bool {
    matches!(error, TlsError::Refused { .. } | TlsError::Dropped(_))
}

#[tokio::test]
async fn plaintext_server_and_missing_tls_files_are_reported() {
    let authority = Authority::new("authority").unwrap();
    let client_files = issue_valid(&authority, "client");
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let remote: Remote = server
        .tcp_remote()
        .to_string()
        .replace("tcp:", "ssl:")
        .parse()
        .unwrap();
    let plain = Options {
        remotes: vec![remote],
        ..options(&server, &client_files)
    };
    let mut peer = Peer::connect(Options {
        tls: None,
        ..plain.clone()
    });
    peer.wait_until(|peer| !peer.errors.is_empty()).await;
    assert!(
        matches!(
            *peer.errors[0],
            SessionError::Connect(ConnectError::NoTlsFiles { .. })
        ),
        "{:?}",
        peer.errors
    );
    let (error, message) = first_error(plain).await;
    assert!(
        matches!(error, TlsError::Handshake(_) | TlsError::Io(_)),
        "{message}"
    );
}

#[tokio::test]
async fn bad_file_errors_do_not_leak_file_contents() {
    let authority = Authority::new("authority").unwrap();
    let client_files = issue_valid(&authority, "client");
    let server_files = issue_valid(&authority, "server");
    let server = start_tls_server(&server_files);
    // Breaks the client's files. The second argument holds the server's files.
    type BreakFiles = fn(&mut TlsFiles, &TlsFiles);
    let cases: [(BreakFiles, &str); 6] = [
        (
            |files, _| files.private_key = "/nowhere/key.pem".into(),
            "cannot read /nowhere/key.pem",
        ),
        (
            |files, _| files.private_key = files.certificate.clone(),
            "no private key",
        ),
        (
            |files, _| files.certificate = files.private_key.clone(),
            "no certificate",
        ),
        (
            |files, _| files.ca_cert = "/nowhere/ca.pem".into(),
            "cannot read /nowhere/ca.pem",
        ),
        (
            |files, _| files.ca_cert = files.private_key.clone(),
            "no certificate",
        ),
        (
            |files, server_files| files.private_key = server_files.private_key.clone(),
            "cannot be used together",
        ),
    ];
    let key_pem = fs::read_to_string(&client_files.private_key).unwrap();
    // The first base64 line of the key, after the PEM header.
    let secret = key_pem.lines().nth(1).unwrap();

    for (break_files, expected) in cases {
        let mut files = client_files.clone();
        break_files(&mut files, &server_files);
        let (error, message) = first_error(options(&server, &files)).await;
        assert!(message.contains(expected), "{message}");
        assert!(!format!("{error:?} {message}").contains(secret));
    }

    // Truncate the certificate.
    let pem = fs::read_to_string(&client_files.certificate).unwrap();
    fs::write(&client_files.certificate, &pem[..pem.len() / 2]).unwrap();
    let (error, message) = first_error(options(&server, &client_files)).await;
    assert!(matches!(error, TlsError::Unusable { .. }), "{message}");
    assert!(message.contains("is not well-formed PEM"), "{message}");
}

#[tokio::test]
async fn client_connects_once_expired_certificates_are_renewed() {
    let authority = Authority::new("authority").unwrap();
    let issue = |name, validity| {
        authority
            .issue(
                name,
                name,
                Some(LOCALHOST_ALT_NAMES),
                Key::EcPkcs8,
                validity,
            )
            .unwrap()
    };
    let client_files = issue("client", Validity::Expired);
    let server_files = issue("server", Validity::Expired);
    let mut server = start_tls_server(&server_files);
    let mut peer = Peer::connect(options(&server, &client_files));
    let has_error = |peer: &Peer, wanted: fn(&TlsError) -> bool| {
        peer.errors.iter().any(|error| match &**error {
            SessionError::Connect(ConnectError::Tls { source, .. }) | SessionError::Tls(source) => {
                wanted(source)
            }
            _ => false,
        })
    };
    peer.wait_until(|peer| has_error(peer, |error| matches!(error, TlsError::Expired(_))))
        .await;
    issue("server", Validity::Valid);

    // The server reloads its files only periodically, so a restart is quicker.
    server.kill().unwrap();
    server.start_again().unwrap();
    peer.wait_until(|peer| has_error(peer, is_refused)).await;
    assert_eq!(peer.sync_count, 0);
    issue("client", Validity::Valid);
    peer.wait_until(|peer| peer.sync_count == 1).await;
    peer.client
        .transact(&[Operation::comment("trusted")])
        .await
        .unwrap();
}

#[tokio::test]
async fn ovs_pki_certificates_are_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let pki = |arguments: &[&str]| {
        let output = Command::new("ovs-pki")
            .arg(format!("--dir={}/pki", directory.path().display()))
            .arg(format!("--log={}/log", directory.path().display()))
            .arg("--force")
            .args(arguments)
            .current_dir(directory.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    };
    pki(&["init"]);
    let issue = |name: &str, authority: &str| {
        pki(&["req+sign", name, authority]);
        let path = |file: String| directory.path().join(file);
        TlsFiles {
            private_key: path(format!("{name}-privkey.pem")),
            certificate: path(format!("{name}-cert.pem")),
            ca_cert: directory.path().join("pki/switchca/cacert.pem"),
        }
    };
    let client_files = issue("chassis", "switch");
    let server_files = issue("ovnsb", "switch");
    let server = start_tls_server(&server_files);
    let mut peer = Peer::connect_and_sync(options(&server, &client_files)).await;
    assert_eq!(peer.errors.len(), 0, "{:?}", peer.errors);
    let datapath = peer.insert_datapath().await;
    peer.insert_bindings(datapath, &["a"]).await;
    peer.wait_until(|peer| peer.rows.len() == 1).await;
}
