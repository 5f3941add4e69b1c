//! Loads a kubeconfig. The file contains secrets, so error messages never include its contents.

use std::{collections::BTreeSet, path::Path, sync::Mutex};

use kube::{
    Config,
    config::{AuthInfo, KubeconfigError},
};
use neighsteer_common::plain_file::{self, text};
use neighsteer_kubeclient::{error::Error as ClientError, redact::describe};
use secrecy::ExposeSecret as _;

use crate::error::SourceError;

/// The maximum kubeconfig size in bytes, with ample room for keys and certificates.
const MAX_KUBECONFIG_BYTES: u64 = 16 << 20;
/// The maximum token file size in bytes. Servers wouldn't accept a longer header anyway.
const MAX_TOKEN_BYTES: u64 = 1 << 20;

/// Logs each distinct warning only once, since the kubeconfig is reloaded for every client.
pub(super) fn warn_once(text: &'static str) {
    static LOGGED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    if LOGGED.lock().is_ok_and(|mut logged| logged.insert(text)) {
        tracing::warn!("{text}");
    }
}

/// Loads the client configuration for `context`, defaulting to the current context.
pub(super) fn read(path: &Path, context: Option<&str>) -> Result<Config, SourceError> {
    let name = path.display();
    // kube's own loader would block on a FIFO, or read from a device forever.
    let text = plain_file::read_text(path, MAX_KUBECONFIG_BYTES)
        .map_err(|error| SourceError::new(format!("cannot read the kubeconfig {name}"), error))?;
    let kubeconfig = neighsteer_kubeclient::parse::parse(&text, path);
    let config = kubeconfig.and_then(|mut kubeconfig| {
        kubeconfig.current_context = context.map(str::to_owned).or(kubeconfig.current_context);
        neighsteer_kubeclient::config::config(kubeconfig, warn_once)
    });
    config.map_err(|error| {
        let cause = match (&error, context) {
            (ClientError::Kubeconfig(KubeconfigError::LoadContext(_)), Some(context)) => {
                format!("it has no context {context:?}")
            }
            (ClientError::Kubeconfig(error), _) => describe(error),
            _ => error.to_string(),
        };
        let message = format!("kubeconfig {name} does not specify a usable API server");
        SourceError::new(message, cause)
    })
}

/// Trims whitespace from the user's token, and decodes a token file that is not plain UTF-8. Fails
/// if the file is unreadable, or the token is invalid in an HTTP header. Blocks on file I/O.
pub(super) fn trim_token(user: &mut AuthInfo) -> Result<(), SourceError> {
    if let Some(token) = &mut user.token {
        *token = token.expose_secret().trim().into();
    } else if let Some(path) = &user.token_file {
        let unreadable = |error| SourceError::new("cannot read the token file", error);
        let bytes = plain_file::read(Path::new(path), MAX_TOKEN_BYTES).map_err(unreadable)?;
        let text = text::decode(&bytes).map_err(|error| unreadable(error.into()))?;
        // Only inline the token if it needed cleaning up. kube rereads a token file every minute,
        // whereas an inlined token is only reloaded after a 401.
        if text.trim().as_bytes() != bytes {
            user.token = Some(text.trim().into());
        }
    }
    // kube panics if the token is not a valid header value.
    match &user.token {
        Some(token) if http::HeaderValue::from_str(token.expose_secret()).is_err() => {
            let cause = "it contains a character that is not allowed in an HTTP header";
            Err(SourceError::new("the token cannot be used", cause))
        }
        _ => Ok(()),
    }
}
