//! Builds a Kubernetes client from the user's kubeconfig and command-line flags. Errors never quote
//! the file, since it contains secrets.

use std::{
    collections::{BTreeSet, HashMap},
    env,
    fs::File,
    io,
    io::Read as _,
    path::{Path, PathBuf},
    sync::Mutex,
};

use anyhow::{Context as _, anyhow, ensure};
use kube::{
    Client, Config,
    config::{
        AuthInfo, Cluster, Kubeconfig, KubeconfigError, NamedAuthInfo, NamedCluster, NamedContext,
    },
};
use neighsteer_common::plain_file::text;
use neighsteer_kubeclient::{error::Error as ClientError, redact::redacted};
use secrecy::ExposeSecret as _;

use crate::args::ClusterAccess;

/// Maximum kubeconfig size in bytes. This leaves plenty of room for keys and certificates.
const MAX_KUBECONFIG: u64 = 16 << 20;
/// Maximum number of bytes to read from a token file. No server would accept a longer header.
const MAX_TOKEN: u64 = 1 << 20;

pub(super) fn client(access: &ClusterAccess) -> anyhow::Result<Client> {
    ensure!(
        !(access.insecure_skip_tls_verify && access.certificate_authority.is_some()),
        "--insecure-skip-tls-verify and --certificate-authority are mutually exclusive"
    );
    let mut config = config(access)
        .map_err(|error| anyhow!(describe(&error)))
        .context("cannot use the kubeconfig")?;
    impersonate(access, &mut config.auth_info)?;
    trim_token(&mut config.auth_info)?;
    neighsteer_kubeclient::client(config, warn_once).map_err(|error| match error {
        ClientError::Setting(text) => anyhow!(text),
        error => {
            let fallback = "the kubeconfig's certificates or key cannot be used";
            anyhow!(redacted(&error).unwrap_or_else(|| fallback.to_owned()))
        }
    })
}

/// Prints a warning only once, however many files or connections trigger it.
fn warn_once(text: &'static str) {
    static PRINTED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().is_ok_and(|mut printed| printed.insert(text)) {
        eprintln!("warning: {text}");
    }
}

/// Loads the kubeconfig from `--kubeconfig`, `$KUBECONFIG` or `~/.kube/config`, in that order of
/// preference. Missing files in `$KUBECONFIG` are skipped.
pub(crate) fn read(access: &ClusterAccess) -> Result<Kubeconfig, KubeconfigError> {
    if let Some(path) = &access.kubeconfig {
        return read_file(path);
    }
    let paths: Vec<PathBuf> = match env::var_os("KUBECONFIG").filter(|paths| !paths.is_empty()) {
        Some(paths) => env::split_paths(&paths).collect(),
        None => env::home_dir()
            .map(|home| home.join(".kube").join("config"))
            .into_iter()
            .collect::<Vec<_>>(),
    };
    let files = paths
        .iter()
        .map(|path| read_file(path))
        .filter(|file| !file.as_ref().is_err_and(is_file_missing));
    neighsteer_kubeclient::config::merge(files.collect::<Result<Vec<_>, _>>()?)
}

fn is_file_missing(error: &KubeconfigError) -> bool {
    matches!(error, KubeconfigError::ReadConfig(cause, _) if cause.kind() == io::ErrorKind::NotFound)
}

/// Reads one kubeconfig, which may be a pipe. All errors include the path.
fn read_file(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
    let read = || {
        let mut bytes = Vec::new();
        File::open(path)?
            .take(MAX_KUBECONFIG + 1)
            .read_to_end(&mut bytes)?;
        if bytes.len() as u64 > MAX_KUBECONFIG {
            return Err(io::Error::other(format!(
                "it has more than {MAX_KUBECONFIG} bytes"
            )));
        }
        let text = text::decode(&bytes).map_err(io::Error::other)?;
        neighsteer_kubeclient::parse::parse(&text, path)
            .map_err(|error| io::Error::other(describe(&error)))
    };
    read().map_err(|error| KubeconfigError::ReadConfig(error, path.to_owned()))
}

/// Builds the client configuration for the selected context, with flags overriding the kubeconfig.
/// Falls back to the in-cluster configuration if there is no context, `--cluster` or `--server`.
fn config(access: &ClusterAccess) -> Result<Config, ClientError> {
    let file = read(access)?;
    let name = access.context.clone().or(file.current_context);
    let mut context = match name.filter(|name| !name.is_empty()) {
        Some(name) => {
            let item = file
                .contexts
                .into_iter()
                .find(|item| item.name == name)
                .ok_or(KubeconfigError::LoadContext(name))?;
            item.context.unwrap_or_default()
        }
        None if access.cluster.is_some() || access.server.is_some() => Default::default(),
        // Like kubectl, use the service account when running in a pod.
        None => {
            // The error to report if this is not a pod.
            let error = if file.clusters.is_empty() {
                KubeconfigError::FindPath
            } else {
                KubeconfigError::CurrentContextNotSet
            };
            return Config::incluster().map_err(|_| error.into());
        }
    };

    context.cluster = access.cluster.clone().unwrap_or(context.cluster);
    let cluster = file
        .clusters
        .into_iter()
        .find(|item| item.name == context.cluster);
    // The cluster may be missing only if `--server` is given without `--cluster`.
    let is_cluster_optional = access.server.is_some() && access.cluster.is_none();
    if cluster.is_none() && !is_cluster_optional {
        return Err(KubeconfigError::LoadClusterOfContext(context.cluster).into());
    }

    let user_name = access.user.clone().or(context.user).unwrap_or_default();
    let user = file
        .auth_infos
        .into_iter()
        .find(|item| item.name == user_name);
    if user.is_none() && access.user.is_some() {
        return Err(ClientError::Setting("it has no user of the name in --user"));
    }
    let mut cluster = cluster.and_then(|item| item.cluster).unwrap_or_default();
    let mut user = user.and_then(|item| item.auth_info).unwrap_or_default();
    apply_flags(access, &mut cluster, &mut user);

    // Build a kubeconfig containing only the selected context, cluster and user.
    context.user = Some(user_name.clone());
    let name = "chosen".to_owned();
    let effective_config = Kubeconfig {
        clusters: vec![NamedCluster {
            name: context.cluster.clone(),
            cluster: Some(cluster),
            ..NamedCluster::default()
        }],
        auth_infos: vec![NamedAuthInfo {
            name: user_name,
            auth_info: Some(user),
            ..NamedAuthInfo::default()
        }],
        current_context: Some(name.clone()),
        contexts: vec![NamedContext {
            name,
            context: Some(context),
            ..NamedContext::default()
        }],
        ..Kubeconfig::default()
    };
    neighsteer_kubeclient::config::config(effective_config, warn_once)
}

fn apply_flags(access: &ClusterAccess, cluster: &mut Cluster, user: &mut AuthInfo) {
    // `--server` also discards the kubeconfig's TLS name, which belongs to the replaced server.
    if access.server.is_some() || access.tls_server_name.is_some() {
        cluster.server = access.server.clone().or(cluster.server.take());
        cluster.tls_server_name.clone_from(&access.tls_server_name);
    }
    if access.insecure_skip_tls_verify || access.certificate_authority.is_some() {
        cluster.insecure_skip_tls_verify = Some(access.insecure_skip_tls_verify);
        cluster.certificate_authority_data = None;
        cluster
            .certificate_authority
            .clone_from(&access.certificate_authority);
    }
    if let Some(token) = &access.token {
        user.token = Some(token.as_str().into());
        user.token_file = None;
        // These would conflict with `--token`.
        user.username = None;
        user.password = None;
    }
    user.username = access.username.clone().or(user.username.take());
    if let Some(password) = &access.password {
        user.password = Some(password.as_str().into());
    }
    if let Some(path) = &access.client_certificate {
        user.client_certificate = Some(path.clone());
        user.client_certificate_data = None;
    }
    if let Some(path) = &access.client_key {
        user.client_key = Some(path.clone());
        user.client_key_data = None;
    }
}

/// Applies `--as`, `--as-group`, `--as-uid` and `--as-user-extra`. Each flag overrides only the
/// corresponding kubeconfig field.
fn impersonate(access: &ClusterAccess, user: &mut AuthInfo) -> anyhow::Result<()> {
    user.impersonate = access.as_user.clone().or(user.impersonate.take());
    user.impersonate_uid = access.as_uid.clone().or(user.impersonate_uid.take());
    if !access.as_group.is_empty() {
        user.impersonate_groups = Some(access.as_group.clone());
    }
    if !access.as_user_extra.is_empty() {
        ensure!(
            user.impersonate.is_some(),
            "--as-user-extra needs a user to impersonate: add --as"
        );
        let extras = user.impersonate_user_extra.insert(HashMap::new());
        for extra in &access.as_user_extra {
            let (key, value) = extra
                .split_once('=')
                .context("--as-user-extra takes KEY=VALUE")?;
            extras
                .entry(key.to_owned())
                .or_default()
                .push(value.to_owned());
        }
    }
    ensure!(
        user.impersonate.is_some() || (access.as_group.is_empty() && access.as_uid.is_none()),
        "--as-group and --as-uid need a user to impersonate: add --as"
    );
    Ok(())
}

/// Trims the token and stores it in `user.token`, loading it from the token file if it isn't
/// inline. Rejects tokens that are not valid HTTP header values, because kube panics on them.
fn trim_token(user: &mut AuthInfo) -> anyhow::Result<()> {
    let token = match (&user.token, &user.token_file) {
        (Some(token), _) => token.expose_secret().to_owned(),
        (None, Some(path)) => {
            let read = || {
                let mut bytes = Vec::new();
                File::open(path)?.take(MAX_TOKEN).read_to_end(&mut bytes)?;
                io::Result::Ok(text::decode(&bytes)?.into_owned())
            };
            read().context("cannot read the kubeconfig's token file")?
        }
        (None, None) => return Ok(()),
    };
    ensure!(
        http::HeaderValue::from_str(token.trim()).is_ok(),
        "the kubeconfig's token has a character that an HTTP header cannot hold"
    );
    user.token = Some(token.trim().into());
    Ok(())
}

fn describe(error: &ClientError) -> String {
    let ClientError::Kubeconfig(error) = error else {
        return error.to_string();
    };
    match error {
        KubeconfigError::CurrentContextNotSet => {
            "it has no current-context: set one, or use --context".to_owned()
        }
        KubeconfigError::LoadContext(name) => format!("it has no context {name}"),
        KubeconfigError::LoadClusterOfContext(name) => format!("it has no cluster {name}"),
        KubeconfigError::ReadConfig(error, path) => format!("{}: {error}", path.display()),
        KubeconfigError::FindPath => "none was found, or it is empty: set KUBECONFIG".to_owned(),
        _ => neighsteer_kubeclient::redact::describe(error),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::Args;

    #[test]
    fn impersonation_flags_override_fields_independently() {
        let access = |flag| Args::parse_from(["", "status", flag]).access;
        for (flag, name, group) in [
            ("--as=admin", "admin", "ops"),
            ("--as-group=net", "viewer", "net"),
        ] {
            let mut user = AuthInfo {
                impersonate: Some("viewer".into()),
                impersonate_groups: Some(vec!["ops".into()]),
                ..AuthInfo::default()
            };
            impersonate(&access(flag), &mut user).unwrap();
            assert_eq!(user.impersonate.unwrap(), name);
            assert_eq!(user.impersonate_groups.unwrap(), [group]);
        }
        assert!(impersonate(&access("--as-group=net"), &mut AuthInfo::default()).is_err());
    }
}
