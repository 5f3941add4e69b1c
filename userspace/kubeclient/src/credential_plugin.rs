//! Runs a kubeconfig's credential plugin (`exec`) as kubectl does: once, and again when its token
//! expires. kube would run the plugin twice for each client, so a user would have to log in twice.

use std::{
    io::{self, IsTerminal as _},
    process::{Command, Stdio},
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::HeaderValue;
use jiff::Timestamp;
use kube::{
    client::AuthError,
    config::{AuthInfo, ExecConfig, ExecInteractiveMode},
};
use serde::Deserialize;
use serde_json::json;
use tokio::{sync::Mutex, task::spawn_blocking};
use tower::BoxError;

use crate::{error::Error, warning::Warn};

/// The plugin's output. Does not implement `Debug`, to avoid leaking secrets.
#[derive(Deserialize)]
struct ExecCredential {
    status: Status,
}

/// The credentials in the plugin's output.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<String>,
}

#[derive(Clone)]
struct Token {
    /// The `Authorization` header, or `None` if the plugin only returned a certificate.
    header: Option<HeaderValue>,
    expiry: Option<Timestamp>,
}

/// A credential plugin, and its latest token.
pub(crate) struct CredentialPlugin {
    exec: Arc<ExecConfig>,
    token: Mutex<Token>,
}

impl CredentialPlugin {
    /// Removes the plugin configuration from `user`, runs the plugin, and stores any client
    /// certificate it returns in `user`. This call blocks.
    ///
    /// Returns `None` if no plugin is configured or the user has other credentials, in which case
    /// the plugin is removed without being run.
    pub(crate) fn start(user: &mut AuthInfo, warn: Warn) -> Result<Option<Self>, Error> {
        let Some(exec) = user.exec.take() else {
            return Ok(None);
        };
        if has_credentials(user) {
            if has_certificate(user) {
                warn(
                    "the kubeconfig sets both exec and client-certificate, so exec is ignored: \
                     remove client-certificate to use the credential plugin",
                );
            }
            return Ok(None);
        }
        if user.username.is_some() {
            warn(
                "the kubeconfig sets both exec and username, but only exec is used: remove the \
                 username",
            );
        }
        if exec.interactive_mode == Some(ExecInteractiveMode::Always) && !io::stdin().is_terminal()
        {
            return Err(Error::Setting(
                "interactiveMode is Always, but there is no terminal: use IfAvailable instead",
            ));
        }

        let status = run(&exec)?;
        let token = status.token()?;
        if token.header.is_none() && status.certificate_and_key().is_none() {
            return Err(AuthError::ExecPluginFailed.into());
        }
        let token = Mutex::new(token);
        if let Some((certificate, key)) = status.certificate_and_key() {
            user.client_certificate_data = Some(STANDARD.encode(certificate));
            user.client_key_data = Some(STANDARD.encode(key).into());
        }
        let exec = Arc::new(exec);
        Ok(Some(Self { exec, token }))
    }

    /// Returns the `Authorization` header for the next request, rerunning the plugin if the token
    /// has expired. Returns `None` if the plugin only provides a certificate.
    pub(crate) async fn authorization(&self) -> Result<Option<HeaderValue>, BoxError> {
        let mut token = self.token.lock().await;
        let has_expired = token
            .expiry
            .is_some_and(|expiry| expiry <= Timestamp::now());
        if has_expired && token.header.is_some() {
            let exec = Arc::clone(&self.exec);
            let new_token = spawn_blocking(move || run(&exec)?.token()).await??;
            if new_token.header.is_none() {
                return Err(AuthError::ExecPluginFailed.into());
            }
            *token = new_token;
        }
        Ok(token.header.clone())
    }
}

impl Status {
    /// The client certificate and its key, in PEM.
    fn certificate_and_key(&self) -> Option<(&str, &str)> {
        let certificate = non_empty(self.client_certificate_data.as_deref());
        let key = non_empty(self.client_key_data.as_deref());
        Some((certificate?, key?))
    }

    fn token(&self) -> Result<Token, AuthError> {
        let mut header: Option<HeaderValue> = non_empty(self.token.as_deref())
            .map(|token| format!("Bearer {token}").parse())
            .transpose()
            .map_err(AuthError::InvalidBearerToken)?;
        if let Some(header) = &mut header {
            header.set_sensitive(true);
        }
        let expiry = self
            .expiration_timestamp
            .as_deref()
            .map(str::parse)
            .transpose()
            .map_err(AuthError::MalformedTokenExpirationDate)?;
        Ok(Token { header, expiry })
    }
}

/// Whether the user has credentials other than a credential plugin.
pub(crate) fn has_credentials(user: &AuthInfo) -> bool {
    user.token.is_some()
        || user.token_file.is_some()
        || (user.username.is_some() && user.password.is_some())
        || user.auth_provider.is_some()
        || has_certificate(user)
}

fn has_certificate(user: &AuthInfo) -> bool {
    user.client_certificate.is_some() || user.client_certificate_data.is_some()
}

fn non_empty(text: Option<&str>) -> Option<&str> {
    text.map(str::trim).filter(|text| !text.is_empty())
}

/// Builds the error for a plugin that could not be started, including its install hint, if any.
fn start_error(exec: &ExecConfig, program: &str, error: &io::Error) -> AuthError {
    // Report only the first word, in case secret arguments were put in `command` by mistake.
    let name = program.split_whitespace().next().unwrap_or_default();
    let message = match non_empty(exec.install_hint.as_deref()) {
        Some(hint) => format!("{name}: {error}. {hint}"),
        None => format!("{name}: {error}"),
    };
    AuthError::AuthExecStart(io::Error::new(error.kind(), message))
}

/// Runs the plugin and parses the credentials that it prints.
fn run(exec: &ExecConfig) -> Result<Status, AuthError> {
    let program = exec.command.as_deref().ok_or(AuthError::MissingCommand)?;
    let is_interactive = match exec.interactive_mode {
        Some(ExecInteractiveMode::Always) => true,
        Some(ExecInteractiveMode::Never) => false,
        _ => io::stdin().is_terminal(),
    };
    let mut spec = json!({"interactive": is_interactive});
    if let (Some(cluster), Some(spec)) = (&exec.cluster, spec.as_object_mut()) {
        spec.insert("cluster".to_owned(), json!(cluster));
    }
    let info = json!({"apiVersion": exec.api_version, "kind": "ExecCredential", "spec": spec});

    let variables = exec.env.iter().flatten().filter_map(|variable| {
        let value = variable.get("value").map_or("", String::as_str);
        Some((variable.get("name")?, value))
    });
    let mut command = Command::new(program);
    command.args(exec.args.iter().flatten()).envs(variables);
    command.env("KUBERNETES_EXEC_INFO", info.to_string());
    if is_interactive {
        command.stdin(Stdio::inherit());
    }
    // A plugin prints its login instructions to stderr.
    command.stderr(Stdio::inherit());

    let output = command
        .output()
        .map_err(|error| start_error(exec, program, &error))?;
    if !output.status.success() {
        // Omit the command line, which may contain secrets.
        let cmd = String::new();
        let out = Box::new(output);
        return Err(AuthError::AuthExecRun { cmd, out });
    }
    let credential = serde_saphyr::from_slice::<ExecCredential>(&output.stdout);
    Ok(credential.map_err(|_| AuthError::ExecPluginFailed)?.status)
}
