//! Builds a client [`Config`] from kubeconfig files. We avoid kube's own conversion because it
//! fails on some `NO_PROXY` values and does not treat empty strings as unset.

use std::fs;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kube::{
    Config,
    config::{AuthInfo, Cluster, ExecAuthCluster, Kubeconfig, KubeconfigError},
};
use neighsteer_common::plain_file::text::{self, NotText};
use secrecy::{ExposeSecret as _, SecretString};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject as _};

use crate::{credential_plugin::has_credentials, error::Error, warning::Warn};

/// Merges kubeconfigs as kubectl does: the first file that defines a name or the current context
/// wins.
///
/// # Errors
/// If kube cannot merge the files.
pub fn merge(files: impl IntoIterator<Item = Kubeconfig>) -> Result<Kubeconfig, KubeconfigError> {
    let mut merged = Kubeconfig::default();
    for mut file in files {
        // kubectl itself writes `current-context: ""`.
        unset_if_empty([&mut file.current_context]);
        // kube would refuse to merge files that differ in these two fields.
        file.kind = None;
        file.api_version = None;
        merged = merged.merge(file)?;
    }
    Ok(merged)
}

/// Builds the configuration for the current context, reading the CA file if needed. Credentials are
/// omitted unless the server uses `https`.
///
/// # Errors
/// If the context does not resolve to a server or its settings are invalid.
pub fn config(kubeconfig: Kubeconfig, warn: Warn) -> Result<Config, Error> {
    let CurrentContext {
        mut cluster,
        mut user,
        namespace,
    } = current_context(kubeconfig)?;
    normalize(&mut cluster, &mut user);
    refuse_conflicts(&cluster, &user)?;
    warn_about_empty_password(&user, warn);
    prefer_token_file(&mut user, warn);

    let is_insecure = cluster.insecure_skip_tls_verify == Some(true);
    let mut server = cluster
        .server
        .clone()
        .ok_or(KubeconfigError::MissingClusterUrl)?;
    if !server.contains("://") {
        server.insert_str(0, "http://");
    }
    let has_tls = server.to_ascii_lowercase().starts_with("https://");
    if has_tls {
        inline_pem_files(&mut cluster, &mut user)?;
    }
    // This conversion is meant for credential plugins, but it also loads the CA for us.
    let exec_cluster = ExecAuthCluster::try_from(&cluster)?;
    let ca_pem = exec_cluster.certificate_authority_data.as_deref();
    let ca_pem = ca_pem.filter(|_| has_tls);
    if is_insecure && ca_pem.is_some() {
        return Err(Error::Setting(
            "both insecure-skip-tls-verify and certificate-authority are set: remove one",
        ));
    }
    let ca_certificates = ca_pem
        .map(|pem| decode_certificates(pem, warn))
        .transpose()?;

    // Like kubectl, never send credentials over plain HTTP.
    if !has_tls {
        if has_credentials(&user) || user.exec.is_some() {
            warn(
                "no credentials are sent because the server in the kubeconfig does not use TLS: \
                 use an https URL",
            );
        }
        user = AuthInfo::default();
    }
    if let Some(exec) = user.exec.as_mut().filter(|exec| exec.provide_cluster_info) {
        exec.cluster = Some(exec_cluster);
    }

    let proxy = cluster.proxy_url.map(|url| url.parse()).transpose();
    let mut config = Config::new(server.parse().map_err(KubeconfigError::ParseClusterUrl)?);
    config.proxy_url = proxy.map_err(KubeconfigError::ParseProxyUrl)?;
    if let Some(namespace) = namespace.filter(|name| !name.is_empty()) {
        config.default_namespace = namespace;
    }
    config.root_cert = ca_certificates;
    config.accept_invalid_certs = is_insecure;
    config.tls_server_name = cluster.tls_server_name;
    config.auth_info = user;
    Ok(config)
}

/// The settings that a kubeconfig's current context refers to.
struct CurrentContext {
    cluster: Cluster,
    user: AuthInfo,
    namespace: Option<String>,
}

/// Looks up the current context. A missing user is treated as a user without credentials.
fn current_context(kubeconfig: Kubeconfig) -> Result<CurrentContext, Error> {
    let name = kubeconfig
        .current_context
        .filter(|name| !name.is_empty())
        .ok_or(KubeconfigError::CurrentContextNotSet)?;
    let context = kubeconfig
        .contexts
        .into_iter()
        .find(|entry| entry.name == name)
        .and_then(|entry| entry.context)
        .ok_or(KubeconfigError::LoadContext(name))?;
    let cluster = kubeconfig
        .clusters
        .into_iter()
        .find(|entry| entry.name == context.cluster)
        .and_then(|entry| entry.cluster)
        .ok_or(KubeconfigError::LoadClusterOfContext(context.cluster))?;
    let user = kubeconfig
        .auth_infos
        .into_iter()
        .find(|entry| Some(&entry.name) == context.user.as_ref())
        .and_then(|entry| entry.auth_info)
        .unwrap_or_default();
    Ok(CurrentContext {
        cluster,
        user,
        namespace: context.namespace,
    })
}

/// Unsets `token` if `tokenFile` is usable, because kubectl only uses `token` as a fallback.
fn prefer_token_file(user: &mut AuthInfo, warn: Warn) {
    let Some(path) = &user.token_file else { return };
    let is_usable = fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() > 0);
    if is_usable && user.token.is_some() {
        user.token = None;
        warn(
            "the kubeconfig sets both token and tokenFile, so only the file is used: remove \
             tokenFile to use the inline token",
        );
    }
}

/// Refuses conflicting settings, as kubectl does. kube would ignore one of the two.
fn refuse_conflicts(cluster: &Cluster, user: &AuthInfo) -> Result<(), Error> {
    let conflicts = [
        (
            cluster.certificate_authority.is_some() && cluster.certificate_authority_data.is_some(),
            "both certificate-authority and certificate-authority-data are set: remove one",
        ),
        (
            user.client_certificate.is_some() && user.client_certificate_data.is_some(),
            "both client-certificate and client-certificate-data are set: remove one",
        ),
        (
            user.client_key.is_some() && user.client_key_data.is_some(),
            "both client-key and client-key-data are set: remove one",
        ),
        (
            user.token.is_some() && (user.username.is_some() || user.password.is_some()),
            "both a token and a username or password are set: remove one",
        ),
        (
            user.token_file.is_some() && user.username.is_some(),
            "both tokenFile and username are set: remove one",
        ),
    ];
    match conflicts.into_iter().find(|(is_found, _)| *is_found) {
        Some((_, error)) => Err(Error::Setting(error)),
        None => Ok(()),
    }
}

fn warn_about_empty_password(user: &AuthInfo, warn: Warn) {
    if let Some(password) = &user.password
        && password.expose_secret().is_empty()
    {
        warn(
            "the username in the kubeconfig is sent with an empty password: remove the username \
             if this is not intended",
        );
    }
}

/// Replaces the CA, the client certificate and the key with data in UTF-8, which is all that kube
/// reads.
fn inline_pem_files(cluster: &mut Cluster, user: &mut AuthInfo) -> Result<(), Error> {
    inline_pem(
        &mut cluster.certificate_authority,
        &mut cluster.certificate_authority_data,
    )
    .or(Err(Error::Setting(
        "the certificate authority is not valid PEM: save it as UTF-8",
    )))?;
    inline_pem(
        &mut user.client_certificate,
        &mut user.client_certificate_data,
    )
    .or(Err(Error::Setting(
        "the client certificate is not valid PEM: save it as UTF-8",
    )))?;
    let mut key = user
        .client_key_data
        .take()
        .map(|key| key.expose_secret().to_owned());
    inline_pem(&mut user.client_key, &mut key).or(Err(Error::Setting(
        "the client key is not valid PEM: save it as UTF-8",
    )))?;
    user.client_key_data = key.map(SecretString::from);
    Ok(())
}

/// Decodes a `file` or its base64 `data` into `data`. kube reports what cannot be read.
fn inline_pem(file: &mut Option<String>, data: &mut Option<String>) -> Result<(), NotText> {
    let bytes = match data {
        Some(data) => STANDARD.decode(data).ok(),
        None => file.as_ref().and_then(|file| fs::read(file).ok()),
    };
    if let Some(bytes) = bytes {
        *data = Some(STANDARD.encode(&*text::decode(&bytes)?));
        *file = None;
    }
    Ok(())
}

/// Decodes the certificates in a PEM file to DER. Like Go, this skips blocks that are commented out
/// or malformed.
fn decode_certificates(pem: &[u8], warn: Warn) -> Result<Vec<Vec<u8>>, Error> {
    let pem = String::from_utf8_lossy(pem);
    let is_misplaced = |line: &str| {
        !line.starts_with('#')
            && line
                .find("-----BEGIN CERTIFICATE")
                .is_some_and(|column| column > 0)
    };
    if pem.lines().any(is_misplaced) {
        warn(
            "a certificate authority is skipped because its BEGIN line has other text in front: \
             remove that text",
        );
    }
    // Parse from each BEGIN line, so that a block without its END line does not hide the next.
    let pem = format!("\n{pem}");
    let certificates: Vec<_> = pem
        .match_indices("\n-----BEGIN CERTIFICATE-----")
        .filter_map(|(start, _)| {
            CertificateDer::pem_slice_iter(pem.as_bytes().get(start..)?).next()
        })
        .flatten()
        .map(|certificate| certificate.to_vec())
        .collect();
    if certificates.is_empty() {
        return Err(Error::Setting("the certificate authority is not valid PEM"));
    }
    Ok(certificates)
}

/// Unsets empty and unused fields, and unwraps base64 data, to match what kubectl reads.
fn normalize(cluster: &mut Cluster, user: &mut AuthInfo) {
    unset_if_empty([
        &mut cluster.server,
        &mut cluster.certificate_authority,
        &mut cluster.certificate_authority_data,
        &mut cluster.proxy_url,
        &mut cluster.tls_server_name,
        &mut user.username,
        &mut user.token_file,
        &mut user.client_certificate,
        &mut user.client_certificate_data,
        &mut user.client_key,
        &mut user.impersonate,
        &mut user.impersonate_uid,
    ]);
    for secret in [&mut user.token, &mut user.client_key_data] {
        unset_secret_if_empty(secret);
    }
    // Keep an empty password only if a username is the sole other credential.
    let has_token_or_plugin =
        user.token.is_some() || user.token_file.is_some() || user.exec.is_some();
    if user.username.is_none() || has_token_or_plugin {
        unset_secret_if_empty(&mut user.password);
    }
    // kubectl ignores a key without a certificate.
    if user.client_certificate.is_none() && user.client_certificate_data.is_none() {
        user.client_key = None;
        user.client_key_data = None;
    }

    // Go's decoder ignores the line breaks that the `base64` tool inserts, so strip them here.
    let join_lines = |data: &str| data.replace(['\r', '\n'], "");
    let base64_fields = [
        &mut cluster.certificate_authority_data,
        &mut user.client_certificate_data,
    ];
    for data in base64_fields.into_iter().flatten() {
        *data = join_lines(data);
    }
    if let Some(key) = &mut user.client_key_data {
        *key = SecretString::from(join_lines(key.expose_secret()));
    }
}

fn unset_if_empty<const N: usize>(fields: [&mut Option<String>; N]) {
    for field in fields {
        if field.as_deref() == Some("") {
            *field = None;
        }
    }
}

fn unset_secret_if_empty(field: &mut Option<SecretString>) {
    if field
        .as_ref()
        .is_some_and(|secret| secret.expose_secret().is_empty())
    {
        *field = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_in_utf_16_or_with_a_byte_order_mark_reaches_kube_as_utf_8() {
        let pem = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        let saved = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        let ignore_warnings: Warn = |_| {};
        let load = |bytes: Vec<u8>| {
            let data = STANDARD.encode(bytes);
            let text = format!(
                "current-context: a\n\
                 contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n\
                 clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:6443', \
                 certificate-authority-data: '{data}'}}}}]\n\
                 users: [{{name: a, user: {{client-certificate-data: '{data}', \
                 client-key-data: '{data}'}}}}]\n"
            );
            config(Kubeconfig::from_yaml(&text).unwrap(), ignore_warnings)
        };
        for bytes in [
            saved.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            saved.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            saved.clone().into_bytes(),
        ] {
            let config = load(bytes).unwrap();
            assert_eq!(config.root_cert.unwrap(), [[1, 2, 3]]);
            let user = config.auth_info;
            assert_eq!(user.client_certificate_data.unwrap(), STANDARD.encode(pem));
            assert_eq!(
                user.client_key_data.unwrap().expose_secret(),
                STANDARD.encode(pem)
            );
        }
        let without_mark = pem.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let error = load(without_mark).unwrap_err().to_string();
        assert!(error.ends_with("save it as UTF-8"), "{error}");
    }

    #[test]
    fn token_is_only_sent_over_tls() {
        for (scheme, has_token) in [("https://", true), ("http://", false), ("", false)] {
            let text = format!(
                "current-context: a\n\
                 contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n\
                 clusters: [{{name: a, cluster: {{server: '{scheme}127.0.0.1:6443'}}}}]\n\
                 users: [{{name: a, user: {{token: secret}}}}]\n"
            );
            let ignore_warnings: Warn = |_| {};
            let config = config(Kubeconfig::from_yaml(&text).unwrap(), ignore_warnings).unwrap();
            assert_eq!(config.auth_info.token.is_some(), has_token, "{scheme}");
        }
    }
}
