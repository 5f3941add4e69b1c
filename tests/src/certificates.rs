//! Generates certificate authorities, keys and certificates for TLS tests using the `openssl` CLI.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use neighsteer_ovsdb::tls::TlsFiles;
use tempfile::TempDir;

use crate::database::{DatabaseError, io_error, run_tool};

/// Configuration file for `openssl ca`.
const CONFIGURATION: &str = "\
[ca]
default_ca = authority
[authority]
database = index.txt
serial = serial
new_certs_dir = .
certificate = authority.pem
private_key = authority.key
policy = policy
default_md = sha256
unique_subject = no
[policy]
commonName = supplied
";

/// A certificate authority in a temporary directory.
#[derive(Debug)]
pub struct Authority {
    directory: TempDir,
}

/// Private key algorithm and encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// P-256, `BEGIN PRIVATE KEY`.
    EcPkcs8,
    /// P-256, `BEGIN EC PRIVATE KEY`.
    EcSec1,
    /// 2048 bits, `BEGIN PRIVATE KEY`.
    RsaPkcs8,
    /// 2048 bits, `BEGIN RSA PRIVATE KEY`.
    RsaPkcs1,
}

/// A certificate's validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// From 2020 to 2060.
    Valid,
    /// Expired in 2020.
    Expired,
    /// Not valid until 2100.
    NotYet,
}

impl Authority {
    /// Creates a self-signed CA with the given common name.
    ///
    /// # Errors
    /// If openssl is missing or fails.
    pub fn new(name: &str) -> Result<Self, DatabaseError> {
        let directory = tempfile::Builder::new()
            .prefix("neighsteer-ca-")
            .tempdir()
            .map_err(io_error("create a directory"))?;
        let authority = Self { directory };
        authority.write("configuration", CONFIGURATION)?;
        authority.write("index.txt", "")?;
        authority.write("serial", "1000\n")?;
        authority.generate_key(Key::EcPkcs8, "authority.key")?;
        authority.openssl(&[
            "req",
            "-x509",
            "-new",
            "-key",
            "authority.key",
            "-subj",
            &format!("/CN={name}"),
            "-days",
            "3650",
            "-out",
            "authority.pem",
        ])?;
        Ok(authority)
    }

    /// Returns the path to the CA certificate.
    #[must_use]
    pub fn certificate(&self) -> PathBuf {
        self.path("authority.pem")
    }

    /// Issues a key and certificate, using `file` as the file stem and overwriting any existing
    /// files.
    ///
    /// `alt_names` lists the subject alternative names in openssl syntax (`DNS:a,IP:10.0.0.1`). If
    /// it is `None`, the certificate only has a common name.
    ///
    /// # Errors
    /// If openssl fails.
    pub fn issue(
        &self,
        file: &str,
        common_name: &str,
        alt_names: Option<&str>,
        key: Key,
        validity: Validity,
    ) -> Result<TlsFiles, DatabaseError> {
        let key_file = format!("{file}.key");
        let request_file = format!("{file}.request");
        let certificate_file = format!("{file}.pem");
        let extensions_file = format!("{file}.extensions");

        self.generate_key(key, &key_file)?;
        self.openssl(&[
            "req",
            "-new",
            "-key",
            &key_file,
            "-subj",
            &format!("/CN={common_name}"),
            "-out",
            &request_file,
        ])?;

        let mut extension_lines = "basicConstraints = CA:FALSE\n".to_owned();
        if let Some(names) = alt_names {
            extension_lines.push_str(&format!("subjectAltName = {names}\n"));
        }
        self.write(&extensions_file, &extension_lines)?;
        let (not_before, not_after) = match validity {
            Validity::Valid => ("20200101000000Z", "20600101000000Z"),
            Validity::Expired => ("20200101000000Z", "20200201000000Z"),
            Validity::NotYet => ("21000101000000Z", "21000201000000Z"),
        };
        self.openssl(&[
            "ca",
            "-config",
            "configuration",
            "-batch",
            "-notext",
            "-extfile",
            &extensions_file,
            "-startdate",
            not_before,
            "-enddate",
            not_after,
            "-in",
            &request_file,
            "-out",
            &certificate_file,
        ])?;
        Ok(TlsFiles {
            private_key: self.path(&key_file),
            certificate: self.path(&certificate_file),
            ca_cert: self.certificate(),
        })
    }

    fn generate_key(&self, key: Key, file: &str) -> Result<(), DatabaseError> {
        let curve = "ec_paramgen_curve:P-256";
        let arguments: &[&str] = match key {
            Key::EcPkcs8 => &["genpkey", "-algorithm", "EC", "-pkeyopt", curve, "-out"],
            Key::EcSec1 => &[
                "ecparam",
                "-name",
                "prime256v1",
                "-genkey",
                "-noout",
                "-out",
            ],
            Key::RsaPkcs8 => &["genpkey", "-algorithm", "RSA", "-out"],
            // `-traditional` selects PKCS #1.
            Key::RsaPkcs1 => &["genrsa", "-traditional", "-out"],
        };
        self.openssl(&[arguments, &[file]].concat())
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    fn write(&self, file: &str, text: &str) -> Result<(), DatabaseError> {
        fs::write(self.path(file), text).map_err(io_error("write a file"))
    }

    fn openssl(&self, arguments: &[&str]) -> Result<(), DatabaseError> {
        let directory: &Path = self.directory.path();
        let mut command = Command::new("openssl");
        run_tool("openssl", command.current_dir(directory).args(arguments))?;
        Ok(())
    }
}
