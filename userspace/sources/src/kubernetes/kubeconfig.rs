//! Reads a kubeconfig. It holds secrets, so no error about it quotes any of its content.

use std::{error::Error, path::Path};

use kube::{
    Config,
    client::{AuthError, RustlsTlsError},
    config::{AuthInfo, Kubeconfig, KubeconfigError, LoadDataError},
};
use neighsteer_kubeclient::Error as ClientError;
use secrecy::ExposeSecret as _;

use crate::{
    error::SourceError,
    plain_file::{self, text},
};

/// The size limit of a kubeconfig, in bytes: ample for keys and certificates.
const MAX_KUBECONFIG: u64 = 16 << 20;
/// The size limit of a token file, in bytes. No server accepts a longer header.
const MAX_TOKEN: u64 = 1 << 20;

/// Reads the client configuration of `context`, or of the kubeconfig's current context for `None`.
pub(super) fn read(path: &Path, context: Option<&str>) -> Result<Config, SourceError> {
    let name = path.display();
    // kube's own reader would wait for the writer of a FIFO, and read a device for ever.
    let text = plain_file::read_text(path, MAX_KUBECONFIG)
        .map_err(|error| SourceError::new(format!("cannot read the kubeconfig {name}"), error))?;
    let kubeconfig = Kubeconfig::from_yaml(&text).map_err(ClientError::from);
    let config = kubeconfig.and_then(|mut kubeconfig| {
        resolve_paths(&mut kubeconfig, path.parent().unwrap_or(path));
        kubeconfig.current_context = context.map(str::to_owned).or(kubeconfig.current_context);
        neighsteer_kubeclient::config(kubeconfig)
    });
    config.map_err(|error| {
        let cause = match (&error, context) {
            (ClientError::Kubeconfig(KubeconfigError::LoadContext(_)), Some(context)) => {
                format!("it has no context {context:?}")
            }
            (ClientError::Kubeconfig(error), _) => describe(error),
            _ => error.to_string(),
        };
        let what = format!("kubeconfig {name} does not lead to an API server");
        SourceError::new(what, cause)
    })
}

/// Makes paths relative to the kubeconfig's directory, as kubectl does.
fn resolve_paths(kubeconfig: &mut Kubeconfig, directory: &Path) {
    let clusters = kubeconfig.clusters.iter_mut();
    let clusters = clusters.filter_map(|named| named.cluster.as_mut());
    let mut paths: Vec<_> = clusters
        .map(|cluster| &mut cluster.certificate_authority)
        .collect();
    let users = kubeconfig.auth_infos.iter_mut();
    for user in users.filter_map(|named| named.auth_info.as_mut()) {
        paths.extend([
            &mut user.client_certificate,
            &mut user.client_key,
            &mut user.token_file,
        ]);
        // A command without a slash is looked up in PATH.
        let command = user.exec.as_mut().map(|exec| &mut exec.command);
        paths.extend(
            command.filter(|command| command.as_ref().is_some_and(|path| path.contains('/'))),
        );
    }
    for path in paths.into_iter().flatten().filter(|path| !path.is_empty()) {
        *path = directory.join(&*path).to_string_lossy().into_owned();
    }
}

/// Removes the line break and the encoding that an editor or `echo` has given to a token. Blocks.
pub(super) fn trim_token(user: &mut AuthInfo) -> Result<(), SourceError> {
    if let Some(token) = &mut user.token {
        *token = token.expose_secret().trim().into();
    } else if let Some(path) = &user.token_file {
        let unreadable = |error| SourceError::new("cannot read the token file", error);
        let bytes = plain_file::read(Path::new(path), MAX_TOKEN).map_err(unreadable)?;
        let text = text::decode(&bytes).map_err(|error| unreadable(error.into()))?;
        // kube reads a clean file again each minute. Another one is read again after a 401.
        if text.trim().as_bytes() != bytes {
            user.token = Some(text.trim().into());
        }
    }
    // kube panics at such a token.
    match &user.token {
        Some(token) if http::HeaderValue::from_str(token.expose_secret()).is_err() => {
            let cause = "it has a character that an HTTP header cannot hold";
            Err(SourceError::new("the token cannot be used", cause))
        }
        _ => Ok(()),
    }
}

/// A message without secrets for a kube error that may quote the kubeconfig, a key or a credential plugin's output;
/// `None` for any other error.
pub(super) fn redacted(error: &(dyn Error + 'static)) -> Option<String> {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    causes.find_map(|error| {
        if let Some(error) = error.downcast_ref() {
            return Some(describe(error));
        }
        if let Some(error) = error.downcast_ref() {
            return Some(describe_auth(error));
        }
        let text = match error.downcast_ref()? {
            kube::Error::RustlsTls(RustlsTlsError::InvalidIdentityPem(_)) => {
                "the client certificate or key is not valid PEM"
            }
            _ => return None,
        };
        Some(text.to_owned())
    })
}

fn describe(error: &KubeconfigError) -> String {
    let load = |field: &str, error: &LoadDataError| match error {
        LoadDataError::DecodeBase64(_) => format!("{field}-data is not valid base64"),
        LoadDataError::ReadFile(error, _) => format!("cannot read the file in {field}: {error}"),
        LoadDataError::NoBase64DataOrFile => format!("{field} is missing"),
    };
    match error {
        KubeconfigError::Parse(error) => {
            let place = error.location();
            let place = place.map(|at| format!(" at line {}, column {}", at.line(), at.column()));
            let place = place.unwrap_or_default();
            format!("it has invalid YAML or a value of the wrong type{place}")
        }
        KubeconfigError::CurrentContextNotSet => {
            "it has no current-context: set one, or use --kube-context".to_owned()
        }
        KubeconfigError::LoadContext(_) => {
            "its current-context is not among its contexts".to_owned()
        }
        KubeconfigError::LoadClusterOfContext(_) => {
            "the context's cluster is not among its clusters".to_owned()
        }
        KubeconfigError::LoadCertificateAuthority(error) => load("certificate-authority", error),
        KubeconfigError::LoadClientCertificate(error) => load("client-certificate", error),
        KubeconfigError::LoadClientKey(error) => load("client-key", error),
        KubeconfigError::ParseCertificates(_) => {
            "the certificate authority is not valid PEM".to_owned()
        }
        // These have fixed texts. The list has no wildcard, so that a new error of kube gets reviewed.
        KubeconfigError::KindMismatch
        | KubeconfigError::ApiVersionMismatch
        | KubeconfigError::FindPath
        | KubeconfigError::ReadConfig(..)
        | KubeconfigError::MissingClusterUrl
        | KubeconfigError::ParseClusterUrl(_)
        | KubeconfigError::ParseProxyUrl(_)
        | KubeconfigError::ParseNoProxy(_) => error.to_string(),
    }
}

fn describe_auth(error: &AuthError) -> String {
    match error {
        AuthError::InvalidBasicAuth(_) | AuthError::InvalidBearerToken(_) => {
            "the token or password has a character that an HTTP header cannot hold".to_owned()
        }
        AuthError::ReadTokenFile(error, _) => format!("cannot read the token file: {error}"),
        AuthError::AuthExecStart(error) => format!("cannot start the credential plugin: {error}"),
        AuthError::AuthExecRun { out, .. } => format!(
            "the credential plugin failed ({}): run it by hand to see its output",
            out.status
        ),
        AuthError::MissingCommand | AuthError::ExecMissingClusterInfo => error.to_string(),
        _ => "the credential plugin or auth provider gave no usable credentials".to_owned(),
    }
}
