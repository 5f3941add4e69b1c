//! Converts kubeconfigs to the settings of one client. kube's own conversion fails at some values of `NO_PROXY`, and takes an
//! empty string for a value.

use std::fs;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kube::{
    Config,
    config::{AuthInfo, Cluster, ExecAuthCluster, Kubeconfig, KubeconfigError},
};
use secrecy::{ExposeSecret as _, SecretString};

use crate::{credential_plugin::has_credentials, error::Error, warning::Warn};

/// Merges kubeconfigs as kubectl does: the first file that defines a name or the current context wins.
///
/// # Errors
/// If kube refuses to merge the files.
pub fn merge(files: impl IntoIterator<Item = Kubeconfig>) -> Result<Kubeconfig, KubeconfigError> {
    let mut merged = Kubeconfig::default();
    for mut file in files {
        // kubectl itself writes `current-context: ""`.
        unset_if_empty([&mut file.current_context]);
        file.kind = None;
        file.api_version = None;
        merged = merged.merge(file)?;
    }
    Ok(merged)
}

/// The settings of the current context, without credentials unless the server's URL is `https`. Reads the file of the
/// certificate authority.
///
/// # Errors
/// If the context leads to no server, or its settings are invalid.
pub fn config(kubeconfig: Kubeconfig, warn: Warn) -> Result<Config, Error> {
    let name = kubeconfig
        .current_context
        .filter(|name| !name.is_empty())
        .ok_or(KubeconfigError::CurrentContextNotSet)?;
    let context = kubeconfig
        .contexts
        .into_iter()
        .find(|named| named.name == name)
        .and_then(|named| named.context)
        .ok_or(KubeconfigError::LoadContext(name))?;
    let mut cluster = kubeconfig
        .clusters
        .into_iter()
        .find(|named| named.name == context.cluster)
        .and_then(|named| named.cluster)
        .ok_or(KubeconfigError::LoadClusterOfContext(context.cluster))?;
    let mut user = kubeconfig
        .auth_infos
        .into_iter()
        .find(|named| Some(&named.name) == context.user.as_ref())
        .and_then(|named| named.auth_info)
        .unwrap_or_default();

    normalize(&mut cluster, &mut user);
    warn_of_contradictions(&cluster, &user, warn);
    // kubectl sends `token` only if `tokenFile` gives none.
    let token_file = user
        .token_file
        .as_ref()
        .and_then(|path| fs::metadata(path).ok());
    if token_file.is_some_and(|file| file.is_file() && file.len() > 0)
        && user.token.take().is_some()
    {
        warn(
            "the kubeconfig has token and tokenFile, and tokenFile is used: to use token, remove tokenFile",
        );
    }

    let exec_cluster = ExecAuthCluster::try_from(&cluster)?;
    let is_insecure = cluster.insecure_skip_tls_verify == Some(true);
    let mut server = cluster.server.ok_or(KubeconfigError::MissingClusterUrl)?;
    if !server.contains("://") {
        server.insert_str(0, "http://");
    }
    let has_tls = server.to_ascii_lowercase().starts_with("https://");
    let authority = exec_cluster.certificate_authority_data.as_deref();
    let authorities = authority.map(|pem| authorities(pem, warn));
    if has_tls && !is_insecure && authorities.as_ref().is_some_and(Vec::is_empty) {
        return Err(Error::Setting("the certificate authority is not valid PEM"));
    }

    // Like kubectl, send no credentials to a server without TLS.
    if !has_tls {
        if has_credentials(&user) || user.exec.is_some() {
            warn("the kubeconfig's server has no TLS, so it gets no credentials: use an https URL");
        }
        user = AuthInfo::default();
    }
    if let Some(exec) = user.exec.as_mut().filter(|exec| exec.provide_cluster_info) {
        exec.cluster = Some(exec_cluster);
    }

    let proxy = cluster.proxy_url.map(|url| url.parse()).transpose();
    let mut config = Config::new(server.parse().map_err(KubeconfigError::ParseClusterUrl)?);
    config.proxy_url = proxy.map_err(KubeconfigError::ParseProxyUrl)?;
    if let Some(namespace) = context.namespace.filter(|name| !name.is_empty()) {
        config.default_namespace = namespace;
    }
    config.root_cert = authorities;
    config.accept_invalid_certs = is_insecure;
    config.tls_server_name = cluster.tls_server_name;
    config.auth_info = user;
    Ok(config)
}

/// Warns of the pairs of settings that kubectl refuses, and of which kube ignores one.
fn warn_of_contradictions(cluster: &Cluster, user: &AuthInfo, warn: Warn) {
    let has_ca_file = cluster.certificate_authority.is_some();
    let has_ca_data = cluster.certificate_authority_data.is_some();
    let has_username = user.username.is_some();
    let has_password = user.password.is_some();
    for (applies, warning) in [
        (
            cluster.insecure_skip_tls_verify == Some(true) && (has_ca_file || has_ca_data),
            "the kubeconfig has insecure-skip-tls-verify and certificate-authority, and the \
             server is not verified: remove insecure-skip-tls-verify",
        ),
        (
            has_ca_file && has_ca_data,
            "the kubeconfig has certificate-authority and certificate-authority-data, and the \
             data is used: remove one",
        ),
        (
            user.client_certificate.is_some() && user.client_certificate_data.is_some(),
            "the kubeconfig has client-certificate and client-certificate-data, and the data is \
             used: remove one",
        ),
        (
            user.client_key.is_some() && user.client_key_data.is_some(),
            "the kubeconfig has client-key and client-key-data, and the data is used: remove one",
        ),
        (
            user.token.is_some() && has_username && has_password,
            "the kubeconfig has token, username and password, and token is ignored: remove \
             token, or the other two",
        ),
        (
            user.token.is_some() && has_username != has_password,
            "the kubeconfig has token with username or password, and token is used: remove the other",
        ),
        (
            user.password
                .as_ref()
                .is_some_and(|secret| secret.expose_secret().is_empty()),
            "the kubeconfig has username and an empty password, and both are sent: to send \
             neither, remove username",
        ),
    ] {
        if applies {
            warn(warning);
        }
    }
}

/// The certificates of a PEM file, in DER. A block that is commented out or cannot be decoded is skipped, as in Go.
fn authorities(pem: &[u8], warn: Warn) -> Vec<Vec<u8>> {
    let pem = String::from_utf8_lossy(pem);
    // Each block is parsed alone, so that a block without an end does not hide the next one.
    let parts = pem.split("-----BEGIN CERTIFICATE-----");
    parts
        .clone()
        .zip(parts.skip(1))
        .filter_map(|(before, block)| decode_block(before, block, warn))
        .collect()
}

/// Decodes one certificate. `before` and `block` are the text before and after its BEGIN marker.
fn decode_block(before: &str, block: &str, warn: Warn) -> Option<Vec<u8>> {
    let prefix = before
        .rsplit('\n')
        .next()
        .filter(|text| !text.contains('#'))?;
    let (base64, _) = block.split_once("-----END CERTIFICATE-----")?;
    let lines = base64.lines().filter(|line| !line.contains(':'));
    let der = STANDARD
        .decode(lines.flat_map(str::split_whitespace).collect::<String>())
        .ok()?;
    if base64.contains(':') {
        warn("certificate-authority has a header line after a BEGIN CERTIFICATE: remove that line");
    }
    if !prefix.is_empty() {
        warn(
            "certificate-authority has a byte order mark or other text before a BEGIN \
             CERTIFICATE: remove that text",
        );
    }
    Some(der)
}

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
        secret.take_if(|secret| secret.expose_secret().is_empty());
    }
    // An empty password counts only if the user name is the only other login.
    if user.username.is_none()
        || user.token.is_some()
        || user.token_file.is_some()
        || user.exec.is_some()
    {
        user.password
            .take_if(|secret| secret.expose_secret().is_empty());
    }
    // kubectl ignores a key without a certificate.
    if user.client_certificate.is_none() && user.client_certificate_data.is_none() {
        user.client_key = None;
        user.client_key_data = None;
    }

    // Go's base64 skips the line breaks that the program `base64` writes.
    let join_lines = |data: &str| data.replace(['\r', '\n'], "");
    let data = [
        &mut cluster.certificate_authority_data,
        &mut user.client_certificate_data,
    ];
    for data in data.into_iter().flatten() {
        *data = join_lines(data);
    }
    if let Some(key) = &mut user.client_key_data {
        *key = SecretString::from(join_lines(key.expose_secret()));
    }
}

fn unset_if_empty<const N: usize>(fields: [&mut Option<String>; N]) {
    for field in fields {
        field.take_if(|text| text.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_with_tls_gets_the_token() {
        for (scheme, has_token) in [("https://", true), ("http://", false), ("", false)] {
            let text = format!(
                "current-context: a\n\
                 contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n\
                 clusters: [{{name: a, cluster: {{server: '{scheme}127.0.0.1:6443'}}}}]\n\
                 users: [{{name: a, user: {{token: secret}}}}]\n"
            );
            let config = config(Kubeconfig::from_yaml(&text).unwrap(), |_| {}).unwrap();
            assert_eq!(config.auth_info.token.is_some(), has_token, "{scheme}");
        }
    }
}
