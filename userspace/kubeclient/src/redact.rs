//! Provides safe replacements for kube error messages, which can leak secrets from the kubeconfig.

use std::error::Error;

use kube::{
    client::{AuthError, RustlsTlsError},
    config::{KubeconfigError, LoadDataError},
};

/// Returns a safe message if `error` is a kube error that might quote the kubeconfig, a key or
/// credential plugin output. Returns `None` for other errors.
pub fn redacted(error: &(dyn Error + 'static)) -> Option<String> {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    causes.find_map(|error| {
        if let Some(error) = error.downcast_ref::<KubeconfigError>() {
            return Some(describe(error));
        }
        if let Some(error) = error.downcast_ref::<AuthError>() {
            return Some(describe_auth(error));
        }
        let message = match error.downcast_ref()? {
            kube::Error::RustlsTls(RustlsTlsError::InvalidIdentityPem(_)) => {
                "the client certificate or key is not valid PEM"
            }
            _ => return None,
        };
        Some(message.to_owned())
    })
}

/// Describes a kubeconfig error without quoting the file's contents.
#[must_use]
pub fn describe(error: &KubeconfigError) -> String {
    let describe_load = |field: &str, error: &LoadDataError| match error {
        LoadDataError::DecodeBase64(_) => format!("{field}-data is not valid base64"),
        LoadDataError::ReadFile(error, _) => format!("cannot read the file in {field}: {error}"),
        LoadDataError::NoBase64DataOrFile => format!("{field} is missing"),
    };
    match error {
        KubeconfigError::Parse(error) => {
            let position = error
                .location()
                .map(|at| format!(" at line {}, column {}", at.line(), at.column()))
                .unwrap_or_default();
            format!("it has invalid YAML or a value of the wrong type{position}")
        }
        KubeconfigError::CurrentContextNotSet => {
            "it has no current-context: set one, or use --kube-context".to_owned()
        }
        KubeconfigError::LoadContext(_) => {
            "its current-context is not among its contexts".to_owned()
        }
        KubeconfigError::LoadClusterOfContext(_) => {
            "the context refers to a cluster that is not defined".to_owned()
        }
        KubeconfigError::LoadCertificateAuthority(error) => {
            describe_load("certificate-authority", error)
        }
        KubeconfigError::LoadClientCertificate(error) => describe_load("client-certificate", error),
        KubeconfigError::LoadClientKey(error) => describe_load("client-key", error),
        KubeconfigError::ParseCertificates(_) => {
            "the certificate authority is not valid PEM".to_owned()
        }
        // These messages are fixed strings. Avoid a wildcard arm so that new kube variants have to
        // be reviewed.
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
        _ => "the credential plugin or auth provider returned no usable credentials".to_owned(),
    }
}
